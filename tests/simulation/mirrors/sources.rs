//! Sources that are wide, distant, throttled or old: what they cost in bytes and in time, and that none gets the
//! records of two topics into one copy.

use std::{rc::Rc, time::Duration};

use millrace_cluster::{
    controller::topics,
    metadata::{ConfigResource, MetadataRecord, NodeId, PartitionImage},
};
use millrace_engine::{
    Offset,
    kafka_batch::{self, NewRecord},
    shard::ShardConfig,
};
use millrace_net::kafka::{apis::Api, messages::alter_client_quotas::*};
use serde_json::{Value, json};
use uuid::Uuid;

use super::{
    clients,
    contents::settled_end,
    sites::{self, Named, Sites, key_in},
};
use crate::{
    node::{self, TOPIC_NAME},
    plan::{self, Plan},
    real_clients::sockets::Proxy,
    requests::{self, PRODUCE},
    startup::{FIRST_PORT, HOST},
    wire::To,
    world::World,
};

type Checked<T = ()> = Result<T, String>;

const ORDERS: Named = ("orders", 0);
const FIRST_ID: u128 = 20;
const MEMORY: usize = 512 << 20;
/// Of a batch in a backlog.
const LARGE_BYTES: usize = 60_000;

/// Makes a response of ApiVersions that of another broker than Millrace, with these highest versions. Each API is
/// given with its lowest version.
fn offer(bytes: &mut [u8], highest: &[(Api, u8, u8)]) {
    if memchr::memmem::find(bytes, b"millrace.version").is_none() {
        return;
    }
    while let Some(at) = memchr::memmem::find(bytes, b"millrace.version") {
        bytes[at] = b'_';
    }
    for (api, lowest, highest) in highest {
        let at = memchr::memmem::find(bytes, &[0, *api as u8, 0, *lowest, 0]).expect("it is served");
        bytes[at + 5] = *highest;
    }
}

/// Kafka 2.8 has topic ids, but fetches by name.
const KAFKA_2_8: Proxy = Proxy {
    requests: None,
    responses: Some(|bytes| offer(bytes, &[(Api::Fetch, 4, 12), (Api::Metadata, 0, 11)])),
};

/// The versions of Redpanda without topic ids and divergence reports.
const WITHOUT_IDS: Proxy = Proxy {
    requests: None,
    responses: Some(|bytes| {
        let highest = [
            (Api::Fetch, 4, 11),
            (Api::ListOffsets, 1, 4),
            (Api::Metadata, 0, 7),
            (Api::OffsetFetch, 1, 7),
            (Api::ListGroups, 0, 3),
            (Api::DescribeAcls, 1, 1),
        ];
        offer(bytes, &highest);
    }),
};

/// The records of a topic on one node.
fn on_one_node(id: u128, name: &str, partitions: u32) -> Vec<MetadataRecord> {
    let mut records = node::topic(Uuid::from_u128(id), name, 0, &[]);
    records.extend((0..partitions).map(|partition| MetadataRecord::Partition {
        topic: Uuid::from_u128(id).into_bytes(),
        partition,
        state: PartitionImage::new(vec![NodeId(0)]),
    }));
    records
}

fn add_orders(sites: &mut Sites, id: u128, partitions: u32) -> Checked {
    sites.source.apply(0, on_one_node(id, ORDERS.0, partitions))?;
    sites.step_for(100)
}

fn delete_orders(sites: &mut Sites) -> Checked {
    sites.source.apply(0, topics::delete(Uuid::from_u128(FIRST_ID)))
}

/// Two single nodes with the sizes of real ones. The source has the topic of [`ORDERS`], and the copy one of its own.
fn single_nodes(partitions: u32) -> Checked<Sites> {
    single_nodes_with(partitions, |copy| copy)
}

fn single_nodes_with(partitions: u32, change_copy: fn(Plan) -> Plan) -> Checked<Sites> {
    let roomy = |seed| {
        let mut plan = Plan::new(seed).with_nodes(1).set("memory", MEMORY);
        (plan.shards, plan.buffers.answers) = (1, 64 << 20);
        plan.storage = ShardConfig {
            journal_slot_bytes: 4 << 20,
            queue_bytes: 8 << 20,
            read_cache_bytes: 32 << 20,
            open_files: 1_000,
            ..plan.storage
        };
        plan.set("log.scrubber.interval.ms", 3_600_000)
    };
    let source = roomy(1).set("fetch.max.bytes", 32 << 20);
    let copy = sites::standby(roomy(2), &source).set("default.replication.factor", 1);
    let mut sites = Sites::new(source, change_copy(copy).with(on_one_node(30, "own", 1)))?;
    add_orders(&mut sites, FIRST_ID, partitions)?;
    Ok(sites)
}

fn create(bytes_per_second: Option<u64>) -> Value {
    let mut command = sites::create(&[ORDERS.0]);
    command["spec"]["brokers"] = format!("{HOST}:{FIRST_PORT}").into();
    command["spec"]["bytes_per_second"] = json!(bytes_per_second);
    command
}

/// Writes batches of one record to the source, one after the other.
fn fill(sites: &mut Sites, named: Named, count: usize, value: Vec<u8>) -> Checked {
    let wire = Rc::clone(&sites.source.wire);
    let key = key_in(&wire.cluster, named).ok_or("the topic exists")?;
    let record = NewRecord {
        key: Some("key".into()),
        value: Some(value.into()),
        timestamp: wire.now(),
    };
    let request = requests::produce([(key, kafka_batch::build(&[record], (-1, -1, -1)))], 400);
    sites.finish("records are acknowledged", &wire, async move |wire| {
        let mut left = count;
        while left > 0 {
            let response = wire.request(To::Leader(key), PRODUCE, &request).await;
            left -= usize::from(response.is_some_and(|response| requests::produced(&response, key).is_ok()));
        }
    })
}

/// The high watermark and the log end of [`ORDERS`].
fn ends(world: &World) -> (usize, usize) {
    let slot = key_in(&world.cluster, ORDERS).and_then(|key| world.cluster.leader(key)?.replication.slot(&key));
    let status = slot.map(|slot| slot.partition.status());
    status.map_or((0, 0), |status| {
        (status.high_watermark.0 as usize, status.log_end.0 as usize)
    })
}

fn await_copy(sites: &mut Sites, count: usize) -> Checked {
    sites.step_until("the copy catches up", |sites| ends(&sites.copy.world).0 >= count)
}

/// The bytes between the clusters for 100 records a second, over a whole round of the steward.
fn traffic(partitions: u32) -> Checked<usize> {
    let mut sites = single_nodes(partitions)?;
    sites.run(create(None))?;
    sites.step_for(1_500)?;
    let (before, began) = (sites.link.traffic.get(), sites.now());
    for number in 1..=500 {
        fill(&mut sites, ORDERS, 1, vec![0; 100])?;
        await_copy(&mut sites, number)?;
        sites.step_for(began + 10 * number as i64 - sites.now())?;
    }
    Ok(sites.link.traffic.get() - before)
}

#[test]
fn idle_partitions_add_little_traffic() -> Checked {
    let (alone, beside_idle) = (traffic(1)?, traffic(501)?);
    println!("{alone} bytes with one partition, and {beside_idle} beside 500 idle ones");
    assert!(2 * beside_idle <= 3 * alone);
    Ok(())
}

/// What a catch-up has taken.
#[derive(Debug, Default)]
struct CatchUp {
    /// In the second half, when the sizes of fetches and pieces have settled.
    megabytes_per_second: usize,
    /// The most bytes that the source had sent beyond the committed records.
    held_bytes: usize,
    /// The most bytes that the copy had appended and not committed.
    uncommitted_bytes: usize,
}

fn catch_up(batches: usize, round_trip_ms: u64, has_producer: bool) -> Checked<CatchUp> {
    let mut sites = single_nodes(1)?;
    fill(&mut sites, ORDERS, batches, vec![0; LARGE_BYTES])?;
    sites.link.round_trip.set(Duration::from_millis(round_trip_ms));
    let (wire, mut found, mut settled_ms) = (Rc::clone(&sites.copy.wire), CatchUp::default(), None);
    let member = wire.cluster.member(0).ok_or("the node runs")?;
    member.context.host.set_disk_latency(Duration::from_millis(8));
    if has_producer {
        let own = key_in(&wire.cluster, ("own", 0)).ok_or("the topic exists")?;
        wire.spawn(clients::fill(Rc::clone(&wire), own));
    }
    let (creation, began) = (sites.begin(create(None)), sites.now());
    while let (committed, end) = ends(&sites.copy.world)
        && committed < batches
    {
        if sites.now() > began + 30_000 {
            return Err(sites.timed_out("the copy catches up"));
        }
        settled_ms = settled_ms.or((2 * committed >= batches).then(|| (sites.now(), committed)));
        found.held_bytes = (found.held_bytes).max(sites.link.traffic.get() - committed * LARGE_BYTES);
        found.uncommitted_bytes = found.uncommitted_bytes.max((end - committed) * LARGE_BYTES);
        sites.step()?;
    }
    let (since_ms, from) = settled_ms.ok_or("it takes some time")?;
    found.megabytes_per_second = (batches - from) * LARGE_BYTES / 1_000 / (sites.now() - since_ms) as usize;
    sites.result(&creation)?;
    println!("{round_trip_ms} ms: {found:?}");
    Ok(found)
}

#[test]
fn a_distant_source_is_copied_nearly_as_fast_within_the_share_of_memory() -> Checked {
    let (near, far) = (catch_up(800, 0, false)?, catch_up(1_400, 70, false)?);
    // One MiB for each round trip would be 15 MB/s.
    assert!(near.megabytes_per_second > 30);
    assert!(10 * far.megabytes_per_second >= 7 * near.megabytes_per_second);
    assert!(far.held_bytes <= MEMORY / 16 && far.uncommitted_bytes <= 8 << 20);
    Ok(())
}

#[test]
fn a_catch_up_writes_small_pieces_beside_a_producer() -> Checked {
    assert!(catch_up(500, 70, true)?.uncommitted_bytes <= 256 << 10);
    Ok(())
}

#[test]
fn a_backlog_of_tiny_batches_stays_within_the_memory_of_the_copy() -> Checked {
    // All fit one response, and take over four times their length in memory.
    const BATCHES: usize = 6_000;
    let mut sites = single_nodes_with(1, |copy| Plan {
        storage: plan::storage(1),
        checks_memory: true,
        ..copy
    })?;
    for _ in 0..BATCHES / 1_000 {
        fill(&mut sites, ORDERS, 1_000, Vec::new())?;
    }
    let member = sites.copy.wire.cluster.member(0).ok_or("the node runs")?;
    member.context.host.set_disk_latency(Duration::from_millis(20));
    sites.run(create(None))?;
    await_copy(&mut sites, BATCHES)
}

#[test]
fn a_quota_at_the_source_slows_the_copy_and_is_no_problem() -> Checked {
    for proxy in [Proxy::default(), WITHOUT_IDS] {
        let mut sites = single_nodes(1)?;
        sites.link.proxy.set(proxy);
        // Each batch costs 22 s, which is more than a request may take.
        fill(&mut sites, ORDERS, 2, vec![0; LARGE_BYTES])?;
        let entries = vec![EntryData {
            entity: vec![EntityData {
                entity_type: "client-id".into(),
                entity_name: Some("millrace-mirror".into()),
            }],
            ops: vec![OpData {
                key: "consumer_byte_rate".into(),
                value: 2_700.0,
                remove: false,
            }],
        }];
        let (wire, validate_only) = (Rc::clone(&sites.source.wire), false);
        let request = AlterClientQuotasRequest { entries, validate_only };
        sites.finish("the quota is set", &wire, async move |wire| {
            wire.exchange(0, 1, &request).await
        })?;
        let began = sites.now();
        sites.run(create(None))?;
        while ends(&sites.copy.world).0 < 2 {
            assert_eq!(sites.problems()?, [""; 0]);
            assert!(sites.now() < began + 90_000);
            sites.step_for(500)?;
        }
        assert!(sites.now() > began + 20_000);
    }
    Ok(())
}

/// The topic is created again while `--rate` holds the next fetch back. The copy's last batch has `last_bytes`.
fn recreate_between_fetches(proxy: Proxy, last_bytes: usize) -> Checked {
    let mut sites = single_nodes(10)?;
    sites.link.proxy.set(proxy);
    fill(&mut sites, ORDERS, 1, vec![1; 20_000])?;
    fill(&mut sites, ORDERS, 1, vec![1; last_bytes])?;
    sites.run(create(Some(10_000)))?;
    await_copy(&mut sites, 2)?;
    delete_orders(&mut sites)?;
    add_orders(&mut sites, FIRST_ID + 1, 10)?;
    fill(&mut sites, ORDERS, 5, vec![2; last_bytes])?;
    sites.step_for(5_000)?;
    assert_eq!(ends(&sites.copy.world), (2, 2));
    let problems = sites.problems()?;
    assert!(
        problems
            .iter()
            .any(|text| text.contains("created again") && text.contains("resync")),
        "{problems:?}"
    );

    // Nor does a partition that was empty take records of the new topic.
    fill(&mut sites, (ORDERS.0, 1), 1, vec![2; 10])?;
    sites.step_for(1_500)?;
    assert_eq!(settled_end(&sites.copy.world, (ORDERS.0, 1)), Some(Offset(0)));
    sites.run(sites::resync(ORDERS.0))?;
    await_copy(&mut sites, 5)
}

#[test]
fn a_topic_that_is_created_again_between_two_fetches_by_name_stays_out_of_the_copy() -> Checked {
    recreate_between_fetches(KAFKA_2_8, 10)?;
    recreate_between_fetches(KAFKA_2_8, 1_000)?;
    recreate_between_fetches(WITHOUT_IDS, 10)
}

#[test]
fn without_ids_an_empty_copy_stays_empty_once_its_topic_was_missing() -> Checked {
    let mut sites = single_nodes(1)?;
    sites.link.proxy.set(WITHOUT_IDS);
    sites.run(create(None))?;
    sites.step_for(1_000)?;
    delete_orders(&mut sites)?;
    sites.step_for(2_000)?;
    add_orders(&mut sites, FIRST_ID + 1, 1)?;
    fill(&mut sites, ORDERS, 1, vec![2; 10])?;
    sites.step_for(2_000)?;
    assert!(sites.has_failed(ORDERS)?);
    assert_eq!(ends(&sites.copy.world), (0, 0));
    Ok(())
}

fn trim(sites: &mut Sites, to: i64) -> Checked {
    let wire = Rc::clone(&sites.source.wire);
    let trim = async move |wire: &_| requests::delete_records(wire, To::Node(0), ORDERS, Offset(to)).await;
    assert_eq!(sites.finish("the topic is trimmed", &wire, trim)?, Some(Offset(to)));
    Ok(())
}

/// A mirror without ids that has two records of [`ORDERS`], and is paused.
fn paused_without_ids(mut sites: Sites) -> Checked<Sites> {
    sites.link.proxy.set(WITHOUT_IDS);
    fill(&mut sites, ORDERS, 2, vec![1; 10])?;
    sites.run(create(None))?;
    await_copy(&mut sites, 2)?;
    sites.step_for(1_000)?;
    sites.run(json!({"action": "pause"}))?;
    sites.step_for(1_000)?;
    Ok(sites)
}

fn log_start(world: &World) -> Option<Offset> {
    let key = key_in(&world.cluster, ORDERS)?;
    Some(world.cluster.leader(key)?.replication.slot(&key)?.log_start())
}

#[test]
fn without_ids_a_copy_keeps_its_records_if_a_new_topic_begins_at_their_end_or_beyond() -> Checked {
    for (count, start) in [(9, 5), (9, 2), (2, 2)] {
        let mut sites = paused_without_ids(single_nodes(1)?)?;
        delete_orders(&mut sites)?;
        add_orders(&mut sites, FIRST_ID + 1, 1)?;
        fill(&mut sites, ORDERS, count, vec![2; 10])?;
        trim(&mut sites, start)?;
        sites.run(sites::resume())?;
        sites.step_for(5_000)?;
        let copy = &sites.copy.world;
        assert_eq!(
            (log_start(copy), ends(copy)),
            (Some(Offset(0)), (2, 2)),
            "{count} from {start}"
        );
        assert!(sites.has_failed(ORDERS)?);
    }
    Ok(())
}

#[test]
fn without_ids_an_empty_partition_takes_no_record_of_a_new_topic() -> Checked {
    let mut sites = paused_without_ids(single_nodes(2)?)?;
    delete_orders(&mut sites)?;
    add_orders(&mut sites, FIRST_ID + 1, 2)?;
    fill(&mut sites, (ORDERS.0, 1), 1, vec![2; 10])?;
    sites.run(sites::resume())?;
    sites.step_for(5_000)?;
    assert_eq!(settled_end(&sites.copy.world, (ORDERS.0, 1)), Some(Offset(0)));
    let problems = sites.problems()?;
    assert!(
        problems.iter().any(|text| text.contains("created again")),
        "{problems:?}"
    );
    Ok(())
}

#[test]
fn without_ids_a_compacted_copy_takes_no_record_of_a_new_topic() -> Checked {
    let compact = |sites: &mut Sites| {
        let settings = [
            ("cleanup.policy", "compact"),
            ("segment.ms", "100"),
            ("min.cleanable.dirty.ratio", "0"),
        ];
        let records = settings.map(|(name, value)| MetadataRecord::Config {
            resource: ConfigResource::Topic(ORDERS.0.into()),
            name: name.into(),
            value: Some(value.into()),
        });
        sites.source.apply(0, records.into())
    };
    let mut sites = single_nodes(1)?;
    compact(&mut sites)?;
    let mut sites = paused_without_ids(sites)?;
    delete_orders(&mut sites)?;
    add_orders(&mut sites, FIRST_ID + 1, 1)?;
    compact(&mut sites)?;
    for _ in 0..8 {
        fill(&mut sites, ORDERS, 1, vec![2; 10])?;
        sites.step_for(2_000)?;
    }
    sites.run(sites::resume())?;
    sites.step_for(5_000)?;
    assert_eq!(ends(&sites.copy.world), (2, 2));
    let problems = sites.problems()?;
    assert!(
        problems.iter().any(|text| text.contains("compaction has left")),
        "{problems:?}"
    );
    Ok(())
}

#[test]
fn without_ids_a_trimmed_partition_goes_on_if_another_one_shows_the_same_topic() -> Checked {
    let mut sites = single_nodes(2)?;
    fill(&mut sites, (ORDERS.0, 1), 1, vec![1; 10])?;
    let mut sites = paused_without_ids(sites)?;
    fill(&mut sites, ORDERS, 7, vec![1; 10])?;
    trim(&mut sites, 5)?;
    sites.run(sites::resume())?;
    await_copy(&mut sites, 9)
}

#[test]
fn without_ids_a_running_mirror_follows_a_log_start_to_its_end() -> Checked {
    let mut sites = paused_without_ids(single_nodes(1)?)?;
    sites.run(sites::resume())?;
    sites.step_for(2_000)?;
    trim(&mut sites, 2)?;
    sites.step_until("the copy is trimmed", |sites| {
        log_start(&sites.copy.world) == Some(Offset(2))
    })?;
    fill(&mut sites, ORDERS, 1, vec![1; 10])?;
    await_copy(&mut sites, 3)
}

#[test]
fn without_ids_kept_records_outlast_an_emptied_source_and_a_pause() -> Checked {
    let mut sites = paused_without_ids(single_nodes(1)?)?;
    let mut keeping = create(None);
    keeping["spec"]["keep_ms"] = 3_600_000.into();
    sites.run(keeping)?;
    trim(&mut sites, 2)?;
    sites.run(sites::resume())?;
    sites.step_for(2_000)?;
    fill(&mut sites, ORDERS, 1, vec![1; 10])?;
    await_copy(&mut sites, 3)?;
    assert_eq!(log_start(&sites.copy.world), Some(Offset(0)));
    Ok(())
}

#[test]
fn three_nodes_move_from_a_source_without_ids_under_faults() -> Checked {
    let offsets = || {
        node::topic(
            Uuid::from_u128(9),
            millrace_broker::shard::topics::OFFSETS_TOPIC,
            2,
            &[],
        )
    };
    let source = Plan::new(3).with(offsets());
    let copy = sites::standby(Plan::new(4), &source).with(offsets());
    let (mut sites, named) = (Sites::new(source, copy)?, (TOPIC_NAME, 0));
    sites.link.proxy.set(WITHOUT_IDS);
    sites.run(sites::create(&[TOPIC_NAME]))?;
    let wire = Rc::clone(&sites.source.wire);
    wire.spawn(clients::fill(
        Rc::clone(&wire),
        key_in(&wire.cluster, named).ok_or("the topic exists")?,
    ));
    sites.step_for(1_500)?;
    sites.set_faults(true);
    sites.step_for(4_000)?;
    sites.set_faults(false);
    wire.is_closing.set(true);
    sites.step_until("the writer ends", |_| !wire.has_clients())?;
    sites.finish("the group commits", &wire, async move |wire| {
        while clients::commit(wire, "billing", named, Offset(7)).await.is_none() {
            wire.sleep(10).await;
        }
    })?;
    sites.run(sites::promote())?;
    let source = sites.read(|sites| &sites.source, named)?.remove(0);
    for copy in sites.read(|sites| &sites.copy, named)? {
        copy.check_whole(&source, source.end, false)?;
    }
    let wire = Rc::clone(&sites.copy.wire);
    let committed = async move |wire: &_| clients::committed(wire, "billing", named).await;
    assert_eq!(sites.finish("the offset is read", &wire, committed)?, Offset(7));
    Ok(())
}

#[test]
fn a_source_that_lacks_an_api_is_refused_with_the_versions_and_nothing_changes() -> Checked {
    let mut sites = single_nodes(1)?;
    sites.link.proxy.set(Proxy {
        requests: None,
        responses: Some(|bytes| offer(bytes, &[(Api::Fetch, 4, 6)])),
    });
    let version = sites.copy.world.cluster.version();
    let refusal = sites.run(create(None)).expect_err("it cannot fetch");
    let expected = "offers versions 4 to 6 of the API Fetch, and a mirror needs versions 11 to 13: upgrade the source";
    assert!(refusal.contains(expected), "{refusal}");
    assert_eq!(sites.copy.world.cluster.version(), version);
    Ok(())
}
