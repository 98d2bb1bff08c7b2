//! Histories in which one cluster mirrors another. Both have all faults of `world.rs`, and the link
//! between them breaks.
//!
//! The source has the plain clients, the producers of `exactly_once` and a group that follows a
//! partition. It compacts and trims, and in some histories an unclean election truncates a log. The faults
//! begin while the mirror is created, and it ends as the [`Ending`] says.
//!
//! Checked all the time (`clients.rs`):
//!
//! 1. No client writes to a copy.
//! 2. No group has an offset beyond the end of a copy.
//!
//! And in the end, on every replica (`contents.rs`):
//!
//! 3. A copy has the source's batches at the source's offsets, and consumers skip the same records. A
//!    compacted one has the same last values. Only records that were deleted at the source are missing.
//! 4. If the source has lost copied records, the status says so, and the copy has nothing of the later
//!    history. So it does if tombstones or markers may be missing. A resync mends it.
//! 5. After a promotion the copy has all that the source has acknowledged, and groups go on where they
//!    were. The source can then mirror it in turn.
//! 6. After a promotion or a failover the topics are writable, and no transaction is open.
//!
//! `scenarios.rs` has scripts of what these histories rarely meet, and `teams/` has histories of a move in stages.

mod clients;
mod compacted;
mod contents;
mod frozen;
mod missing;
mod reversed;
mod scenarios;
mod sites;
mod sources;
pub(crate) mod standby;
pub(crate) mod teams;

use std::rc::Rc;

use millrace_cluster::metadata::{ConfigResource, MetadataRecord, NodeId, PartitionImage};
use millrace_engine::{Offset, PartitionKey, disk::sim::SimRng};
use serde_json::Value;
use uuid::Uuid;

use self::{
    clients::{FOLLOWED, Ledger, READERS, TRIMMED},
    contents::{Contents, log_start, settled_end},
    sites::{Named, Sites},
};
use crate::{
    clients::PLAIN_NAME,
    cluster::NODES,
    exactly_once,
    groups::GROUPS,
    node::{self, PARTITIONS, SESSION_MS, TABLE_NAME, TOPIC_NAME},
    plan::Plan,
    tally::Tally,
    world::RECOVERY_MS,
};

/// Time with faults before the mirror's end begins, and the longest time with faults after that, ms.
const FAULTS_MS: i64 = 7_000;
const ENDING_MS: i64 = 4_000;
/// Transactional ids at the source.
const PRODUCERS: usize = 3;
/// A partition on the nodes 0 and 1 that needs only one of them, so it can lose records.
const FRAGILE: Named = ("fragile", 0);
const FRAGILE_KEY: PartitionKey = PartitionKey {
    topic: Uuid::from_u128(11),
    partition: 0,
};
const TABLE: Named = (TABLE_NAME, 0);
/// The event of [`lose_tail`].
const TAILS: &str = "tails at risk";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Ending {
    /// The faults and the source's clients end, and the copy catches up. Then it is promoted.
    Calm,
    /// It is promoted amid the faults, while the source's clients write.
    Promotion,
    /// The link breaks for good, and it fails over amid the faults.
    Failover,
}

fn fragile() -> Vec<MetadataRecord> {
    let configs = [("min.insync.replicas", "1"), ("segment.bytes", "16384")];
    let mut records = node::topic(FRAGILE_KEY.topic, FRAGILE.0, 0, &configs);
    records.push(MetadataRecord::Partition {
        topic: FRAGILE_KEY.topic.into_bytes(),
        partition: 0,
        state: PartitionImage::new(vec![NodeId(0), NodeId(1)]),
    });
    records
}

/// Where a partition's own records begin, by the response to a promotion or a failover.
fn switch_offset(switch: &Value, (topic, partition): Named) -> Result<Offset, String> {
    let mut topics = switch["topics"].as_array().into_iter().flatten();
    let ends = topics.find(|ends| ends["name"] == topic);
    let offset = ends.and_then(|ends| ends["end_offsets"][partition as usize].as_i64());
    offset
        .map(Offset)
        .ok_or_else(|| format!("{switch} has no offset of {topic}-{partition}"))
}

struct History {
    sites: Sites,
    ledger: Rc<Ledger>,
    partitions: Vec<Named>,
}

/// Runs the history of a seed.
///
/// # Errors
/// The check that failed.
pub(crate) fn run(seed: u64) -> Result<Tally, String> {
    let ending = [Ending::Calm, Ending::Promotion, Ending::Failover][seed as usize % 3];
    let mut source = Plan::mixed(seed).with(exactly_once::founding());
    source.plain_interval_ms = 16;
    // A copy that lags for longer fails, which only the calm ending provides for.
    let retention_ms = if ending == Ending::Calm { 1_500 } else { 600_000 };
    let table = ConfigResource::Topic(TABLE_NAME.into());
    source = source.with(vec![node::setting(table, "delete.retention.ms", retention_ms)]);
    if ending == Ending::Calm {
        // The fragile partition may have its only copy there.
        source = Plan {
            bad_disk: None,
            ..source
        }
        .with(fragile());
    }
    let copy = sites::standby(Plan::mixed(SimRng::new(seed).next_u64() >> 1), &source);
    let tally = Rc::clone(&source.tally);
    let result = Sites::new(source, copy).and_then(|sites| History::new(sites, ending).run(ending));
    result.map_err(|found| format!("{ending:?}: {found}"))?;
    Ok(tally.take())
}

impl History {
    fn new(sites: Sites, ending: Ending) -> Self {
        let (source, copy, ledger) = (&sites.source.wire, &sites.copy.wire, Rc::new(Ledger::default()));
        let mut partitions = vec![TABLE];
        partitions.extend((0..PARTITIONS).flat_map(|index| [(TOPIC_NAME, index), (PLAIN_NAME, index)]));
        if ending == Ending::Calm {
            partitions.push(FRAGILE);
            source.spawn(clients::fill(Rc::clone(source), FRAGILE_KEY));
        }
        // Except for the readers, groups commit numbers that are mostly beyond the source's own ends.
        let mut groups = vec![(READERS.to_owned(), FOLLOWED)];
        let producers = exactly_once::start_producers(source, PRODUCERS);
        groups.extend(producers.into_iter().map(|group| (group, (TOPIC_NAME, 0))));
        groups.extend((0..GROUPS).map(|group| (crate::groups::id(group), (PLAIN_NAME, 0))));
        ledger.is_read_only.set(true);
        source.spawn(clients::follow(Rc::clone(source), Rc::clone(&ledger)));
        // It can make a copy fail, which would hold a promotion up for good.
        if ending != Ending::Promotion {
            source.spawn(clients::trim(Rc::clone(source), Rc::clone(&ledger)));
        }
        copy.spawn(clients::intrude(
            Rc::clone(copy),
            Rc::clone(&ledger),
            partitions.clone(),
        ));
        copy.spawn(clients::watch_offsets(Rc::clone(copy), Rc::clone(&ledger), groups));
        Self {
            sites,
            ledger,
            partitions,
        }
    }

    fn run(mut self, ending: Ending) -> Result<(), String> {
        let sites = &mut self.sites;
        sites.step_for(sites.source.wire.below(600) as i64)?;
        let mut topics = Vec::from_iter(self.partitions.iter().map(|(topic, _)| *topic));
        topics.sort_unstable();
        topics.dedup();
        let mut creation = sites.begin(sites::create(&topics));
        sites.step_for(sites.source.wire.below(300) as i64)?;
        sites.set_faults(true);
        while sites.now() < FAULTS_MS {
            // A source that cannot be reached is a reason to refuse.
            if creation.has_ended() && sites.result(&creation).is_err() {
                tracing::info!(outcome = ?creation.outcome, "the mirror is not created");
                creation = sites.begin(sites::create(&topics));
            }
            if ending == Ending::Calm && sites.source.wire.one_in(1_500) {
                lose_tail(sites)?;
            }
            sites.step()?;
        }
        if topics
            .iter()
            .any(|topic| sites.copy.wire.cluster.image().topic(topic).is_none())
        {
            sites.set_faults(false);
            _ = sites.outcome(&creation)?;
            sites.step_until("all replicas are in sync", Sites::is_restored)?;
            sites.run(sites::create(&topics))?;
            sites.count("late creations");
            sites.set_faults(true);
        }
        match ending {
            Ending::Calm => self.end_calmly()?,
            Ending::Promotion => self.promote()?,
            Ending::Failover => self.fail_over()?,
        }
        let hosts = self
            .sites
            .worlds()
            .into_iter()
            .flat_map(|world| (0..NODES).map(|node| world.host(node)));
        let mut tally = self.sites.copy.wire.cluster.plan.tally.borrow_mut();
        tally.add("disk operations", hosts.map(|host| host.operations() as usize).sum());
        tally.add("ms", self.sites.now() as usize);
        Ok(())
    }

    fn end_calmly(&mut self) -> Result<(), String> {
        self.sites.set_faults(false);
        self.close_source()?;
        for named in self.partitions.clone() {
            self.catch_up(named)?;
        }
        self.promote()
    }

    /// Waits until the source's clients have ended, and both clusters are whole.
    fn close_source(&mut self) -> Result<(), String> {
        self.sites.source.world.runs_plain_clients = false;
        self.sites.source.wire.is_closing.set(true);
        (self.sites).step_until("the source's clients end", |sites| {
            sites.is_restored() && !sites.source.wire.has_clients()
        })
    }

    /// Waits until a copy has all of a source that stands still. If it has failed, it gets a resync.
    fn catch_up(&mut self, named: Named) -> Result<(), String> {
        let (until, sites) = (self.sites.now() + RECOVERY_MS, &mut self.sites);
        let source = sites.read(|sites| &sites.source, named)?.remove(0);
        loop {
            let copy = &sites.copy.world;
            let is_there = settled_end(copy, named) == Some(source.end)
                && log_start(copy, named) >= log_start(&sites.source.world, named);
            let is_equal = |copy: &Contents| named == TABLE || copy.difference(&source, source.end).is_none();
            if is_there && sites.read(|sites| &sites.copy, named)?.iter().all(is_equal) && !sites.has_failed(named)? {
                return Ok(());
            }
            if sites.has_failed(named)? {
                let problems = sites.problems()?.join("; ");
                match named {
                    TABLE if problems.contains("tombstones may be missing") => sites.count("tombstones at risk"),
                    TRIMMED if problems.contains("ended its open transactions") => sites.count("markers at risk"),
                    FRAGILE if sites.source.wire.cluster.plan.tally.borrow().get(TAILS) > 0 => {
                        let copies = sites.read(|sites| &sites.copy, named)?;
                        copies.iter().try_for_each(|copy| copy.check_one_history(&source))?;
                        sites.count("divergences");
                    }
                    _ => return Err(format!("{named:?} has failed without a cause: {problems}")),
                }
                sites.run(sites::resync(named.0))?;
            }
            if sites.now() > until {
                let problems = sites.problems()?;
                return Err(sites.timed_out(&format!("the copy of {named:?} catches up or fails, with {problems:?}")));
            }
            sites.step_for(100)?;
        }
    }

    /// Runs a command that makes the topics writable. The faults end with it, or after some time.
    fn switch(&mut self, command: Value, amid_faults: &'static str) -> Result<Value, String> {
        let sites = &mut self.sites;
        self.ledger.is_read_only.set(false);
        let (pending, until) = (sites.begin(command), sites.now() + ENDING_MS);
        sites.step_until("the time passes", |sites| pending.has_ended() || sites.now() >= until)?;
        if pending.has_ended() && sites.link.has_faults.get() {
            sites.count(amid_faults);
            sites.step_for(500)?;
        }
        sites.set_faults(false);
        // A copy cannot pass a damaged batch of its source's leader.
        if !pending.has_ended() {
            sites.await_repairs()?;
        }
        let switch = sites.result(&pending)?;
        let is_written = |named: &Named| self.ledger.written.borrow().keys().any(|(of, _)| of == named);
        sites.step_until("all topics are writable", |sites| {
            sites.is_restored() && self.partitions.iter().all(is_written)
        })?;
        self.ledger.is_over.set(true);
        sites.source.world.runs_plain_clients = false;
        sites.step_until("the copy's clients end", |sites| !sites.copy.wire.has_clients())?;
        Ok(switch)
    }

    fn promote(&mut self) -> Result<(), String> {
        let committed = self.ledger.committed.get();
        let switch = self.switch(sites::promote(), "promotions amid faults")?;
        self.compare(&switch, |copy, source, named, until| {
            if source.end != until {
                return Err(format!(
                    "the source ends at {}, and the switch is at {until}",
                    source.end
                ));
            }
            copy.check_whole(source, until, named == TABLE)
        })?;
        let wire = Rc::clone(&self.sites.copy.wire);
        let read = async |wire: &_| clients::committed(wire, READERS, FOLLOWED).await;
        let found = self.sites.finish("an offset is read", &wire, read)?;
        if Some(found) < committed || found > switch_offset(&switch, FOLLOWED)? {
            return Err(format!(
                "the readers were at {committed:?}, and go on at {found} after {switch}"
            ));
        }
        self.reverse()
    }

    fn fail_over(&mut self) -> Result<(), String> {
        self.sites.set_cut(true);
        let switch = self.switch(sites::failover(), "failovers amid faults")?;
        if switch["notes"].to_string().contains("abort") {
            self.sites.count("failovers with aborts");
        }
        self.close_source()?;
        self.compare(&switch, |copy, source, named, until| {
            copy.check_part(source, until, named == TABLE)
        })
    }

    /// Checks each replica of the copy against the source, and against what clients know.
    fn compare(
        &mut self,
        switch: &Value,
        check: fn(&Contents, &Contents, Named, Offset) -> Result<(), String>,
    ) -> Result<(), String> {
        for named in self.partitions.clone() {
            let source = self.sites.read(|sites| &sites.source, named)?.remove(0);
            let until = switch_offset(switch, named)?;
            for copy in self.sites.read(|sites| &sites.copy, named)? {
                let checked = check(&copy, &source, named, until).and_then(|()| self.check_known(&copy, named, until));
                checked.map_err(|found| format!("the copy of {named:?}: {found}"))?;
                let tally = &mut self.sites.copy.wire.cluster.plan.tally.borrow_mut();
                tally.add("records compared", copy.records.range(..until).count());
            }
        }
        Ok(())
    }

    /// Checks that a copy has the records that either cluster has acknowledged, unless they were deleted.
    fn check_known(&self, copy: &Contents, named: Named, until: Offset) -> Result<(), String> {
        let plain = self.sites.source.world.clients.partitions[named.1 as usize].borrow();
        let deleted_below = match named {
            (PLAIN_NAME, _) => plain.deleted_below,
            TRIMMED => self.ledger.trimmed_to.get(),
            _ => Offset(0),
        };
        if copy.start > deleted_below {
            return Err(format!(
                "it starts at {}, and not at {deleted_below} or before",
                copy.start
            ));
        }
        let written = self.ledger.written.borrow();
        let own = written
            .iter()
            .filter(|((of, _), _)| *of == named)
            .map(|((_, offset), value)| (offset, value));
        let theirs = plain
            .values
            .range(deleted_below.min(until)..until)
            .filter(|_| named.0 == PLAIN_NAME);
        let value_at = |offset| copy.records.get(offset).and_then(|record| record.value);
        match theirs
            .chain(own)
            .find(|(offset, value)| value_at(*offset) != Some(**value as usize))
        {
            Some((offset, value)) => Err(format!("record {offset} was {value}, and is {:?}", value_at(offset))),
            None => Ok(()),
        }
    }

    /// The old source mirrors the promoted cluster, while its own producers still try to write.
    fn reverse(&mut self) -> Result<(), String> {
        let sites = &mut self.sites;
        sites.swap();
        sites.run(sites::reverse())?;
        for &named in &self.partitions {
            let source = sites.read(|sites| &sites.source, named)?.remove(0);
            let (what, until) = (
                format!("the old source has all of {named:?}"),
                sites.now() + RECOVERY_MS,
            );
            // The reversal may come later than the table keeps its tombstones.
            while named == TABLE && sites.now() < until && settled_end(&sites.copy.world, named) < Some(source.end) {
                if sites.problems()?.join("; ").contains("tombstones may be missing") {
                    sites.count("tombstones at risk");
                    sites.run(sites::resync(named.0))?;
                }
                sites.step_for(100)?;
            }
            sites.step_until(&what, |sites| settled_end(&sites.copy.world, named) >= Some(source.end))?;
            for copy in sites.read(|sites| &sites.copy, named)? {
                let checked = copy.check_whole(&source, copy.end, named == TABLE);
                checked.map_err(|found| format!("the old source's {named:?}: {found}"))?;
            }
        }
        sites.count("reversals");
        Ok(())
    }
}

/// The follower of the fragile partition is cut off for a while. Then its leader is, and the operator lets
/// any replica lead.
fn lose_tail(sites: &mut Sites) -> Result<(), String> {
    let cluster = Rc::clone(&sites.source.world.cluster);
    let Some(leader) = cluster.leader_of(FRAGILE_KEY) else {
        return Ok(());
    };
    sites.count(TAILS);
    let isolate = |node, ms| (0..NODES).for_each(|other| cluster.network.cut_for(node, other, ms));
    isolate(1 - leader, 2 * SESSION_MS);
    sites.step_for(2 * SESSION_MS)?;
    isolate(leader, 3 * SESSION_MS);
    for _ in 0..3 {
        sites.step_for(SESSION_MS)?;
        if let Some(member) = cluster.serving(2) {
            (sites.source.world.admin).elect_unclean(&member, Some(FRAGILE_KEY.topic));
        }
    }
    Ok(())
}
