//! Scripts in which a log is to be emptied while it has the only copy of uploaded records.

use std::{collections::BTreeMap, path::Path, rc::Rc};

use bytes::Bytes;
use millrace_cluster::metadata::NodeId;
use millrace_engine::{Offset, host::Host};

use super::{
    history::FRAGILE,
    objects::{self, Object},
    scenarios::{Outcome, Script, expect},
    settings,
};
use crate::{
    logs,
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
        self.until("it is in sync", |script| {
            let image = script.cluster.image();
            let isr = &image.partition(&FRAGILE.topic, 0).expect("it exists").isr;
            isr.contains(&NodeId(node as i32)) && script.stage.world.admin.is_idle()
        })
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
        assert_eq!(set_aside, lost.unwrap_or_default());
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
fn a_failed_follower_is_kept_while_it_has_records_that_its_leader_and_the_store_lack() {
    expect(|| {
        let (mut script, object) = Script::unreleased()?;
        script.add_replica(2)?;
        (script.stage.world.admin).elect_preferred(&script.cluster.serving(0).expect("it runs"));
        script.until("the new replica leads", |s| s.cluster.leader_of(FRAGILE) == Some(2))?;
        script.lose(&object);
        // A log fails when it is asked to drop committed records.
        let follower = script.cluster.replica(1, FRAGILE).expect("a replica");
        let partition = follower.context.engine.partition(&FRAGILE).expect("a replica");
        follower.context.host.clone().spawn(async move {
            assert!(follower.context.engine.truncate(&partition, Offset(0)).await.is_err());
        });
        script.write(5)?;
        script.stage.step_for(KEPT_MS)?;
        assert_eq!(script.cluster.local_start(1, FRAGILE), Some(Offset(0)));
        (script.cluster.bucket.contents.borrow_mut()).insert(object.name.clone(), object.bytes.clone());
        script.until("the follower is copied again", |script| script.is_emptied(1))
    });
}
