//! Scripts of lost pages, of the slow pass over old objects, and of the topics that are backed up.

use std::rc::Rc;

use millrace_engine::{Offset, PartitionKey};

use super::{
    faults::Damage,
    history::KEPT,
    objects::{self, Object, TOPICS},
    scenarios::{Outcome, STATE, Script, expect},
    settings,
};
use crate::{cluster::NODES, node::TOPIC_NAME, plan::Plan, requests, wire::To};

/// Time of a pass, ms.
const PASS_MS: i64 = 1_000;
const DAMAGES: [Damage; 3] = [Damage::Lost, Damage::Altered, Damage::Shortened];

fn plan(pass_ms: i64) -> Plan {
    Plan::new(1).tiered().scrubbed(pass_ms)
}

impl Script {
    /// A partition with a page. The disks keep its records.
    fn paged(pass_ms: i64) -> Result<Self, String> {
        Self::paged_with(plan(pass_ms))
    }

    fn paged_with(plan: Plan) -> Result<Self, String> {
        let mut script = Self::with_plan(KEPT, plan)?;
        script.configure("local.retention.bytes", "-2")?;
        script.configure("local.retention.ms", "3600000")?;
        for _ in 0..12 {
            script.write(2)?;
            script.wait_for_upload()?;
        }
        assert!(script.catalog().parts[0].is_page());
        Ok(script)
    }

    fn release(&mut self) -> Outcome {
        self.configure("local.retention.ms", "300")?;
        self.check()
    }

    /// Empties the caches.
    fn restart(&mut self) -> Outcome {
        (0..NODES).for_each(|node| self.stage.world.kill(node));
        self.stage.heal()
    }

    /// The objects with batches, by their offsets.
    fn objects(&self) -> Vec<Rc<Object>> {
        let mut all = objects::named(&self.cluster, self.clients.key);
        all.retain(|object| object.has_batches());
        all.sort_by_key(|object| object.offsets.start);
        all
    }

    /// Removes an object, which no simulated operator puts back.
    pub(super) fn lose(&self, object: &Object) {
        assert!(self.cluster.bucket.contents.borrow_mut().remove(&object.name).is_some());
    }

    fn lose_page(&self) {
        self.lose(&objects::named(&self.cluster, KEPT)[0]);
    }

    fn is_whole(&self) -> bool {
        let named = || objects::named(&self.cluster, self.clients.key);
        self.stage.world.now % 20 == 0 && named().iter().all(|object| self.cluster.bucket.is_sound(object))
    }

    /// What the leader tells `topic describe` and the metrics.
    fn problem(&self) -> Option<String> {
        self.cluster.tiering_problem(self.clients.key)
    }

    fn until_problem(&mut self, text: &str) -> Outcome {
        self.until(text, |script| {
            script.problem().is_some_and(|problem| problem.contains(text))
        })
    }

    fn trim(&mut self, (key, topic): (PartitionKey, &'static str), to: Offset) -> Outcome {
        let (wire, leader) = (
            Rc::clone(&self.stage.wire),
            self.cluster.leader_of(key).expect("a leader"),
        );
        let delete = async move { requests::delete_records(&wire, To::Node(leader), (topic, 0), to).await };
        assert_eq!(self.stage.finish("records are deleted", delete)?, Some(to));
        Ok(())
    }
}

#[test]
fn a_page_that_a_reader_misses_is_rebuilt_without_the_pass() {
    expect(|| {
        let mut script = Script::paged(0)?;
        script.release()?;
        let names = |script: &Script| Vec::from_iter(script.objects().iter().map(|object| object.name.clone()));
        let before = names(&script);
        for how in DAMAGES {
            assert_eq!(script.stage.world.damage_page(KEPT, how), Some(()));
            script.restart()?;
            let leader = script.cluster.leader_of(KEPT).expect("a leader");
            script.read(leader..leader + 1)?;
            script.check()?;
        }
        assert_eq!((script.count("damaged pages replaced"), names(&script)), (3, before));
        Ok(())
    });
}

#[test]
fn the_pass_repairs_pages_and_objects_that_nobody_reads() {
    expect(|| {
        let mut script = Script::paged(PASS_MS)?;
        for (at, how) in [0, 5, 11].into_iter().zip(DAMAGES) {
            let object = Rc::clone(&script.objects()[at]);
            assert_eq!(script.stage.world.spoil(KEPT, object, how), Some(()));
            script.until("the object is uploaded again", Script::is_whole)?;
            assert_eq!(script.stage.world.damage_page(KEPT, how), Some(()));
            script.until("the page is replaced", Script::is_whole)?;
        }
        assert_eq!(script.catalog().released, Offset(0));
        assert_eq!((script.count("objects put back"), script.problem()), (0, None));
        script.release()
    });
}

#[test]
fn the_pass_is_even_and_goes_on_although_leaders_change_more_often_than_it_takes() {
    expect(|| {
        let mut script = Script::paged(12 * PASS_MS)?;
        let all = script.objects();
        all.iter().for_each(|object| object.was_read.set(false));
        let mut counts = Vec::new();
        for round in 0..13 {
            let member = script.cluster.serving(0).expect("it runs");
            script.stage.world.admin.prefer_leader(&member, KEPT, round % NODES);
            script.stage.step_for(PASS_MS)?;
            assert_eq!(script.cluster.leader_of(KEPT), Some(round % NODES));
            counts.push(all.iter().filter(|object| object.was_read.get()).count());
        }
        assert_eq!(counts[12], all.len(), "{counts:?}");
        assert!(
            counts.windows(2).all(|pair| pair[1] - pair[0] <= 3) && counts[0] <= 3,
            "{counts:?}"
        );
        Ok(())
    });
}

#[test]
fn an_old_object_without_another_copy_is_a_problem_until_it_is_back_or_trimmed() {
    expect(|| {
        let mut script = Script::paged(PASS_MS)?;
        script.release()?;
        let all = script.objects();
        script.lose(&all[3]);
        script.until_problem(&all[3].name)?;
        script.write(5)?;
        script.until("later records are released", |s| {
            s.catalog().released == s.clients.end()
        })?;
        assert!(
            script
                .problem()
                .is_some_and(|problem| problem.contains("have left the disks"))
        );
        (script.cluster.bucket.contents.borrow_mut()).insert(all[3].name.clone(), all[3].bytes.clone());
        script.until("the object is sound", |script| script.problem().is_none())?;
        script.lose(&all[4]);
        script.until_problem(&all[4].name)?;
        script.trim((KEPT, TOPIC_NAME), all[4].offsets.end)?;
        script.until("the object is given up", |script| script.problem().is_none())
    });
}

#[test]
fn a_page_that_is_lost_with_one_of_its_objects_is_rebuilt_from_the_log_or_after_a_trim() {
    expect(|| {
        let mut script = Script::paged(PASS_MS)?;
        let lose_both = |script: &mut Script| {
            let object = Rc::clone(&script.objects()[2]);
            (0..NODES).for_each(|node| script.stage.world.kill(node));
            script.lose(&object);
            script.lose_page();
            script.stage.heal().map(|()| object.offsets.clone())
        };
        lose_both(&mut script)?;
        script.until("both are replaced", Script::is_whole)?;
        script.release()?;
        let lost = lose_both(&mut script)?;
        script.until_problem(&format!("no object has the offsets {} to {}", lost.start, lost.end - 1))?;
        script.trim((KEPT, TOPIC_NAME), lost.end)?;
        script.until("the other objects are rescued", Script::is_whole)?;
        script.check()
    });
}

#[test]
fn a_rebuilt_page_names_no_upload_of_a_history_that_an_unclean_election_has_ended() {
    expect(|| {
        let mut script = Script::paged(PASS_MS)?;
        let batches = |script: &Script| Vec::from_iter(script.objects().iter().map(|object| object.batches.clone()));
        let (before, object) = (batches(&script), Rc::clone(&script.objects()[2]));
        (0..NODES).for_each(|node| script.stage.world.kill(node));
        script.lose(&object);
        script.lose_page();
        script.cluster.bucket.contents.borrow_mut().extend([object.rival()]);
        script.stage.heal()?;
        script.until("the page is rebuilt", Script::is_whole)?;
        assert!(batches(&script) == before, "the page names the rival");
        script.release()
    });
}

#[test]
fn a_rebuilt_page_names_a_copy_of_an_object_that_the_sweep_may_take_for_replaced() {
    expect(|| {
        let mut script = Script::paged(PASS_MS)?;
        // The object is replaced, and is back in the store when the page is lost.
        let first = Rc::clone(&script.objects()[2]);
        script.lose(&first);
        script.until("it is uploaded again", Script::is_whole)?;
        script.release()?;
        let second = Rc::clone(&script.objects()[2]);
        (0..NODES).for_each(|node| script.stage.world.kill(node));
        script.lose_page();
        (script.cluster.bucket.contents.borrow_mut()).insert(first.name.clone(), first.bytes.clone());
        script.stage.heal()?;
        script.until("the page is rebuilt", Script::is_whole)?;
        assert!(![&first.name, &second.name].contains(&&script.objects()[2].name));
        script.check()
    });
}

#[test]
fn the_sweep_spares_a_replaced_object_that_a_rebuilt_page_names_again() {
    for is_refused in [false, true] {
        expect(|| {
            let mut script = Script::paged_with(plan(PASS_MS).set("remote.storage.backup.interval.ms", 3_000))?;
            let first = Rc::clone(&script.objects()[2]);
            script.wait_for_backup()?;
            script.lose(&first);
            script.until("it is uploaded again", Script::is_whole)?;
            // The first sweep finds the replaced object, and a later one deletes it, unless the store refuses that.
            (script.cluster.bucket.locked).replace(is_refused.then(|| first.name.clone()));
            script.wait_for_backup()?;
            while is_refused && script.cluster.bucket.requests("delete", &first.name) == 0 {
                assert!(script.stage.world.now < 60_000, "no deletion is tried");
                script.stage.step()?;
            }
            script.stage.step_for(300)?;
            // The partition's leader and the quorum's have the page in their caches.
            let with_page = [script.cluster.leader_of(KEPT), Some(script.cluster.quorum_leader())];
            let next = (0..NODES).find(|node| !with_page.contains(&Some(*node)));
            let next = next.expect("a third node");
            let member = script.cluster.serving(next).expect("it runs");
            script.stage.world.admin.prefer_leader(&member, KEPT, next);
            script.until("it is preferred", |script| script.stage.world.admin.is_idle())?;
            script.lose(&script.objects()[2]);
            script.lose_page();
            (script.cluster.bucket.contents.borrow_mut()).insert(first.name.clone(), first.bytes.clone());
            script.stage.world.admin.elect_preferred(&member);
            script.until("the page is rebuilt", Script::is_whole)?;
            assert_eq!(script.objects()[2].name, first.name);
            script.cluster.bucket.locked.take();
            script.stage.step_for(10_000)?;
            assert!(script.cluster.bucket.is_sound(&first));
            Ok(())
        });
    }
}

#[test]
fn a_damaged_backup_is_replaced_once_by_a_complete_one() {
    expect(|| {
        let mut script = Script::with_state(plan(PASS_MS), &[("cleanup.policy", "compact")])?;
        for end in [5, 10, 15] {
            script.set(end - 5..end)?;
            script.check_keys(0..end)?;
        }
        script.lose(&script.objects()[1]);
        script.until("the backup is replaced", Script::is_whole)?;
        script.stage.step_for(2 * PASS_MS)?;
        assert_eq!((script.count("backups copied again"), script.problem()), (1, None));
        script.check_keys(0..15)
    });
}

#[test]
fn a_topic_can_stay_out_of_the_store() {
    expect(|| {
        let configs = [("cleanup.policy", "compact"), ("remote.storage.backup", "false")];
        let mut script = Script::with_state(plan(0), &configs)?;
        let folder = format!("{TOPICS}{}", STATE.topic);
        let choose = |script: &mut Script, value| script.stage.apply(0, settings("state", &[(configs[1].0, value)]));
        script.set(0..5)?;
        script.stage.step_for(2_000)?;
        assert!(
            !script
                .cluster
                .bucket
                .sent
                .borrow()
                .keys()
                .any(|name| name.starts_with(&folder))
        );
        choose(&mut script, "auto")?;
        script.check_keys(0..5)?;
        choose(&mut script, "false")?;
        script.until("the backup is deleted", |script| {
            script.cluster.bucket.names(&folder).is_empty()
        })
    });
}

#[test]
fn the_backup_of_a_log_that_is_not_compacted_follows_its_start_and_refills_it() {
    expect(|| {
        let mut script = Script::with_state(plan(0), &[("remote.storage.backup", "true")])?;
        script.set(0..5)?;
        script.check_keys(0..5)?;
        script.trim((STATE, "state"), Offset(5))?;
        script.stage.world.kill(1);
        script.set(5..20)?;
        script.check_keys(5..20)?;
        script.stage.world.kill(0);
        script.stage.world.start(1);
        script.elect_unclean(1)?;
        script.set(20..25)?;
        script.check_keys(5..25)
    });
}
