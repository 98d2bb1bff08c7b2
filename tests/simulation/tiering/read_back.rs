//! Scripts in which a log is to be emptied or removed while it has the only copy of uploaded records.

use std::{collections::BTreeMap, path::Path, rc::Rc};

use bytes::Bytes;
use millrace_cluster::metadata::{ConfigResource, NodeId};
use millrace_engine::{Offset, host::Host};

use super::{
    clients::Clients,
    history::FRAGILE,
    objects::{self, Object},
    scenarios::{Outcome, Script, expect},
    settings,
};
use crate::{
    cluster::NODES,
    logs, node,
    plan::{DATA, Plan},
};

/// Long enough for a replica to be emptied if nothing prevents that, ms.
const KEPT_MS: i64 = 3_000;

fn values(batches: Bytes) -> BTreeMap<Offset, Option<Bytes>> {
    (logs::records(batches)
        .into_iter()
        .map(|(offset, record)| (offset, record.value)))
    .collect()
}

impl Script {
    /// A partition on the nodes 0 and 1 with two objects. The disks keep their records, and nothing reads them back.
    fn unreleased() -> Result<(Self, Rc<Object>), String> {
        let mut script = Self::with_plan(FRAGILE, Plan::new(1).tiered().scrubbed(0))?;
        let kept = [("local.retention.bytes", "-2"), ("local.retention.ms", "3600000")];
        script.stage.apply(0, settings("fragile", &kept))?;
        script.upload()?;
        script.upload()?;
        let last = objects::named(&script.cluster, FRAGILE).pop().expect("it is uploaded");
        assert!(last.offsets.start > Offset(0));
        Ok((script, last))
    }

    fn upload(&mut self) -> Outcome {
        self.write(5)?;
        self.wait_for_upload()
    }

    fn is_emptied(&self, node: usize) -> bool {
        self.cluster.local_start(node, FRAGILE) > Some(Offset(0))
    }

    /// Adds a replica, which skips the uploaded records and is the preferred leader.
    fn add_replica(&mut self, node: usize) -> Outcome {
        let member = self.cluster.serving(0).expect("it runs");
        self.stage.world.admin.prefer_leader(&member, FRAGILE, node);
        self.until("it is in sync", |s| s.is_in_sync(node) && s.stage.world.admin.is_idle())
    }

    fn is_in_sync(&self, node: usize) -> bool {
        let image = self.cluster.image();
        let isr = &image.partition(&FRAGILE.topic, 0).expect("it exists").isr;
        isr.contains(&NodeId(node as i32))
    }

    fn add_leader(&mut self, node: usize) -> Outcome {
        self.add_replica(node)?;
        (self.stage.world.admin).elect_preferred(&self.cluster.serving(0).expect("it runs"));
        self.until("it leads", |script| script.cluster.leader_of(FRAGILE) == Some(node))
    }

    /// A log fails when it is asked to drop committed records.
    fn fail_log(&self, node: usize) {
        let follower = self.cluster.replica(node, FRAGILE).expect("a replica");
        let partition = follower.context.engine.partition(&FRAGILE).expect("a replica");
        follower.context.host.clone().spawn(async move {
            assert!(follower.context.engine.truncate(&partition, Offset(0)).await.is_err());
        });
        // The leader notices the failure with its next append.
        self.stage
            .wire
            .spawn(Clients::new(&self.stage.wire, FRAGILE).keep_writing());
    }

    fn reassign(&self, nodes: &[i32]) {
        let member = self.cluster.serving(0).expect("it runs");
        self.stage.world.admin.reassign(&member, FRAGILE, nodes);
    }

    fn has_replicas(&self, nodes: &[i32]) -> bool {
        let image = self.cluster.image();
        let replicas = &image.partition(&FRAGILE.topic, 0).expect("it exists").replicas;
        replicas.iter().map(|node| &node.0).eq(nodes)
    }

    /// Checks that node 1 keeps its log while it cannot reach the store, and then sets aside the records of
    /// `object` if that `is_lost`.
    fn check_emptying(&mut self, object: &Object, is_lost: bool) -> Outcome {
        if is_lost {
            self.lose(object);
        }
        self.stage.step_for(KEPT_MS)?;
        assert_eq!(self.cluster.local_start(1, FRAGILE), Some(Offset(0)));
        self.cluster.bucket.heal();
        self.until("the log is emptied", |script| script.is_emptied(1))?;
        let (host, folder) = (self.stage.world.host(1), Path::new(DATA).join("set-aside"));
        let files = host.files().into_iter().filter(|path| path.starts_with(&folder));
        let set_aside = BTreeMap::from_iter(files.flat_map(|path| values(host.contents(&path).into())));
        let lost = is_lost.then(|| values(object.batches.clone()));
        let uploaded = set_aside
            .into_iter()
            .filter(|(offset, _)| !is_lost || *offset < object.offsets.end);
        assert_eq!(BTreeMap::from_iter(uploaded), lost.unwrap_or_default());
        Ok(())
    }
}

#[test]
fn an_unclean_leader_sets_aside_the_records_that_the_store_has_lost() {
    for is_lost in [false, true] {
        expect(|| {
            let (mut script, object) = Script::unreleased()?;
            script.stage.world.kill(1);
            script.upload()?;
            script.stage.world.kill(0);
            script.cluster.bucket.shut_out(1, 3_600_000);
            script.stage.world.start(1);
            script.elect_unclean(1)?;
            script.check_emptying(&object, is_lost)
        });
    }
}

#[test]
fn a_follower_sets_aside_the_records_that_its_leader_has_skipped_and_the_store_has_lost() {
    for is_lost in [false, true] {
        expect(|| {
            let (mut script, object) = Script::unreleased()?;
            script.stage.world.kill(1);
            script.upload()?;
            script.add_replica(2)?;
            script.stage.world.kill(0);
            script.cluster.bucket.shut_out(1, 3_600_000);
            script.stage.world.start(1);
            script.until("the new replica leads", |s| s.cluster.leader_of(FRAGILE) == Some(2))?;
            script.check_emptying(&object, is_lost)
        });
    }
}

#[test]
fn a_failed_follower_sets_aside_the_records_that_its_leader_has_skipped_and_the_store_has_lost() {
    for is_lost in [false, true] {
        expect(|| {
            let (mut script, object) = Script::unreleased()?;
            script.add_leader(2)?;
            script.cluster.bucket.shut_out(1, 3_600_000);
            script.fail_log(1);
            script.check_emptying(&object, is_lost)
        });
    }
}

#[test]
fn a_failed_follower_needs_no_store_while_its_leader_has_all_records() {
    expect(|| {
        let (mut script, _) = Script::unreleased()?;
        script.cluster.bucket.shut_out(1, 3_600_000);
        script.fail_log(1);
        script.until("the log is emptied", |script| script.is_emptied(1))
    });
}

#[test]
fn a_move_of_all_replicas_ends_only_after_a_lost_object_is_uploaded_again() {
    expect(|| {
        let (mut script, object) = Script::unreleased()?;
        script.lose(&object);
        script.reassign(&[2]);
        script.until("it has moved", |script| script.has_replicas(&[2]))?;
        let named = objects::named(&script.cluster, FRAGILE);
        assert!(named.iter().all(|object| script.cluster.bucket.is_sound(object)));
        assert!(named.iter().any(|other| other.batches == object.batches));
        assert!(script.is_emptied(2), "it has skipped the uploaded records");
        Ok(())
    });
}

#[test]
fn the_last_replicas_with_the_records_of_a_lost_object_are_not_removed() {
    for configs in [&[][..], &[("commit.quorum", "majority")]] {
        expect(|| {
            let (mut script, object) = Script::unreleased()?;
            script.add_leader(2)?;
            script.stage.apply(0, settings("fragile", configs))?;
            script.until("its slack fits", |script| {
                script.cluster.image().slack(&FRAGILE) == configs.len()
            })?;
            script.lose(&object);
            script.reassign(&[2]);
            script.stage.step_for(KEPT_MS)?;
            assert!(script.has_replicas(&[2, 0, 1]));
            // A smaller ISR must not end the reassignment either.
            script.stage.world.kill(1);
            script.write(5)?;
            script.stage.step_for(KEPT_MS)?;
            assert!(script.has_replicas(&[2, 0, 1]));
            let problem = script.cluster.tiering_problem(FRAGILE);
            assert!(problem.is_some_and(|problem| problem.contains(&object.name)));
            (script.cluster.bucket.contents.borrow_mut()).insert(object.name.clone(), object.bytes.clone());
            script.until("they are removed", |script| script.has_replicas(&[2]))
        });
    }
}

#[test]
fn a_replica_that_is_down_is_not_removed_with_the_last_copy_of_a_lost_object() {
    expect(|| {
        let (mut script, object) = Script::unreleased()?;
        script.add_leader(2)?;
        script.reassign(&[2, 1]);
        script.until("it has moved", |script| script.has_replicas(&[2, 1]))?;
        script.stage.world.kill(1);
        script.write(5)?;
        script.lose(&object);
        script.reassign(&[2, 0]);
        script.until("the new replica is in sync", |script| script.is_in_sync(0))?;
        script.stage.step_for(KEPT_MS)?;
        assert!(script.has_replicas(&[2, 0, 1]));
        // The operator's way out.
        script.stage.world.start(1);
        script.reassign(&[1, 2]);
        script.until("the move is undone", |s| s.has_replicas(&[1, 2]) && s.is_in_sync(1))?;
        (script.stage.world.admin).elect_preferred(&script.cluster.serving(0).expect("it runs"));
        script.until("it leads", |script| script.cluster.leader_of(FRAGILE) == Some(1))?;
        script.reassign(&[2, 0]);
        script.until("it has moved", |script| script.has_replicas(&[2, 0]))?;
        let named = objects::named(&script.cluster, FRAGILE);
        assert!(named.iter().all(|object| script.cluster.bucket.is_sound(object)));
        Ok(())
    });
}

#[test]
fn a_move_needs_no_store_while_a_replica_with_all_records_stays() {
    for nodes in [[2, 1], [0, 2]] {
        expect(|| {
            let (mut script, _) = Script::unreleased()?;
            (0..NODES).for_each(|node| script.cluster.bucket.shut_out(node, 3_600_000));
            script.reassign(&nodes);
            script.until("it has moved", |script| script.has_replicas(&nodes))
        });
    }
}

#[test]
fn a_move_does_not_wait_for_an_object_whose_records_no_replica_has() {
    expect(|| {
        let (mut script, object) = Script::unreleased()?;
        script.reassign(&[2]);
        script.until("it has moved", |script| script.has_replicas(&[2]))?;
        script.lose(&object);
        script.reassign(&[0]);
        script.until("it has moved back", |script| script.has_replicas(&[0]))
    });
}

#[test]
fn a_move_waits_again_if_the_replica_that_had_all_records_is_emptied() {
    expect(|| {
        let (mut script, _) = Script::unreleased()?;
        // Node 1 has all records, and stays. The move cannot end while node 2 is down.
        script.stage.world.kill(2);
        script.cluster.bucket.shut_out(0, 3_600_000);
        script.reassign(&[1, 2]);
        script.stage.step_for(KEPT_MS)?;
        script.fail_log(1);
        script.until("its log is emptied", |script| script.is_emptied(1))?;
        script.stage.world.start(2);
        script.until("both are in sync", |s| s.is_in_sync(1) && s.is_in_sync(2))?;
        script.stage.step_for(KEPT_MS)?;
        assert!(script.has_replicas(&[1, 2, 0]));
        script.cluster.bucket.heal();
        script.until("it has moved", |script| script.has_replicas(&[1, 2]))
    });
}

#[test]
fn a_move_waits_again_if_the_replica_that_had_all_records_leaves_the_isr() {
    let throttle = |rate| {
        vec![node::setting(
            ConfigResource::Broker(None),
            "leader.replication.throttled.rate",
            rate,
        )]
    };
    expect(|| {
        let (mut script, _) = Script::unreleased()?;
        // The new replica must copy these records, and so the move lasts while it is throttled.
        script.cluster.bucket.shut_out(0, 3_600_000);
        script.write(200)?;
        script.stage.apply(0, throttle("1"))?;
        script.reassign(&[1, 2]);
        script.stage.step_for(KEPT_MS)?;
        script.stage.world.kill(1);
        script.until("it has left the ISR", |script| !script.is_in_sync(1))?;
        assert!(!script.is_in_sync(2));
        script.stage.apply(0, throttle("100000000"))?;
        script.until("the new replica is in sync", |script| script.is_in_sync(2))?;
        script.stage.step_for(KEPT_MS)?;
        assert!(script.has_replicas(&[1, 2, 0]));
        script.cluster.bucket.heal();
        script.until("it has moved", |script| script.has_replicas(&[1, 2]))
    });
}
