//! Turns ticks into one bar for each symbol and transaction, until it is killed. Each tick counts
//! exactly once, however often this program or a broker is killed.
//!
//! Several copies share the work. Give each a name of its own as the argument, and keep it across
//! restarts.

use std::{collections::BTreeMap, error::Error, time::Duration};

use millrace_client::{
    Consumer, ConsumerConfig,
    Error::Consume,
    Producer, ProducerConfig,
    consumer::{ConsumeError::OtherLayout, Isolation},
    exactly_once::{Outcome, Pipeline, PipelineError},
    producer::Record,
};
use millrace_examples::{BARS, Bar, TICKS, Tick, config};

fn main() -> Result<(), Box<dyn Error>> {
    let name = format!("aggregate-{}", std::env::args().nth(1).unwrap_or_else(|| "1".into()));
    // With an instance id, a restart takes over its partitions at once.
    let reading = ConsumerConfig::new().group("aggregate").instance_id(name.clone());
    let mut consumer = Consumer::<Tick>::new(&config(), reading.isolation(Isolation::ReadCommitted))?;
    consumer.subscribe([TICKS])?;
    let producer = Producer::<Bar>::new(&config(), ProducerConfig::new().transactional_id(name))?;
    let mut pipeline = Pipeline::new(consumer, producer)?.window(Duration::from_millis(100));
    loop {
        let outcome = pipeline.process(Duration::from_secs(1), |input, output| {
            let mut bars = BTreeMap::<String, Bar>::new();
            while let Some(record) = input.next_record() {
                let Some(tick) = record?.value() else { continue };
                match bars.get_mut(tick.symbol.as_str()) {
                    Some(bar) => bar.add(tick.into()),
                    None => drop(bars.insert(tick.symbol.to_string(), tick.into())),
                }
            }
            for (symbol, bar) in &bars {
                output.send(Record::new(BARS, bar).key(symbol))?;
            }
            Ok(())
        });
        match outcome {
            Ok(Outcome::Committed { records }) => println!("committed {records} ticks"),
            Ok(Outcome::Aborted { cause: Some(cause) }) => eprintln!("aborted, and will be repeated: {cause}"),
            Ok(_) => {}
            // A record with a layout is a tick of another version, which an upgraded program must count.
            Err(PipelineError::Client(Consume(OtherLayout(record)))) if record.layout().is_none() => {
                eprintln!("skipped: offset {} of partition {} is not a tick", record.offset, record.partition);
                pipeline.skip_record(&record)?;
            }
            Err(error) => return Err(error.into()),
        }
    }
}
