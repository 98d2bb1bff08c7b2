use millrace_client::producer::Record;
use millrace_client::{Config, Consumer, ConsumerConfig, Producer, ProducerConfig, Value};

#[derive(rkyv::Archive, rkyv::Serialize, Value)]
struct Quote {
    symbol: String,
    cents: u64,
}

fn main() -> Result<(), millrace_client::Error> {
    let config = Config::new("127.0.0.1:9092");
    let producer = Producer::<Quote>::new(&config, ProducerConfig::new())?;
    producer.send(Record::new("quotes", &Quote { symbol: "ACME".into(), cents: 1250 }))?;
    producer.flush()?;

    let mut consumer = Consumer::<Quote>::new(&config, ConsumerConfig::new())?;
    consumer.subscribe(["quotes"])?;
    if let Some(quote) = consumer.recv()?.value() {
        println!("{} costs {} cents", quote.symbol, quote.cents); // read in the receive buffer
    }
    assert_eq!(consumer.stats().copied_values, 0);
    Ok(())
}
