//! A source that compacts the batch at its copy's end, while the copy is cut off and gets another leader.

use std::rc::Rc;

use bytes::Bytes;
use millrace_cluster::metadata::ConfigResource;
use millrace_engine::{
    Offset,
    kafka_batch::{self, NewRecord},
};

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
    wire::To,
};

impl Sites {
    /// Writes one key to the source so many times, slowly enough for the cleaner to keep up.
    pub(super) fn overwrite(&mut self, named: Named, count: usize) -> Result<(), String> {
        let wire = Rc::clone(&self.source.wire);
        let key = key_in(&wire.cluster, named).ok_or("the topic exists")?;
        self.finish("a key is overwritten", &wire, async move |wire| {
            for _ in 0..count {
                let number = Some(Bytes::from_static(&[0; 8]));
                let record = NewRecord {
                    key: number.clone(),
                    value: number,
                    timestamp: wire.now(),
                };
                let request = requests::produce([(key, kafka_batch::build(&[record], (-1, -1, -1)))], 400);
                wire.request(To::Leader(key), PRODUCE, &request).await;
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

fn check_table(sites: &mut Sites) -> Result<(), String> {
    let source = sites.read(|sites| &sites.source, FRAGILE)?.remove(0);
    sites.step_until("the table is copied", |sites| {
        settled_end(&sites.copy.world, FRAGILE) == Some(source.end)
    })?;
    let copies = sites.read(|sites| &sites.copy, FRAGILE)?;
    (copies.iter()).try_for_each(|copy| copy.check_whole(&source, source.end, true))
}

#[test]
fn a_copy_goes_on_if_its_source_has_only_compacted_the_last_batch() {
    let script = || {
        let mut sites = mirrored_table()?;
        sites.overwrite(FRAGILE, 3)?;
        let end = cut_off(&mut sites)?;
        compact_and_reconnect(&mut sites, end)?;
        check_table(&mut sites)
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
        check_table(&mut sites)
    };
    pass(script(2, "differs from the copy at offset 11"));
    pass(script(6, "the copy has compacted offset 15"));
}
