//! Adds up the committed bars, and prints each symbol's total whenever they pause, until it is killed.

use std::{collections::BTreeMap, error::Error, time::Duration};

use millrace_client::{Consumer, ConsumerConfig, consumer::Isolation};
use millrace_examples::{BARS, Bar, config};

fn main() -> Result<(), Box<dyn Error>> {
    let mut consumer = Consumer::<Bar>::new(&config(), ConsumerConfig::new().isolation(Isolation::ReadCommitted))?;
    consumer.subscribe([BARS])?;
    let mut totals = BTreeMap::<String, Bar>::new();
    loop {
        let mut next = Some(consumer.recv()?);
        while let Some(record) = next {
            if let (Some(symbol), Some(bar)) = (record.key(), record.value()) {
                let total = totals.entry(String::from_utf8_lossy(symbol).into_owned()).or_insert(Bar::EMPTY);
                total.add(rkyv::deserialize::<Bar, rkyv::rancor::Error>(bar)?);
            }
            next = consumer.recv_timeout(Duration::from_millis(200))?;
        }
        for (symbol, total) in &totals {
            let Bar { ticks, shares, low_cents, high_cents } = total;
            println!("{symbol:?}: {ticks} ticks, {shares} shares, {low_cents} to {high_cents} cents");
        }
    }
}
