//! Rows of many topics, of starts, and of three nodes.

use std::{
    fs,
    process::Stdio,
    slice, thread,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use millrace_client::{
    Config, Consumer, ConsumerConfig, Producer, ProducerConfig, Transport, consumer::GroupProtocol, producer::Record,
    requests::wire,
};
use millrace_net::kafka::messages::{
    AlterPartitionReassignmentsRequest,
    alter_partition_reassignments::{ReassignablePartition, ReassignableTopic},
};

use super::{
    requests::{
        Appender, LATEST, check, eventually, lone_record, metadata, metadata_request, wait_for_offsets,
        wait_until_served, write, write_megabytes,
    },
    site::{Side, Site},
};
use crate::{
    Outcome,
    features::{
        client::{PATIENCE, create_topics},
        ms, unique_name,
    },
    machine::host,
    report::median,
};

/// Waits until each partition of these topics has this many replicas in sync.
fn wait_in_sync(address: &str, topics: &[ByteString], partitions: usize, replicas: usize) -> Outcome<()> {
    eventually(|| {
        let topics = metadata(address, topics)?.topics;
        let all = topics.iter().flat_map(|topic| &topic.partitions);
        let in_sync = all.filter(|partition| partition.leader_id >= 0 && partition.isr_nodes.len() == replicas);
        check("partitions in sync", in_sync.count(), partitions)
    })
}

/// Starts three nodes, and waits until the first knows the others.
pub(super) fn start_three(site: &mut Site, settings: &[&str]) -> Outcome<()> {
    site.start(3, settings)?;
    eventually(|| check("nodes", metadata(&site.address, &[])?.brokers.len(), 3))
}

pub(super) fn new_replica(site: &mut Site, megabytes: u32) -> Outcome<()> {
    start_three(site, &[])?;
    let topic = site.topic(1, 1, &[])?;
    write_megabytes(&site.address, &topic, megabytes)?;
    let described = metadata(&site.address, slice::from_ref(&topic))?.topics;
    let leader = (described.iter().flat_map(|topic| &topic.partitions).next())
        .ok_or("the topic is gone")?
        .leader_id;
    let request = AlterPartitionReassignmentsRequest {
        topics: vec![ReassignableTopic {
            name: topic.clone(),
            partitions: vec![ReassignablePartition {
                partition_index: 0,
                replicas: Some(vec![leader, leader % 3 + 1]),
            }],
        }],
        ..Default::default()
    };
    site.time(|site| {
        let response = wire::call(&mut wire::connect(&site.address)?, 0, &request)?;
        check("the error of the reassignment", response.error_code, 0)?;
        wait_in_sync(&site.address, slice::from_ref(&topic), 1, 2)
    })
}

/// Creates topics of one partition, and waits until the broker serves them.
fn create_and_wait(site: &mut Site, count: u32) -> Outcome<()> {
    let names: Vec<ByteString> = (0..count).map(|_| site.topic_name()).collect();
    create_topics(&site.address, &names, 1)?;
    wait_in_sync(&site.address, &names, names.len(), 1)?;
    // Kafka names a leader before it has made the log.
    wait_until_served(&site.address, names.last().ok_or("no topic was created")?)
}

pub(super) fn create_many_topics(site: &mut Site, count: u32) -> Outcome<()> {
    site.start(1, &[])?;
    site.time(|site| create_and_wait(site, count))?;
    site.note("resident MiB", site.resident_mib());
    Ok(())
}

pub(super) fn add_topics(site: &mut Site, beside: u32) -> Outcome<()> {
    site.start(1, &[])?;
    create_and_wait(site, beside)?;
    site.time(|site| (0..20).try_for_each(|_| create_and_wait(site, 1)))
}

pub(super) fn follow_patterns(site: &mut Site, beside: u32) -> Outcome<()> {
    let heartbeats = [
        "group.consumer.min.heartbeat.interval.ms=500",
        "group.consumer.heartbeat.interval.ms=500",
    ];
    site.start(1, &heartbeats)?;
    create_and_wait(site, beside)?;
    let topics = [(); 6].map(|()| site.topic_name());
    let config = Config::new(&site.address).transport(Transport::Tcp);
    let subscribe = |_| -> Outcome<Consumer> {
        let member = ConsumerConfig::new()
            .group(unique_name())
            .protocol(GroupProtocol::Consumer);
        let mut consumer = Consumer::new(&config, member)?;
        consumer.subscribe_pattern(&topics.join("|"))?;
        Ok(consumer)
    };
    let mut consumers = (0..20).map(subscribe).collect::<Outcome<Vec<_>>>()?;
    let address = site.address.clone();
    let mut add_topic = |index: usize| {
        create_topics(&address, &topics[index..=index], 1)?;
        eventually(|| {
            consumers
                .iter_mut()
                .try_for_each(|consumer| consumer.try_recv().map(drop))?;
            let fewest = consumers.iter().map(|consumer| consumer.assignment().len()).min();
            check("assigned topics", fewest, Some(index + 1))
        })
    };
    add_topic(0)?;
    site.time(|_| (1..topics.len()).try_for_each(add_topic))
}

pub(super) fn produce_in_outage(site: &mut Site, stranded: u32) -> Outcome<()> {
    const LOST_NODE: i32 = 3;
    start_three(site, &[])?;
    let topic = site.topic(3 * stranded, 1, &[])?;
    let described = metadata(&site.address, slice::from_ref(&topic))?.topics;
    let partitions = described.iter().flat_map(|topic| &topic.partitions);
    let (lost, served): (Vec<_>, Vec<_>) = partitions.partition(|partition| partition.leader_id == LOST_NODE);
    let served = served.first().ok_or("one node has all partitions")?.partition_index;
    let config = Config::new(&site.address).transport(Transport::Tcp);
    let producer: Producer = Producer::new(&config, ProducerConfig::new().delivery_timeout(2 * PATIENCE))?;
    let send = |partition| producer.send(Record::new(&topic, "a record").partition(partition));
    let pass_one = |_| producer.wait(&send(served)?).map(drop);
    pass_one(0)?;
    site.brokers()?.kill(LOST_NODE)?;
    for partition in &lost {
        send(partition.partition_index)?;
    }
    // These wait for a new leader of the quorum, if need be.
    (0..200).try_for_each(pass_one)?;
    site.time(|_| Ok((0..2_000).try_for_each(pass_one)?))?;
    check("stranded partitions", producer.status().stranded_partitions, lost.len())?;
    // It reports the stranded records.
    drop(producer.close(Duration::ZERO));
    site.discard_brokers();
    Ok(())
}

pub(super) fn describe_one(site: &mut Site, beside: u32) -> Outcome<()> {
    site.start(1, &[])?;
    create_and_wait(site, beside)?;
    let (topic, mut stream) = (site.topic(1, 1, &[])?, wire::connect(&site.address)?);
    let request = metadata_request(&[topic]);
    site.time(|_| (0..5_000).try_for_each(|_| check("topics", wire::call(&mut stream, 9, &request)?.topics.len(), 1)))
}

pub(super) fn list_topics(site: &mut Site, topics: u32) -> Outcome<()> {
    site.start(1, &[])?;
    create_and_wait(site, topics)?;
    let mut command = match site.side {
        Side::Peer => site.kcat(&["-L"]),
        _ => site.millrace(&["topic", "list"]),
    };
    command.stdout(Stdio::null());
    site.time_with_programs(|_| (0..10).try_for_each(|_| host::run(&mut command)))
}

pub(super) fn start(site: &mut Site, partitions: u32) -> Outcome<()> {
    // Kafka's default. It registers again only once its former session has expired.
    let settings: &[&str] = if site.is_kafka() {
        &["broker.session.timeout.ms=9000"]
    } else {
        &[]
    };
    site.start(1, settings)?;
    let topic = site.topic(partitions, 1, &[])?;
    write(&site.address, &topic, &lone_record(), 1)?;
    site.brokers()?.kill_all();
    site.time(|site| {
        site.restart(settings)?;
        wait_for_offsets(&site.address, &topic, LATEST, partitions.into())
    })?;
    site.note("resident MiB", site.resident_mib());
    site.discard_brokers();
    Ok(())
}

/// Starts three nodes with partitions that are never written.
fn start_with_idle(site: &mut Site, partitions: u32) -> Outcome<()> {
    /// Wider topics would stall nodes that share their cores.
    const PARTITIONS_OF_TOPIC: u32 = 250;
    start_three(site, &[])?;
    for first in (0..partitions).step_by(PARTITIONS_OF_TOPIC as usize) {
        let count = PARTITIONS_OF_TOPIC.min(partitions - first);
        let topic = site.topic(count, 3, &[])?;
        wait_in_sync(&site.address, &[topic], count as usize, 3)?;
    }
    Ok(())
}

/// The UDP datagrams that all programs of this network namespace have sent.
fn datagrams_sent() -> Outcome<f64> {
    let text = fs::read_to_string("/proc/net/snmp")?;
    let mut lines = text
        .lines()
        .filter(|line| line.starts_with("Udp:"))
        .map(str::split_whitespace);
    let mut counters = lines
        .next()
        .into_iter()
        .flatten()
        .zip(lines.next().into_iter().flatten());
    let (_, count) =
        (counters.find(|(name, _)| *name == "OutDatagrams")).ok_or("/proc/net/snmp counts no datagrams")?;
    Ok(count.parse()?)
}

pub(super) fn idle(site: &mut Site, partitions: u32) -> Outcome<()> {
    const TIME: Duration = Duration::from_secs(5);
    start_with_idle(site, partitions)?;
    thread::sleep(Duration::from_secs(site.options.quiet_seconds));
    let before = datagrams_sent()?;
    site.time(|_| {
        thread::sleep(TIME);
        Ok(())
    })?;
    let rate = (datagrams_sent()? - before) / TIME.as_secs_f64() / 3.0;
    site.note("datagrams of a node in a second", rate);
    check("nodes at the end", metadata(&site.address, &[])?.brokers.len(), 3)?;
    // The other sides must not count these nodes' datagrams.
    site.discard_brokers();
    Ok(())
}

pub(super) fn quiet_write(site: &mut Site, idle_partitions: u32) -> Outcome<()> {
    const QUIET_TOPICS: usize = 12;
    /// Between two writes, so that each finds the nodes asleep.
    const PAUSE: Duration = Duration::from_millis(500);
    start_with_idle(site, idle_partitions)?;
    let topics: Vec<ByteString> = (0..=QUIET_TOPICS)
        .map(|_| site.topic(1, 3, &[]))
        .collect::<Outcome<_>>()?;
    wait_in_sync(&site.address, &topics, topics.len(), 3)?;
    let address = site.address.clone();
    let write_ms = |topic: &ByteString| -> Outcome<f64> {
        let mut appender = Appender::of_lone_record(&address, topic)?;
        thread::sleep(PAUSE);
        let began = Instant::now();
        appender.append(1)?;
        Ok(ms(began.elapsed()))
    };
    topics
        .iter()
        .try_for_each(|topic| write(&address, topic, &lone_record(), 1))?;
    let (busy, quiet) = topics.split_first().expect("there are topics");
    let end = Instant::now() + Duration::from_secs(site.options.quiet_seconds);
    while Instant::now() < end {
        write_ms(busy)?;
    }
    let write_both = |topic| Ok([write_ms(busy)?, write_ms(topic)?]);
    let times: Vec<[f64; 2]> = site.time(|_| quiet.iter().map(write_both).collect())?;
    for (index, name) in ["ms of a write to a busy topic", "ms of a write to a quiet topic"]
        .into_iter()
        .enumerate()
    {
        site.note(
            name,
            median(times.iter().map(|pair| pair[index])).expect("there are topics"),
        );
    }
    site.discard_brokers();
    Ok(())
}
