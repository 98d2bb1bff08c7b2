//! A source that compacts the batch at its copy's end, while the copy is cut off and gets another leader.

use std::rc::Rc;

use bytes::Bytes;
use millrace_cluster::metadata::ConfigResource;
use millrace_engine::{
    Offset, PartitionKey,
    kafka_batch::{self, NewRecord},
};
use serde_json::{Value, json};

use super::{
    FRAGILE,
    contents::settled_end,
    fragile,
    scenarios::{offsets_topic, pass},
    sites::{self, Named, Sites, key_in},
};
use crate::{
    node,
    plan::Plan,
    requests::{self, PRODUCE},
    wire::{To, Wire},
};

/// The key that [`Sites::overwrite`] writes.
const OVERWRITTEN: u64 = 0;

/// Writes one batch without a producer id. Each record's value is its key. `None` without an acknowledgement.
async fn produce(wire: &Wire, partition: PartitionKey, keys: &[u64], timestamp: i64) -> Option<Offset> {
    let records = Vec::from_iter(keys.iter().map(|key| {
        let number = Some(Bytes::copy_from_slice(&key.to_le_bytes()));
        NewRecord {
            key: number.clone(),
            value: number,
            timestamp,
        }
    }));
    let request = requests::produce([(partition, kafka_batch::build(&records, (-1, -1, -1)))], 400);
    let response = wire.request(To::Leader(partition), PRODUCE, &request).await?;
    requests::produced(&response, partition).ok()
}

impl Sites {
    /// Waits until a compacted copy is as long as its source, and compares them.
    pub(super) fn check_table(&mut self, named: Named) -> Result<(), String> {
        let source = self.read(|sites| &sites.source, named)?.remove(0);
        self.step_until("the table is copied", |sites| {
            settled_end(&sites.copy.world, named) == Some(source.end)
        })?;
        let copies = self.read(|sites| &sites.copy, named)?;
        (copies.iter()).try_for_each(|copy| copy.check_whole(&source, source.end, true))
    }

    /// Writes one key to the source so many times, slowly enough for the cleaner to keep up.
    pub(super) fn overwrite(&mut self, named: Named, count: usize) -> Result<(), String> {
        let wire = Rc::clone(&self.source.wire);
        let key = key_in(&wire.cluster, named).ok_or("the topic exists")?;
        self.finish("a key is overwritten", &wire, async move |wire| {
            for _ in 0..count {
                produce(wire, key, &[OVERWRITTEN], wire.now()).await;
                wire.sleep(300).await;
            }
        })
    }
}

fn mirrored_table() -> Result<Sites, String> {
    let settings = [
        ("cleanup.policy", "compact"),
        ("max.compaction.lag.ms", "200"),
        ("delete.retention.ms", "600000"),
    ];
    let settings = settings.map(|(name, value)| node::setting(ConfigResource::Topic(FRAGILE.0.into()), name, value));
    let source = Plan::new(1).with([fragile(), settings.into(), offsets_topic()].concat());
    let copy = sites::standby(Plan::new(1_001), &source).with(offsets_topic());
    let mut sites = Sites::new(source, copy)?;
    sites.run(sites::create(&[FRAGILE.0]))?;
    sites.write(|sites| &sites.source, FRAGILE, 10)?;
    Ok(sites)
}

/// Cuts the link once the copy has all of its source. Returns their end.
fn cut_off(sites: &mut Sites) -> Result<Offset, String> {
    let end = sites.write(|sites| &sites.source, FRAGILE, 0)?;
    sites.step_until("all is copied", |sites| {
        settled_end(&sites.copy.world, FRAGILE) == Some(end)
    })?;
    sites.set_cut(true);
    Ok(end)
}

/// The source compacts the offset before `end`. The copy returns with a leader that knows no epoch of the source.
fn compact_and_reconnect(sites: &mut Sites, end: Offset) -> Result<(), String> {
    sites.overwrite(FRAGILE, 20)?;
    for replica in sites.read(|sites| &sites.source, FRAGILE)? {
        assert!(replica.end > end && !replica.records.contains_key(&(end - 1)));
    }
    Sites::kill_leader(&mut sites.copy, FRAGILE);
    sites.step_for(500)?;
    sites.copy.world.heal();
    sites.set_cut(false);
    sites.step_for(5_000)
}

/// Writes a batch of two records: one with this key, and one that [`Sites::overwrite`] replaces.
fn write_pair(sites: &mut Sites, lasting_key: u64, timestamp: i64) -> Result<(), String> {
    let wire = Rc::clone(&sites.source.wire);
    let key = key_in(&wire.cluster, FRAGILE).ok_or("the topic exists")?;
    sites.finish("a pair is written", &wire, async move |wire| {
        while produce(wire, key, &[lasting_key, OVERWRITTEN], timestamp)
            .await
            .is_none()
        {}
    })
}

/// The source loses a copied pair and the five records before it. It gets another pair, `shift` offsets earlier, and
/// compacts that. Returns the copy's end.
fn replace_copied_pair(sites: &mut Sites, shift: u8) -> Result<Offset, String> {
    let (timestamp, mut end) = (sites.source.wire.now(), Offset(0));
    sites.truncate_source(|sites| {
        write_pair(sites, 1, timestamp)?;
        cut_off(sites).map(|copied| end = copied)
    })?;
    let start = sites.write(|sites| &sites.source, FRAGILE, (5 - shift).into())?;
    assert_eq!(start, end - i64::from(2 + shift));
    write_pair(sites, 2, timestamp)?;
    compact_and_reconnect(sites, end)?;
    Ok(end)
}

/// The result of `mirror verify` from this offset on.
fn verify_from(sites: &mut Sites, offset: Offset) -> Result<Value, String> {
    let cursor = json!({"topic": FRAGILE.0, "partition": FRAGILE.1, "offset": offset.0});
    Ok(sites.run(json!({"action": "verify", "cursors": [cursor]}))?[0].take())
}

#[test]
fn a_copy_goes_on_if_its_source_has_only_compacted_the_last_batch() {
    let script = || {
        let mut sites = mirrored_table()?;
        sites.overwrite(FRAGILE, 3)?;
        let end = cut_off(&mut sites)?;
        compact_and_reconnect(&mut sites, end)?;
        sites.check_table(FRAGILE)
    };
    pass(script());
}

#[test]
fn compaction_does_not_hide_that_the_source_has_replaced_copied_records() {
    let script = |replacements, problem| {
        let (mut sites, mut end) = (mirrored_table()?, Offset(0));
        // The source loses five records that the copy keeps, and then five of one key.
        sites.truncate_source(|sites| {
            sites.overwrite(FRAGILE, 5)?;
            cut_off(sites).map(|copied| end = copied)
        })?;
        let copies = sites.read(|sites| &sites.copy, FRAGILE)?;
        assert!(end == Offset(20) && copies.iter().all(|copy| !copy.records.contains_key(&Offset(15))));
        sites.write(|sites| &sites.source, FRAGILE, replacements)?;
        compact_and_reconnect(&mut sites, end)?;
        assert_eq!(settled_end(&sites.copy.world, FRAGILE), Some(end));
        sites.await_problem(problem)?;
        sites.run(sites::resync(FRAGILE.0))?;
        sites.check_table(FRAGILE)
    };
    pass(script(2, "differs from the copy at offset 11"));
    pass(script(6, "the copy has compacted offset 15"));
}

#[test]
fn a_copy_goes_on_if_its_source_has_only_removed_a_record_of_the_last_batch() {
    let script = || {
        let mut sites = mirrored_table()?;
        let timestamp = sites.source.wire.now();
        write_pair(&mut sites, 1, timestamp)?;
        let end = cut_off(&mut sites)?;
        compact_and_reconnect(&mut sites, end)?;
        sites.check_table(FRAGILE)?;
        assert_eq!(verify_from(&mut sites, end - 2)?["difference"], Value::Null);
        Ok(())
    };
    pass(script());
}

#[test]
fn a_compacted_batch_does_not_pass_for_another_with_the_same_header() {
    let script = || {
        let mut sites = mirrored_table()?;
        let end = replace_copied_pair(&mut sites, 0)?;
        assert_eq!(settled_end(&sites.copy.world, FRAGILE), Some(end));
        sites.await_problem("differs from the copy at offset 15")?;
        let verified = verify_from(&mut sites, end - 2)?;
        assert_eq!(verified["difference"], "the batches at offset 15 differ");
        sites.run(sites::resync(FRAGILE.0))?;
        sites.check_table(FRAGILE)
    };
    pass(script());
}

#[test]
fn verify_does_not_take_overlapping_batches_for_compacted_ones() {
    let script = || {
        let mut sites = mirrored_table()?;
        let end = replace_copied_pair(&mut sites, 1)?;
        let verified = verify_from(&mut sites, end - 2)?;
        assert_eq!(verified["difference"], "the batches at offset 15 differ");
        Ok(())
    };
    pass(script());
}
