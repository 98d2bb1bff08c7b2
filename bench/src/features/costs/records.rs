//! Rows that write and read records on one node.

use std::{
    fs::{self, File},
    io::{BufWriter, Write},
};

use millrace_client::{
    Config, Consumer, ConsumerConfig, Transport,
    consumer::{Seek, TopicPartition},
};

use super::{
    requests::{Appender, Fetcher, LATEST, batch, check, lone_record, offsets, wait_until_served, write},
    site::{Side, Site},
};
use crate::{Outcome, features::client::PATIENCE, machine::host};

pub(super) fn backlog(site: &mut Site, batches: u32) -> Outcome<()> {
    site.start(1, &[])?;
    let topic = site.topic(1, 1, &[])?;
    write(&site.address, &topic, &lone_record(), batches)?;
    // Kafka reads from the page cache either way, and would have to warm up again.
    if !site.is_kafka() {
        site.restart(&[])?;
        wait_until_served(&site.address, &topic)?;
    }
    site.time(|site| Fetcher::new(&site.address, &topic)?.read_to(batches.into()))
}

pub(super) fn recent(site: &mut Site, batches: u32) -> Outcome<()> {
    const CONSUMERS: usize = 20;
    site.start(1, &[])?;
    let topic = site.topic(1, 1, &[])?;
    write(&site.address, &topic, &lone_record(), batches)?;
    site.time(|site| (0..CONSUMERS).try_for_each(|_| Fetcher::new(&site.address, &topic)?.read_to(batches.into())))
}

pub(super) fn consume(site: &mut Site, partitions: u32) -> Outcome<()> {
    const RECORDS_OF_PARTITION: usize = 10;
    site.start(1, &[])?;
    let topic = site.topic(partitions, 1, &[])?;
    write(&site.address, &topic, &batch(["a record"; RECORDS_OF_PARTITION]), 1)?;
    let mut command = match site.side {
        // Without the short wait, kcat would spend half a second on learning that it is at the end.
        Side::Peer => site.kcat(&["-C", "-e", "-t", &topic, "-X", "fetch.wait.max.ms=10"]),
        _ => site.millrace(&["consume", &topic]),
    };
    let printed = site.file("printed")?;
    command.stdout(File::create(&printed)?);
    site.time_with_programs(|_| host::run(&mut command))?;
    let lines = fs::read_to_string(printed)?.lines().count();
    check("printed records", lines, partitions as usize * RECORDS_OF_PARTITION)
}

pub(super) fn push(site: &mut Site, partitions: u32) -> Outcome<()> {
    const RECORDS: usize = 500;
    site.start(1, &[])?;
    let topic = site.topic(partitions, 1, &[])?;
    let is_pushed = site.side != Side::Peer;
    let config = Config::new(&site.address).transport(Transport::Tcp);
    let mut consumer: Consumer = Consumer::new(&config, ConsumerConfig::new().push(is_pushed))?;
    consumer
        .assign((0..partitions.cast_signed()).map(|index| (TopicPartition::new(&*topic, index), Seek::Offset(0))))?;
    let mut appender = Appender::of_lone_record(&site.address, &topic)?;
    let mut pass_one = |_| -> Outcome<()> {
        appender.append(1)?;
        consumer.recv_timeout(PATIENCE)?.ok_or("a record has not arrived")?;
        Ok(())
    };
    // The first records wait for the connection and the subscription.
    (0..RECORDS / 10).try_for_each(&mut pass_one)?;
    site.time(|_| (0..RECORDS).try_for_each(pass_one))?;
    check("records were pushed", consumer.stats().pushes > 0, is_pushed)
}

pub(super) fn produce_gzip(site: &mut Site, lines: u32) -> Outcome<()> {
    site.start(1, &[])?;
    let topic = site.topic(1, 1, &[])?;
    let input = site.file("input")?;
    let mut file = BufWriter::new(File::create(&input)?);
    for id in 0..lines {
        // A large odd factor scatters the digits, so that they compress as those of real ids do.
        let hash = u64::from(id).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let customer = hash % 10_000;
        write!(
            file,
            r#"{{"id":{id},"customer":"customer-{customer}","session":"{hash:016x}","state":"PAID","#
        )?;
        writeln!(
            file,
            r#""note":"Leave it at the door.","items":[{{"sku":"sku-{}","count":1}}]}}"#,
            hash % 997
        )?;
    }
    file.flush()?;
    let mut command = match site.side {
        Side::Peer => site.kcat(&["-P", "-z", "gzip", "-t", &topic]),
        _ => site.millrace(&["produce", &topic, "--compression", "gzip"]),
    };
    command.stdin(File::open(input)?);
    site.time_with_programs(|_| host::run(&mut command))?;
    check("written records", offsets(&site.address, &topic, LATEST)?, lines.into())
}
