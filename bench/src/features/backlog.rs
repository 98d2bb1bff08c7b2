//! `millrace-bench backlog`: a consumer with a slow handler catches up. As kafkajs and sarama do, it handles the
//! partitions of one response side by side, and then fetches again.

use std::{
    io::Write,
    thread,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use millrace_client::requests::wire;
use millrace_net::kafka::messages::FetchRequest;
use millrace_records::fetched;

use super::{
    Common, Subject,
    client::{LedPartition, Producer},
    plain_clients,
};
use crate::Outcome;

const PARTITIONS: i32 = 8;
const RECORD_BYTES: usize = 1_000;
/// The time that the handler takes for a record.
const HANDLING: Duration = Duration::from_millis(1);

/// Options of `backlog`.
#[derive(clap::Args)]
#[command(mut_arg("seconds", |seconds| seconds.default_value("10")))]
pub(crate) struct BacklogOptions {
    #[command(flatten)]
    common: Common,
}

pub(crate) fn run(options: &BacklogOptions) -> Outcome<()> {
    let common = &options.common;
    super::run(common, "backlog", |subject| {
        for batch_records in (0..common.rounds).flat_map(|_| [16, 950]) {
            let rate = measure(subject, batch_records, common.time())?;
            subject.note(&format!("batches of {batch_records} KB: records/s"), rate);
        }
        Ok(())
    })
}

fn measure(subject: &Subject, batch_records: u32, time: Duration) -> Outcome<f64> {
    let topic = subject.create_topic(PARTITIONS)?;
    for partition in LedPartition::all(&subject.broker.address, &topic)? {
        let mut producer = Producer::of_values(&partition, batch_records, RECORD_BYTES)?;
        producer.send(0..2 * time.div_duration_f64(HANDLING) as u32)?;
        producer.flush()?;
    }
    let leaders = wire::leaders(&subject.broker.address, &topic)?;
    let rates = thread::scope(|scope| {
        let consumers = leaders
            .iter()
            .map(|(leader, led)| scope.spawn(|| consume(leader, &topic, led, time)));
        plain_clients::join(consumers.collect())
    })?;
    subject.delete_topic(&topic)?;
    Ok(rates.iter().sum())
}

/// Returns the records that are handled per second.
fn consume(leader: &str, topic: &ByteString, partitions: &[i32], time: Duration) -> Outcome<f64> {
    let mut stream = wire::connect(leader)?;
    let mut offsets = Vec::from_iter(partitions.iter().map(|index| (*index, 0)));
    let began = Instant::now();
    while began.elapsed() < time {
        stream.write_all(&wire::fetch(topic, &offsets, 100)?)?;
        let mut response = Vec::new();
        wire::answer(&mut stream, &mut response)?;
        let topics = wire::response::<FetchRequest>(response.into(), wire::FETCH)?.responses;
        let mut longest = 0;
        for (index, offset) in &mut offsets {
            let data = topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .find(|data| data.partition_index == *index);
            if let Some(next) = data.and_then(|data| fetched::next_offset(data.records.as_ref()?)) {
                longest = longest.max(next - std::mem::replace(offset, next));
            }
        }
        thread::sleep(HANDLING * u32::try_from(longest)?);
    }
    Ok(offsets.iter().map(|(_, offset)| offset).sum::<i64>() as f64 / began.elapsed().as_secs_f64())
}
