//! Scripts of a mirror under one fault, and mistakes that the checks must find.

use std::rc::Rc;

use millrace_broker::shard::topics::OFFSETS_TOPIC;
use millrace_cluster::metadata::{MetadataRecord, NodeId, PartitionImage};
use millrace_engine::{Offset, disk::sim::Fault};
use millrace_net::kafka::messages::Body;
use serde_json::Value;
use uuid::Uuid;

use super::{
    FRAGILE, FRAGILE_KEY,
    clients::{self, FOLLOWED, Ledger, READERS},
    contents::settled_end,
    fragile,
    sites::{self, Named, Sites, key_in},
    switch_offset,
};
use crate::{
    cluster::NODES,
    node::{self, FREE_BYTES_MIN, TOPIC_NAME},
    plan::Plan,
    real_clients::sockets::Proxy,
    stage::Stage,
};

/// Records of each partition in [`mirrored`].
const COPIED: usize = 10;
/// Records that the source loses.
const LOST: usize = 5;

#[track_caller]
pub(super) fn pass(result: Result<(), String>) {
    result.unwrap_or_else(|found| panic!("{found}"));
}

#[track_caller]
fn assert_found(result: Result<(), String>, finding: &str) {
    let found = result.expect_err("the mistake is found");
    assert!(found.contains(finding), "{found}");
}

/// The source seems to be Kafka, which cannot be frozen.
pub(super) const FOREIGN: Proxy = Proxy {
    requests: None,
    responses: Some(|bytes| {
        while let Some(at) = memchr::memmem::find(bytes, b"millrace.version") {
            bytes[at] = b'_';
        }
    }),
};

/// Fetches of the fragile partition name no leader epoch, and skip the batches that the mirror wants to compare.
const FORGETFUL: Proxy = Proxy {
    requests: Some(|request| {
        let Body::Fetch(fetch) = request else { return };
        let fragile = fetch
            .topics
            .iter_mut()
            .filter(|topic| topic.topic_id == FRAGILE_KEY.topic);
        for partition in fragile.flat_map(|topic| &mut topic.partitions) {
            partition.last_fetched_epoch = -1;
            partition.fetch_offset = partition.fetch_offset.max((COPIED + LOST) as i64);
        }
    }),
    responses: None,
};

pub(super) fn offsets_topic() -> Vec<MetadataRecord> {
    node::topic(Uuid::from_u128(9), OFFSETS_TOPIC, 2, &[])
}

/// A mirror that has copied some records of [`FOLLOWED`] and [`FRAGILE`].
pub(super) fn mirrored(seed: u64) -> Result<Sites, String> {
    let source = Plan::new(seed).with(fragile()).with(offsets_topic());
    let copy = sites::standby(Plan::new(seed + 1_000), &source).with(offsets_topic());
    let mut sites = Sites::new(source, copy)?;
    sites.run(sites::create(&[TOPIC_NAME, FRAGILE.0]))?;
    for named in [FOLLOWED, FRAGILE] {
        sites.write(|sites| &sites.source, named, COPIED)?;
        sites.check_copied(named)?;
    }
    Ok(sites)
}

impl Sites {
    /// Writes until so many records are acknowledged. Returns the offset after the last.
    pub(super) fn write(&mut self, site: fn(&Self) -> &Stage, named: Named, count: usize) -> Result<Offset, String> {
        let wire = Rc::clone(&site(self).wire);
        let key = key_in(&wire.cluster, named).ok_or("the topic exists")?;
        self.finish("records are acknowledged", &wire, async move |wire| {
            let mut left = count;
            while left > 0 {
                left -= usize::from(matches!(clients::write(wire, key).await, Some(Ok(_))));
            }
            clients::high_watermark(wire, named).await
        })
    }

    /// Waits until the copy is as long as its source, and compares them.
    pub(super) fn check_copied(&mut self, named: Named) -> Result<(), String> {
        let source = self.read(|sites| &sites.source, named)?.remove(0);
        self.step_until("the copy catches up", |sites| {
            settled_end(&sites.copy.world, named) >= Some(source.end)
        })?;
        let copies = self.read(|sites| &sites.copy, named)?;
        (copies.iter()).try_for_each(|copy| copy.check_whole(&source, source.end, false))
    }

    /// Waits until the status has a problem with this text.
    pub(super) fn await_problem(&mut self, text: &str) -> Result<(), String> {
        for _ in 0..150 {
            if self.problems()?.iter().any(|problem| problem.contains(text)) {
                return Ok(());
            }
            self.step_for(100)?;
        }
        Err(format!("no problem has \"{text}\": {:?}", self.problems()?))
    }

    /// Checks that a promoted copy has all of its source, and takes writes.
    fn check_promoted(&mut self, switch: &Value) -> Result<(), String> {
        for named in [FOLLOWED, FRAGILE] {
            let source = self.read(|sites| &sites.source, named)?.remove(0);
            for copy in self.read(|sites| &sites.copy, named)? {
                copy.check_whole(&source, source.end, false)?;
            }
            assert_eq!(switch_offset(switch, named)?, source.end);
            assert!(self.write(|sites| &sites.copy, named, 1)? > source.end);
        }
        Ok(())
    }

    /// Runs `meanwhile` when only the fragile partition's leader has some records, and then makes the source
    /// lose those.
    pub(super) fn truncate_source(
        &mut self,
        meanwhile: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        let cluster = Rc::clone(&self.source.world.cluster);
        let leader = cluster.leader_of(FRAGILE_KEY).ok_or("it has a leader")?;
        self.source.world.kill(1 - leader);
        self.write(|sites| &sites.source, FRAGILE, LOST)?;
        meanwhile(self)?;
        self.source.world.kill(leader);
        self.source.world.start(1 - leader);
        self.step_until("only the follower is left", |_| {
            cluster.leader_of(FRAGILE_KEY).is_none() && cluster.serving(1 - leader).is_some()
        })?;
        let member = cluster.serving(2).ok_or("the third node runs")?;
        (self.source.world.admin).elect_unclean(&member, Some(FRAGILE_KEY.topic));
        self.step_until("the follower leads", |_| cluster.leader_of(FRAGILE_KEY).is_some())?;
        self.source.world.heal();
        self.step_until("all replicas are in sync", Self::is_restored)
    }

    pub(super) fn kill_leader(stage: &mut Stage, named: Named) {
        let cluster = &stage.world.cluster;
        if let Some(leader) = key_in(cluster, named).and_then(|key| cluster.leader_of(key)) {
            stage.world.kill(leader);
        }
    }
}

/// What the copy's cluster goes through while its source loses records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Meanwhile {
    Fetches,
    IsCutOff,
    /// It is cut off, and the partition gets another leader.
    Elects,
    /// It is cut off, and all its machines lose power.
    Restarts,
}

/// The source loses copied records, and gets so many others in their place. From then on the link has
/// this proxy.
fn diverge(meanwhile: Meanwhile, replacements: usize, proxy: Proxy) -> Result<(), String> {
    let mut sites = mirrored(replacements as u64 + 1)?;
    let mut before = Vec::new();
    sites.truncate_source(|sites| {
        let end = sites.write(|sites| &sites.source, FRAGILE, 0)?;
        sites.step_until("the tail is copied", |sites| {
            settled_end(&sites.copy.world, FRAGILE) == Some(end)
        })?;
        before = sites.read(|sites| &sites.copy, FRAGILE)?;
        sites.set_cut(meanwhile != Meanwhile::Fetches);
        Ok(())
    })?;
    sites.write(|sites| &sites.source, FRAGILE, replacements)?;
    match meanwhile {
        Meanwhile::Fetches | Meanwhile::IsCutOff => {}
        Meanwhile::Elects => Sites::kill_leader(&mut sites.copy, FRAGILE),
        Meanwhile::Restarts => (0..NODES).for_each(|node| sites.copy.world.cut_power(node)),
    }
    sites.step_for(500)?;
    sites.copy.world.heal();
    sites.link.proxy.set(proxy);
    sites.set_cut(false);
    let reported = sites.await_problem("has lost records");

    // Other partitions go on, and the failure outlasts an election.
    Sites::kill_leader(&mut sites.copy, FRAGILE);
    sites.write(|sites| &sites.source, FRAGILE, 2 * LOST)?;
    sites.write(|sites| &sites.source, FOLLOWED, 3)?;
    sites.copy.world.heal();
    sites.check_copied(FOLLOWED)?;
    let source = sites.read(|sites| &sites.source, FRAGILE)?.remove(0);
    for copy in sites.read(|sites| &sites.copy, FRAGILE)? {
        copy.check_one_history(&source)?;
        assert_eq!((copy.end, copy.difference(&before[0], copy.end)), (before[0].end, None));
    }
    reported?;
    assert!(sites.has_failed(FRAGILE)?);
    let refusal = sites
        .outcome(&sites.begin(sites::promote()))?
        .expect_err("a copy has failed");
    assert!(refusal.contains("resync"), "{refusal}");

    sites.run(sites::resync(FRAGILE.0))?;
    sites.step_until("the copy is whole", Sites::is_restored)?;
    sites.write(|sites| &sites.source, FRAGILE, 1)?;
    sites.check_copied(FRAGILE)?;
    assert!(!sites.has_failed(FRAGILE)?);
    Ok(())
}

#[test]
fn a_copy_of_records_that_the_source_has_lost_is_kept_until_a_resync() {
    use Meanwhile::{Elects, Fetches, IsCutOff, Restarts};
    let cases = [
        (Fetches, 0),
        (IsCutOff, LOST),
        (IsCutOff, 2 * LOST),
        (Elects, 0),
        (Elects, LOST),
        (Restarts, 2 * LOST),
    ];
    for (meanwhile, replacements) in cases {
        println!("{meanwhile:?}, {replacements} replacements");
        pass(diverge(meanwhile, replacements, Proxy::default()));
    }
}

#[test]
fn a_mirror_that_ignores_divergence_is_found() {
    assert_found(
        diverge(Meanwhile::IsCutOff, 2 * LOST, FORGETFUL),
        "two histories are mixed",
    );
}

#[test]
fn a_copy_goes_on_if_the_source_has_lost_only_records_that_it_lacks() {
    let script = |elects| {
        let mut sites = mirrored(1)?;
        sites.set_cut(true);
        sites.truncate_source(|_| Ok(()))?;
        sites.write(|sites| &sites.source, FRAGILE, 2)?;
        if elects {
            Sites::kill_leader(&mut sites.copy, FRAGILE);
            sites.step_for(500)?;
            sites.copy.world.heal();
        }
        sites.set_cut(false);
        sites.check_copied(FRAGILE)
    };
    pass(script(false).and_then(|()| script(true)));
}

/// Runs `command` for a copy that lags, while a producer writes. Leaders are killed so many ms into it.
fn switch_while_writing(command: Value, kills_after_ms: Option<i64>) -> Result<(), String> {
    let seed = kills_after_ms.unwrap_or(0) as u64;
    let mut sites = mirrored(seed)?;
    let (wire, ledger) = (Rc::clone(&sites.source.wire), Rc::new(Ledger::default()));
    let key = key_in(&wire.cluster, FOLLOWED).ok_or("the topic exists")?;
    wire.spawn(clients::fill(Rc::clone(&wire), key));
    wire.spawn(clients::follow(Rc::clone(&wire), Rc::clone(&ledger)));
    sites.step_until("the readers commit", |_| ledger.committed.get().is_some())?;
    sites.cut_for(200);
    sites.step_for(200)?;
    let (committed, pending) = (ledger.committed.get(), sites.begin(command));
    if let Some(ms) = kills_after_ms {
        sites.step_for(ms)?;
        for stage in [&mut sites.source, &mut sites.copy] {
            let cluster = &stage.world.cluster;
            let quorum = cluster
                .member(0)
                .and_then(|node| node.coordinator().controller.quorum.with(|q| q.leader()));
            match quorum.filter(|_| seed % 2 == 1) {
                Some(leader) => stage.world.kill(leader.0 as usize),
                None => Sites::kill_leader(stage, FOLLOWED),
            }
        }
        sites.step_for(700)?;
        sites.set_faults(false);
    }
    let switch = sites.result(&pending)?;
    sites.step_for(200)?;
    wire.is_closing.set(true);
    sites.check_promoted(&switch)?;
    let wire = Rc::clone(&sites.copy.wire);
    let read = async |wire: &_| clients::committed(wire, READERS, FOLLOWED).await;
    let found = sites.finish("an offset is read", &wire, read)?;
    assert!(committed <= Some(found), "{found} after {committed:?}");
    Ok(())
}

#[test]
fn a_promotion_loses_nothing_when_leaders_are_killed_on_both_sides() {
    for ms in (0..8).map(|step| step * 31) {
        println!("after {ms} ms");
        pass(switch_while_writing(sites::promote(), Some(ms)));
    }
}

#[test]
fn a_switch_that_does_not_wait_for_the_copy_is_found() {
    assert_found(switch_while_writing(sites::failover(), None), "it ends at");
}

#[test]
fn a_source_that_cannot_be_frozen_has_to_stand_still_and_is_watched_afterwards() {
    let script = || {
        let mut sites = mirrored(1)?;
        sites.link.proxy.set(FOREIGN);
        let pending = sites.begin(sites::promote());
        for _ in 0..15 {
            sites.write(|sites| &sites.source, FOLLOWED, 1)?;
            sites.step_for(100)?;
        }
        assert!(!pending.has_ended(), "{:?}", pending.outcome);
        let switch = sites.result(&pending)?;
        sites.check_promoted(&switch)?;
        assert_eq!(sites.problems()?, [""; 0]);
        sites.write(|sites| &sites.source, FOLLOWED, 1)?;
        sites.await_problem(TOPIC_NAME)
    };
    pass(script());
}

/// The readers get an offset beyond the copy's end. If `is_unclamped`, it is copied as it is.
fn commit_beyond_the_copy(is_unclamped: bool) -> Result<(), String> {
    let mut sites = mirrored(1)?;
    let (source, copy) = (Rc::clone(&sites.source.wire), Rc::clone(&sites.copy.wire));
    let groups = vec![(READERS.to_owned(), FOLLOWED)];
    copy.spawn(clients::watch_offsets(Rc::clone(&copy), Rc::default(), groups));
    let end = sites.write(|sites| &sites.source, FOLLOWED, 1)?;
    sites.finish(
        "an offset is committed",
        if is_unclamped { &copy } else { &source },
        async move |wire| {
            while clients::commit(wire, READERS, FOLLOWED, end + 5).await.is_none() {
                wire.sleep(10).await;
            }
        },
    )?;
    for (expected, more) in [(end, 10), (end + 5, 0)] {
        sites.finish("the offset is copied", &copy, async move |wire| {
            while clients::committed(wire, READERS, FOLLOWED).await != expected {}
        })?;
        sites.write(|sites| &sites.source, FOLLOWED, more)?;
    }
    Ok(())
}

#[test]
fn a_copied_offset_waits_at_the_end_of_the_copy_and_follows_it() {
    pass(commit_beyond_the_copy(false));
}

#[test]
fn an_offset_that_is_not_clamped_is_found() {
    assert_found(commit_beyond_the_copy(true), "beyond the end");
}

#[test]
fn a_copy_on_full_disks_says_so_and_is_promoted_only_when_it_has_caught_up() {
    let script = || {
        let mut sites = mirrored(1)?;
        for host in (0..NODES).map(|node| sites.copy.world.host(node)) {
            host.inject(Fault::Full(host.used() + FREE_BYTES_MIN / 2));
        }
        sites.step_for(5_000)?;
        let end = sites.write(|sites| &sites.source, FOLLOWED, 20)?;
        sites.await_problem("disk")?;
        let pending = sites.begin(sites::promote());
        sites.step_for(1_000)?;
        assert!(!pending.has_ended(), "{:?}", pending.outcome);
        assert!(settled_end(&sites.copy.world, FOLLOWED) < Some(end));
        (0..NODES).for_each(|node| sites.copy.world.host(node).inject(Fault::Full(u64::MAX)));
        let switch = sites.result(&pending)?;
        sites.check_promoted(&switch)
    };
    pass(script());
}

/// A failover waits for the only replica of a copy. The source gets more records once that is back.
fn hold_up_a_failover(is_called_off: bool) -> Result<(), String> {
    const ORDERS: &str = "orders";
    let (partitions, id) = ([0, 1, 2].map(|index| (ORDERS, index)), Uuid::from_u128(1_000));
    // A copy has at least as many replicas as its source.
    let mut orders = node::topic(id, ORDERS, 0, &[("min.insync.replicas", "1")]);
    orders.extend(partitions.map(|(_, partition)| MetadataRecord::Partition {
        topic: id.into_bytes(),
        partition,
        state: PartitionImage::new(vec![NodeId(0)]),
    }));
    let source = Plan::new(1).with(orders).with(offsets_topic());
    let copy = sites::standby(Plan::new(1_001), &source).with(offsets_topic());
    let copy = copy.set("default.replication.factor", 1).set("min.insync.replicas", 1);
    let mut sites = Sites::new(source, copy)?;
    sites.run(sites::create(&[ORDERS]))?;
    for named in partitions {
        sites.write(|sites| &sites.source, named, 10)?;
        sites.check_copied(named)?;
    }

    Sites::kill_leader(&mut sites.copy, partitions[0]);
    let pending = sites.begin(sites::failover());
    sites.step_for(5_000)?;
    assert!(!pending.has_ended(), "{:?}", pending.outcome);
    let reason = pending.progress.borrow().clone();
    assert!(
        reason.contains("orders-0") && reason.contains("mirror resume move"),
        "{reason}"
    );
    if is_called_off {
        sites.give_up(&pending)?;
        sites.run(sites::resume())?;
    }

    sites.copy.world.heal();
    for named in partitions {
        sites.write(|sites| &sites.source, named, 1)?;
    }
    let (switch, end) = match is_called_off {
        true => (sites.run(sites::promote())?, Offset(11)),
        false => (sites.result(&pending)?, Offset(10)),
    };
    for named in partitions {
        assert_eq!(switch_offset(&switch, named)?, end);
        let source = sites.read(|sites| &sites.source, named)?.remove(0);
        let copy = sites.read(|sites| &sites.copy, named)?.remove(0);
        assert_eq!((copy.end, copy.difference(&source, end)), (end, None));
    }
    Ok(())
}

#[test]
fn a_failover_that_a_copy_without_a_leader_holds_up_is_called_off() {
    pass(hold_up_a_failover(true));
}

#[test]
fn a_failover_that_is_not_called_off_ends_when_the_copy_has_a_leader() {
    pass(hold_up_a_failover(false));
}
