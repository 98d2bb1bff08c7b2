//! A copy that has missed records of its source says so, whatever happens to its leaders.

use std::rc::Rc;

use millrace_broker::shard::topics::OFFSETS_TOPIC;
use millrace_cluster::metadata::{MetadataRecord, PartitionImage};
use millrace_engine::Offset;
use serde_json::json;
use uuid::Uuid;

use super::{
    clients::{self, FOLLOWED, TRIMMED},
    contents::settled_end,
    sites::{self, Named, Sites, key_in},
};
use crate::{
    admin::all_replicas,
    cluster::NODES,
    node::{self, PARTITIONS, TOPIC, TOPIC_NAME},
    plan::Plan,
    requests,
    wire::To,
};

/// Writes at the source until a partition ends at `end`, and deletes its records below `start`.
fn advance(sites: &mut Sites, named: Named, start: i64, end: i64) -> Result<(), String> {
    let wire = Rc::clone(&sites.source.wire);
    let key = key_in(&wire.cluster, named).ok_or("the topic exists")?;
    sites.finish("the source advances", &wire, async move |wire| {
        while clients::high_watermark(wire, named).await < Offset(end) {
            clients::write(wire, key).await;
        }
        while (requests::delete_records(wire, To::Leader(key), named, Offset(start)).await).is_none() {}
    })
}

fn await_end(sites: &mut Sites, named: Named, end: i64) -> Result<(), String> {
    sites.step_until("the copy catches up", |sites| {
        settled_end(&sites.copy.world, named) == Some(Offset(end))
    })
}

/// The source deletes records while the link is cut. The copy's machines lose power so many ms after it is back.
fn miss_records(after_ms: i64) -> Result<(), String> {
    let offsets_topic = || node::topic(Uuid::from_u128(9), OFFSETS_TOPIC, 2, &[]);
    let source = Plan::new(after_ms as u64).with(offsets_topic());
    let copy = sites::standby(Plan::new(1_000), &source).with(offsets_topic());
    let mut sites = Sites::new(source, copy)?;
    // What the source has deleted before the mirror was created is no loss.
    advance(&mut sites, TRIMMED, 2, 5)?;
    sites.run(sites::create(&[TOPIC_NAME]))?;
    await_end(&mut sites, TRIMMED, 5)?;
    sites.step_for(2_000)?;
    assert_eq!(sites.run(json!({"action": "status"}))?[0]["missing"], json!([]));

    sites.set_cut(true);
    advance(&mut sites, TRIMMED, 8, 10)?;
    // This copy is still empty.
    advance(&mut sites, FOLLOWED, 4, 6)?;
    sites.set_cut(false);
    sites.step_until("a copy has passed its hole, or the time has come", {
        let until = sites.now() + after_ms;
        move |sites| sites.now() >= until || settled_end(&sites.copy.world, TRIMMED) == Some(Offset(10))
    })?;
    (0..NODES).for_each(|node| sites.copy.world.cut_power(node));
    sites.step_for(200)?;
    sites.copy.world.heal();
    await_end(&mut sites, TRIMMED, 10)?;
    await_end(&mut sites, FOLLOWED, 6)?;

    let expected = json!([format!(
        "{TOPIC_NAME} lacks 7 offsets that the source deleted before they were copied: in partition 1 between 0 and 3, \
         and in 1 more of its partitions"
    )]);
    assert_eq!(sites.run(json!({"action": "status"}))?[0]["missing"], expected);
    assert_eq!(sites.run(sites::promote())?["notes"], expected);
    Ok(())
}

#[test]
fn records_that_the_source_has_deleted_are_counted_once_across_a_loss_of_power() {
    for after_ms in [300, 900, 10_000] {
        miss_records(after_ms).unwrap_or_else(|found| panic!("after {after_ms} ms: {found}"));
    }
}

/// The source gets a topic and a partition while the link is cut, and deletes their first records. The copy's
/// machines lose power meanwhile.
fn miss_first_records(since_ms: Option<i64>) -> Result<(), String> {
    const ADDED: Named = (TOPIC_NAME, PARTITIONS);
    const NEW: Named = ("new", 0);
    let offsets_topic = || node::topic(Uuid::from_u128(9), OFFSETS_TOPIC, 2, &[]);
    let source = Plan::new(1).with(offsets_topic());
    let copy = sites::standby(Plan::new(1_000), &source).with(offsets_topic());
    let mut sites = Sites::new(source, copy)?;
    advance(&mut sites, TRIMMED, 2, 5)?;
    let mut create = sites::create(&[]);
    create["spec"]["is_all"] = true.into();
    create["spec"]["since_ms"] = json!(since_ms);
    sites.run(create)?;
    await_end(&mut sites, TRIMMED, 5)?;
    sites.step_for(6_000)?;

    sites.set_cut(true);
    let mut records = node::topic(Uuid::from_u128(20), NEW.0, 1, &[]);
    records.push(MetadataRecord::Partition {
        topic: TOPIC.into_bytes(),
        partition: ADDED.1,
        state: PartitionImage::new(all_replicas(0)),
    });
    sites.source.apply(0, records)?;
    sites.step_for(100)?;
    advance(&mut sites, NEW, 3, 5)?;
    advance(&mut sites, ADDED, 4, 5)?;
    (0..NODES).for_each(|node| sites.copy.world.cut_power(node));
    sites.step_for(200)?;
    sites.copy.world.heal();
    sites.set_cut(false);
    await_end(&mut sites, NEW, 5)?;
    await_end(&mut sites, ADDED, 5)?;

    let cause = "that the source deleted before they were copied";
    let mut expected = [
        format!("new lacks 3 offsets {cause}: in partition 0 between 0 and 2"),
        format!("{TOPIC_NAME} lacks 4 offsets {cause}: in partition {PARTITIONS} between 0 and 3"),
    ];
    expected.sort();
    assert_eq!(sites.run(json!({"action": "status"}))?[0]["missing"], json!(expected));
    Ok(())
}

#[test]
fn a_topic_or_partition_that_is_newer_than_the_mirror_counts_from_offset_0() {
    for since_ms in [None, Some(0)] {
        miss_first_records(since_ms).unwrap_or_else(|found| panic!("since {since_ms:?}: {found}"));
    }
}
