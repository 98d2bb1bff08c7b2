//! Writes made-up ticks: as many as the argument says, or a million.

use std::error::Error;

use millrace_client::{Producer, ProducerConfig, producer::Record};
use millrace_examples::{TICKS, Tick, config};

const SYMBOLS: [&str; 4] = ["ACME", "GLOBEX", "INITECH", "UMBRELLA"];

fn main() -> Result<(), Box<dyn Error>> {
    let count = match std::env::args().nth(1) {
        Some(count) => count.parse().map_err(|_| "usage: feed [NUMBER OF TICKS]")?,
        None => 1_000_000_u32,
    };
    let producer = Producer::<Tick>::new(&config(), ProducerConfig::new())?;
    for (number, symbol) in (0..count).zip(SYMBOLS.iter().cycle()) {
        let tick = Tick { symbol: symbol.to_string(), cents: 1_000 + u64::from(number % 499), shares: 1 + number % 97 };
        producer.send(Record::new(TICKS, &tick).key(symbol))?;
    }
    producer.flush()?;
    println!("wrote {count} ticks");
    Ok(())
}
