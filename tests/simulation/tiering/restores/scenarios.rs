//! Scripts of two clusters on one store, of the restore of deleted topics, and of what points and deletions cost.

use std::{collections::BTreeSet, rc::Rc};

use millrace_broker::tiering::restore::api::Choice;
use millrace_cluster::{
    controller::topics,
    metadata::{ConfigResource, Image, MetadataRecord, NodeId, PartitionImage, tier::TierPart},
};
use millrace_engine::Offset;

use super::{
    EVENTS, INPUTS, JOB, OUTPUT, Outcome, RETENTION, audit::Audit, history::check_restored, ledger::Contents, operator,
    places, site::Site, with_topics,
};
use crate::{
    cluster::NODES,
    node,
    plan::Plan,
    requests,
    tiering::{
        objects::{self, BACKUPS, TOPICS},
        scenarios::expect,
        settings,
    },
    wire::To,
};

/// Time between two backups, ms.
const BACKUP_MS: i64 = 300;
/// The longest pause of commits, ms.
const PAUSE_MS: i64 = 2_000;

pub(super) fn plan() -> Plan {
    with_topics(Plan::new(1), false)
        .set("remote.storage.upload.interval.ms", 60)
        .set("remote.storage.backup.interval.ms", BACKUP_MS)
        .set("remote.log.manager.task.interval.ms", 20)
}

impl Site {
    /// A cluster whose clients have run for so long, and which has then taken a point on request.
    fn busy(plan: Plan, ms: i64) -> Outcome<Self> {
        let mut site = Self::new(plan)?;
        site.clients.start_all();
        site.step_for(ms)?;
        site.back_up()?;
        Ok(site)
    }

    fn back_up(&mut self) -> Outcome {
        self.finish("a point is taken", async |clients| {
            operator::back_up(clients).await.map(drop)
        })?
    }

    /// Restores this cluster by default, and checks it. Returns the version of its point.
    fn restore(&mut self) -> Outcome<u64> {
        let report = self.finish("the restore ends", async |clients| {
            operator::restore(&clients.wire, Choice::default()).await
        })??;
        check_restored(self, &report)
    }

    fn take_over(&mut self, discards_later: bool) -> Outcome<Outcome> {
        self.finish("the take-over ends", async move |clients| {
            operator::take_over(&clients.wire, discards_later).await
        })
    }

    /// The objects and pages that the latest catalogs name.
    fn named(&self) -> Vec<Rc<objects::Object>> {
        let image = self.cluster.image();
        let keys = image.catalogs().iter().map(|(key, _)| *key);
        keys.flat_map(|key| objects::named(&self.cluster, key)).collect()
    }

    /// The objects below a prefix that no catalog names.
    fn unused(&self, prefix: &str) -> Vec<String> {
        let named = BTreeSet::from_iter(self.named().into_iter().map(|object| object.name.clone()));
        let mut names = self.cluster.bucket.names(prefix);
        names.retain(|name| !named.contains(name));
        names
    }

    fn until_all_is_used(&mut self, prefix: &str) -> Outcome {
        let swept = self.until("unused objects are deleted", |site| {
            site.now() % 100 == 0 && site.unused(prefix).is_empty()
        });
        swept.map_err(|found| format!("{:?} leak: {found}", self.unused(prefix)))
    }

    fn delete_topics(&mut self, suffix: &str) -> Outcome {
        let image = self.cluster.image();
        let found = places().filter_map(|(name, _)| Some(image.topic(&format!("{name}{suffix}"))?.id));
        self.stage.apply(
            0,
            BTreeSet::from_iter(found)
                .into_iter()
                .flat_map(topics::delete)
                .collect(),
        )
    }
}

#[test]
fn a_rehearsal_outlives_the_pages_of_the_original_and_deletes_only_unused_objects_after_a_take_over() {
    expect(|| {
        let mut old = Site::new(plan().set("remote.storage.sweep.interval.ms", 500))?;
        old.clients.start_all();
        old.until("the inputs have pages", |site| site.count("pages") >= INPUTS.len())?;
        old.back_up()?;
        let mut new = old.rehearsal()?;
        let version = new.restore()?;
        let (before, _) = new.check(version)?;
        let original = new.beside.as_ref().expect("it runs");
        let (bucket, mut pages) = (Rc::clone(&new.cluster.bucket), original.named());
        pages.retain(|object| !object.has_batches());
        assert!(!pages.is_empty());
        new.until("the original replaces its pages", |_| {
            pages.iter().all(|page| !bucket.is_sound(page))
        })?;
        new.restart(0)?;
        assert_eq!(new.check(version)?.0.logs[&EVENTS], before.logs[&EVENTS]);
        let refusal = new.take_over(true)?.expect_err("the original runs");
        assert!(refusal.contains("may still use the store"), "{refusal}");

        new.beside = None;
        new.restart(3 * BACKUP_MS + 5_000)?;
        let refusal = new.take_over(false)?.expect_err("the original has gone on");
        assert!(refusal.contains("went on after what was restored"), "{refusal}");
        let changes = ["write", "delete"].map(|operation| bucket.requests(operation, "simulated/"));
        assert_eq!(changes, [0, 0]);

        assert!(!new.unused(TOPICS).is_empty());
        new.audits = vec![Audit::new(&new.cluster)];
        new.take_over(true)??;
        new.until_all_is_used("simulated/")?;
        new.restart(0)?;
        let (after, _) = new.check(version)?;
        assert_eq!(
            (&after.logs[&OUTPUT], &after.offsets),
            (&before.logs[&OUTPUT], &before.offsets)
        );
        assert!(!bucket.names(TOPICS).is_empty());
        Ok(())
    });
}

#[test]
fn an_inherited_backup_that_ends_in_a_page_is_replaced_although_the_first_uploads_fail() {
    expect(|| {
        let backed_up = [("remote.storage.enable", "false"), ("remote.storage.backup", "true")];
        let mut old = Site::new(plan().with(settings(EVENTS.0, &backed_up)))?;
        let key = old.clients.key(EVENTS).expect("it exists");
        let ends_in_page = |image: &Image| {
            let last = image.catalogs().get(&key).and_then(|catalog| catalog.parts.last());
            last.is_some_and(TierPart::is_page)
        };
        old.stage.wire.spawn(Rc::clone(&old.clients).write_events());
        // A partition without transactions is restored as the newest backup has it.
        old.until("the newest backup ends in a page", |site| {
            !site.audits[0].points.is_empty() && ends_in_page(&site.audits[0].newest.1)
        })?;
        let mut new = old.lose()?;
        new.cluster.bucket.refuses_batches.set(true);
        new.restore()?;
        new.step_for(1_000)?;
        assert!(ends_in_page(&new.cluster.image()));
        new.cluster.bucket.refuses_batches.set(false);
        new.until("the backup is replaced", |site| {
            (objects::named(&site.cluster, key).iter()).all(|object| !object.name.starts_with(TOPICS))
        })?;
        new.back_up()
    });
}

#[test]
fn deleted_topics_come_back_outlive_their_points_and_leave_nothing_when_they_are_deleted_again() {
    const SUFFIX: &str = "-again";
    expect(|| {
        let mut site = Site::busy(plan().set(RETENTION, 60_000), 1_800)?;
        let newest = |site: &Site| {
            Some(
                *site.audits[0]
                    .points
                    .iter()
                    .next_back()
                    .filter(|(_, p)| p.has_open_transaction)?
                    .0,
            )
        };
        site.until("a point has an open transaction", |site| newest(site).is_some())?;
        let (point, old) = (newest(&site).expect("it has one"), site.cluster.image());
        site.close()?;
        site.delete_topics("")?;
        site.step_for(3 * BACKUP_MS)?;
        let offsets = site.finish("the topics are restored", async move |clients| {
            let mut offsets = Vec::new();
            for name in BTreeSet::from_iter(places().map(|(name, _)| name)) {
                let names = (name, &*format!("{name}{SUFFIX}"));
                let found = operator::restore_topic(&clients.wire, names, Some(point.time_ms)).await?;
                assert_eq!(found.origin.point.id, point);
                let of_job = found.groups.iter().filter(|at| at.group == JOB);
                offsets.extend(of_job.map(|at| ((name, at.partition), Offset(at.offset))));
            }
            Outcome::Ok(offsets)
        })??;
        let check = |site: &mut Site| {
            let logs = site.finish("the topics are read", async |clients| clients.read_logs(SUFFIX).await)?;
            let offsets = offsets.iter().copied().collect();
            let contents = Contents { logs, offsets };
            site.clients.ledger.borrow_mut().check(&contents, point.version)
        };
        let transactions = check(&mut site)?;
        assert!(transactions > 50, "{transactions}");

        let shorter = node::setting(ConfigResource::Broker(None), RETENTION, 500);
        site.stage.apply(0, vec![shorter])?;
        site.until("the points with the old topics expire", |site| {
            (site.audits[0].points.values()).all(|point| point.image.topic(EVENTS.0).is_none())
        })?;
        let folder = format!("{TOPICS}{}/", old.topic(OUTPUT.0).expect("it existed").id);
        site.until_all_is_used(&folder)?;
        site.step_for(2_500)?;
        site.restart(0)?;
        assert_eq!(check(&mut site)?, transactions);
        let folder = format!("{TOPICS}{}/", old.topic(EVENTS.0).expect("it existed").id);
        assert!(!site.cluster.bucket.names(&folder).is_empty(), "its objects are lent");

        site.delete_topics(SUFFIX)?;
        assert!(site.named().is_empty());
        site.until_all_is_used(TOPICS)
    });
}

#[test]
fn refused_deletions_delay_neither_other_deletions_nor_backups() {
    expect(|| {
        // No slow pass finds what is forgotten.
        let mut site = Site::new(plan().set("remote.storage.sweep.interval.ms", 3_600_000))?;
        let (bucket, key) = (
            Rc::clone(&site.cluster.bucket),
            site.clients.key(EVENTS).expect("it exists"),
        );
        site.stage.wire.spawn(Rc::clone(&site.clients).write_events());
        site.step_for(1_000)?;
        // Deletes all uploaded records. Returns their objects that are left after 8 intervals, and the backups by then.
        let round = |site: &mut Site| {
            let mut named = objects::named(&site.cluster, key);
            named.retain(|object| object.has_batches());
            let end = named
                .iter()
                .map(|object| object.offsets.end)
                .max()
                .expect("there are objects");
            let deleted = site.finish("records are deleted", async move |clients| {
                while requests::delete_records(&clients.wire, To::Leader(key), EVENTS, end)
                    .await
                    .is_none()
                {}
            });
            let before = deleted.map(|()| bucket.requests("write", BACKUPS))?;
            site.step_for(8 * BACKUP_MS)?;
            named.retain(|object| bucket.is_sound(object));
            let left = Vec::from_iter(named.iter().map(|object| object.name.clone()));
            Outcome::Ok((left, bucket.requests("write", BACKUPS) - before))
        };
        let (left, usual) = round(&mut site)?;
        assert!(left.is_empty() && (6..=8).contains(&usual), "{left:?} {usual}");

        let first = objects::named(&site.cluster, key)
            .into_iter()
            .find(|object| object.has_batches());
        let locked = first.expect("there are objects").name.clone();
        bucket.locked.replace(Some(locked.clone()));
        for expected in [vec![locked.clone()], Vec::new()] {
            let (left, backups) = round(&mut site)?;
            assert!(left == expected && backups.abs_diff(usual) <= 1, "{left:?} {backups}");
        }
        assert!(bucket.requests("delete", &locked) > 1);

        bucket.locked.replace(Some(String::new()));
        let (left, backups) = round(&mut site)?;
        assert!(!left.is_empty() && backups.abs_diff(usual) <= 1, "{left:?} {backups}");
        bucket.locked.take();
        site.close()?;
        site.until_all_is_used(TOPICS)?;
        let folders = [BACKUPS, "simulated/points/"];
        site.until("old backups and points are deleted", |_| {
            folders.iter().all(|folder| bucket.names(folder).len() <= 4)
        })
    });
}

#[test]
fn a_partition_is_listed_at_most_once_for_twenty_uploaded_objects() {
    expect(|| {
        // The defaults of five minutes, one minute and one day, 2,000 times as fast.
        let plan = (plan().with(settings(EVENTS.0, &[("retention.ms", "2000")])))
            .set("remote.storage.upload.interval.ms", 150)
            .set("remote.storage.backup.interval.ms", 30)
            .set("remote.storage.sweep.interval.ms", 43_200)
            .set("remote.log.manager.task.interval.ms", 5)
            .set("log.retention.check.interval.ms", 150);
        let mut site = Site::new(plan)?;
        let (bucket, key) = (
            Rc::clone(&site.cluster.bucket),
            site.clients.key(EVENTS).expect("it exists"),
        );
        bucket.latency_ms.set(1);
        site.cluster.set_deletable(key, Offset::MAX);
        site.stage.wire.spawn(Rc::clone(&site.clients).write_events());
        site.until("objects come and go", |site| site.count("objects") >= 40)?;
        let (listings, deleted) = (
            bucket.requests("list", &format!("{TOPICS}{}", key.topic)),
            site.count("objects deleted"),
        );
        println!(
            "40 objects in {} ms: {listings} listings, {deleted} deletions",
            site.now()
        );
        assert!(
            listings <= 2 && deleted >= 20,
            "{listings} listings, {deleted} deletions"
        );
        Ok(())
    });
}

/// A cluster in which one node has all records. Also returns the steward, that node, and one that may fall silent.
fn with_one_busy_node() -> Outcome<(Site, [usize; NODES])> {
    // The silent node stays registered, so the steward waits for it.
    let mut plan = (plan().set("broker.session.timeout.ms", 20_000))
        .set("broker.failover.timeout.ms", 20_000)
        .set("transaction.state.log.min.isr", 1);
    let mut founding = plan.founding.split_off(1);
    let mut site = Site::new(plan)?;
    let cluster = Rc::clone(&site.cluster);
    let steward = cluster.quorum_leader();
    let (busy, silent) = ((steward + 1) % NODES, (steward + 2) % NODES);
    // No append waits for the silent node.
    for record in &mut founding {
        if let MetadataRecord::Partition { state, .. } = record {
            *state = PartitionImage::new(vec![NodeId(busy as i32)]);
        }
    }
    founding.push(node::setting(ConfigResource::Broker(None), "min.insync.replicas", 1));
    site.stage.apply(steward, founding)?;
    site.clients.start_all();
    site.until("points are taken", |site| {
        site.count("points with open transactions") > 0
    })?;
    Ok((site, [steward, busy, silent]))
}

#[test]
fn a_silent_node_stalls_commits_for_one_pause_at_most() {
    expect(|| {
        let (mut site, [.., silent]) = with_one_busy_node()?;
        let began_ms = site.stage.wire.now();
        site.stage.world.pause(silent, 6_000);
        site.step_for(6_000)?;
        let ledger = site.clients.ledger.borrow();
        let written = ledger.records.iter().filter(|written| written.place != EVENTS);
        let commits = written.filter_map(|written| ledger.transactions[written.transaction].committed_ms);
        let times = commits
            .filter(|ms| *ms > began_ms)
            .chain([began_ms, site.stage.wire.now()]);
        let times = Vec::from_iter(BTreeSet::from_iter(times));
        let stalls = Vec::from_iter(times.windows(2).map(|pair| pair[1] - pair[0]).filter(|ms| *ms > 500));
        assert!(matches!(stalls[..], [ms] if ms < PAUSE_MS + 300), "{stalls:?}");
        Ok(())
    });
}

#[test]
fn a_point_has_the_commits_that_a_failed_cut_has_paused() {
    expect(|| {
        for outage_ms in [40, 80, 160, 320, 640] {
            let (mut site, [steward, busy, silent]) = with_one_busy_node()?;
            site.stage.world.pause(silent, 900);
            site.step_for(600)?;
            let taken = site.spawn(async |clients| operator::back_up(clients).await);
            site.step_for(299)?;
            // The end of the pause does not reach the busy node.
            site.cluster.network.cut_for(steward, busy, outage_ms);
            site.until("a point is taken", |_| taken.borrow().is_some())?;
            taken.take().expect("it has ended")?;
            site.lose()?.restore()?;
        }
        Ok(())
    });
}

#[test]
fn a_point_of_nodes_with_sixteen_shards_is_restored() {
    expect(|| {
        let plan = Plan { shards: 16, ..plan() };
        let mut new = Site::busy(plan, 600)?.lose()?;
        new.restore()?;
        assert!(new.count("copies restored") > 0 && new.count("transactions restored") > 10);
        Ok(())
    });
}

#[test]
fn the_deletion_of_an_object_that_only_a_point_needs_is_found() {
    expect(|| {
        let mut site = Site::busy(plan().set(RETENTION, 60_000), 300)?;
        let name = site.named().first().expect("there are objects").name.clone();
        site.back_up()?;
        site.close()?;
        site.delete_topics("")?;
        site.step_for(3 * BACKUP_MS)?;
        site.cluster.bucket.remove(name);
        let found = site.step().expect_err("a point needs it");
        assert!(found.contains("which needs it"), "{found}");
        Ok(())
    });
}
