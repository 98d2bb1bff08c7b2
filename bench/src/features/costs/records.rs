//! Rows that write and read records on one node.

use std::{
    fs::{self, File},
    io::{BufWriter, Write},
    process::Command,
};

use bytestring::ByteString;
use millrace_client::{
    Config, Consumer, ConsumerConfig, Transport,
    consumer::{Seek, TopicPartition},
    requests::wire,
};
use serde_json::Value;

use super::{
    requests::{
        Appender, Fetcher, LATEST, batch, check, lone_record, offsets, wait_until_served, write, write_megabytes,
    },
    site::{Side, Site},
};
use crate::{
    Outcome,
    features::client::{PATIENCE, RECORD},
    machine::host,
    metrics,
};

/// Fills a broker's memory with other batches, both that of appends and that of reads.
fn displace_from_memory(site: &mut Site) -> Outcome<()> {
    let topic = site.topic(1, 1, &[])?;
    let megabytes = u32::try_from(site.options.builds.memory.0 / 2_000_000)?;
    let records = write_megabytes(&site.address, &topic, megabytes)?;
    Fetcher::new(&site.address, &topic)?.read_to(records)
}

/// Times a read of all that `fill` has written to each partition, which returns the number of records.
fn read_backlog(site: &mut Site, partitions: u32, fill: impl Fn(&str, &ByteString) -> Outcome<i64>) -> Outcome<()> {
    site.start(1, &[])?;
    let topic = site.topic(partitions, 1, &[])?;
    let records = fill(&site.address, &topic)?;
    // Kafka reads from the page cache either way.
    if !site.is_kafka() {
        displace_from_memory(site)?;
    }
    site.time(|site| Fetcher::on(wire::connect(&site.address)?, &topic, partitions).read_to(records))
}

pub(super) fn backlog(site: &mut Site, batches: u32) -> Outcome<()> {
    read_backlog(site, 1, |address, topic| {
        write(address, topic, &lone_record(), batches).map(|()| batches.into())
    })
}

pub(super) fn mixed_backlog(site: &mut Site, megabytes: u32) -> Outcome<()> {
    read_backlog(site, 1, |address, topic| {
        let lone = megabytes * 200;
        write(address, topic, &batch([[b'x'; RECORD]]), lone)?;
        Ok(i64::from(lone) + write_megabytes(address, topic, megabytes - megabytes / 5)?)
    })
}

pub(super) fn wide_backlog(site: &mut Site, partitions: u32) -> Outcome<()> {
    const BATCHES: u32 = 12;
    const RECORDS: usize = 16;
    read_backlog(site, partitions, |address, topic| {
        write(address, topic, &batch([[b'x'; RECORD]; RECORDS]), BATCHES)?;
        Ok(i64::from(BATCHES) * RECORDS as i64)
    })
}

pub(super) fn wide_produce(site: &mut Site, partitions: u32) -> Outcome<()> {
    site.start(1, &[])?;
    let topic = site.topic(partitions, 1, &[])?;
    site.time(|site| write(&site.address, &topic, &lone_record(), 100))
}

pub(super) fn search(site: &mut Site, megabytes: u32) -> Outcome<()> {
    const WANTED: &str = "needle";
    site.start(1, &[])?;
    let topic = site.topic(1, 1, &[])?;
    write_megabytes(&site.address, &topic, megabytes)?;
    write(&site.address, &topic, &batch([WANTED]), 1)?;
    if site.side == Side::Peer {
        let pipe = r#"kcat -q -b "$1" -t "$2" -C -e -X fetch.wait.max.ms=10 | grep -q "$3""#;
        let mut command = Command::new("sh");
        command.args(["-c", pipe, "sh", &site.address, &topic, WANTED]);
        return site.time_with_programs(|_| host::run(&mut command));
    }
    let console = metrics::address_of_first_node(&site.folder.join("nodes"))?;
    site.time(|_| {
        let mut from = String::new();
        loop {
            let url = format!("http://{console}/console/search?topic={topic}&text={WANTED}{from}");
            let step: Value = serde_json::from_str(&ureq::get(url).call()?.body_mut().read_to_string()?)?;
            match step["cursor"].as_str() {
                Some(cursor) if step["state"] == "running" => from = format!("&cursor={cursor}"),
                _ => return check("matches", step["progress"]["matches"].as_u64(), Some(1)),
            }
        }
    })
}

pub(super) fn backlog_after_start(site: &mut Site, batches: u32) -> Outcome<()> {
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

pub(super) fn consume_key(site: &mut Site, megabytes: u32) -> Outcome<()> {
    const PARTITIONS: u32 = 100;
    const LINE_BYTES: u32 = 200;
    const RECORDS_OF_KEY: u32 = 5;
    const WANTED: &str = "order-12";
    site.start(1, &[])?;
    let topic = site.topic(PARTITIONS, 1, &[])?;
    let input = site.file("input")?;
    let mut file = BufWriter::new(File::create(&input)?);
    let keys = megabytes * (1_000_000 / LINE_BYTES / RECORDS_OF_KEY);
    for number in (0..RECORDS_OF_KEY).flat_map(|_| 0..keys) {
        writeln!(file, "{:x<1$}", format!("order-{number}:"), LINE_BYTES as usize)?;
    }
    file.flush()?;
    host::run((site.millrace(&["produce", &topic, "--key-separator", ":"])).stdin(File::open(input)?))?;
    let mut command = match site.side {
        Side::Peer => {
            let pipe = r#"kcat -q -b "$1" -t "$2" -C -e -K : -X fetch.wait.max.ms=10 | grep "^$3:""#;
            let mut command = Command::new("sh");
            command.args(["-c", pipe, "sh", &site.address, &topic, WANTED]);
            command
        }
        _ => site.millrace(&["consume", &topic, "--key", WANTED, "--partitioner", "java"]),
    };
    let printed = site.file("printed")?;
    command.stdout(File::create(&printed)?);
    site.time_with_programs(|_| host::run(&mut command))?;
    let lines = fs::read_to_string(printed)?.lines().count();
    check("printed records", lines, RECORDS_OF_KEY as usize)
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
