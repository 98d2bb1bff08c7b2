//! Scripts of single faults of tiered storage.

use std::{collections::BTreeMap, rc::Rc, time::Duration};

use bytes::Bytes;
use millrace_cluster::metadata::{MetadataRecord, NodeId, PartitionImage, rows, tier::Catalog};
use millrace_engine::{Offset, PartitionKey, host::Host, kafka_batch};

use super::{
    clients::{self, Clients},
    faults::{Damage, STEPS},
    history::{FRAGILE, KEPT, first_partition, fragile, last_values, tiered_topic},
    objects::{self, TOPICS},
    settings,
};
use crate::{
    admin,
    cluster::{Cluster, NODES},
    logs,
    node::{self, TOPIC_NAME},
    plan::Plan,
    requests,
    stage::Stage,
    tally::Tally,
    wire::To,
    world::World,
};

pub(super) type Outcome = Result<(), String>;

/// Long enough for a healthy store to settle, ms.
pub(super) const SETTLE_MS: i64 = 4_000;

/// A cluster that has started, and the clients of one partition.
pub(super) struct Script {
    pub(super) stage: Stage,
    pub(super) cluster: Rc<Cluster>,
    pub(super) clients: Rc<Clients>,
    /// The next sequence number of the producer of [`Script::write`].
    sequence: i32,
}

impl Script {
    pub(super) fn new(key: PartitionKey) -> Result<Self, String> {
        Self::with_plan(key, Plan::new(1).tiered())
    }

    pub(super) fn with_plan(key: PartitionKey, plan: Plan) -> Result<Self, String> {
        let mut stage = Stage::new(plan.with(fragile()));
        stage.heal()?;
        Ok(Self {
            cluster: Rc::clone(&stage.wire.cluster),
            clients: Clients::new(&stage.wire, key),
            stage,
            sequence: 0,
        })
    }

    pub(super) fn catalog(&self) -> Catalog {
        let image = self.cluster.image();
        (image.catalogs().get(&self.clients.key)).map_or_else(Catalog::default, |catalog| (**catalog).clone())
    }

    pub(super) fn count(&self, event: &str) -> usize {
        self.cluster.plan.tally.borrow().get(event)
    }

    /// Appends so many batches.
    pub(super) fn write(&mut self, batches: usize) -> Outcome {
        let (clients, mut sequence) = (Rc::clone(&self.clients), self.sequence);
        self.sequence = self.stage.finish("records are acknowledged", async move {
            for _ in 0..batches {
                clients.append(1, &mut sequence).await;
            }
            sequence
        })?;
        Ok(())
    }

    pub(super) fn until(&mut self, what: &str, is_reached: impl Fn(&Self) -> bool) -> Outcome {
        for _ in 0..SETTLE_MS {
            if is_reached(self) {
                return Ok(());
            }
            self.stage.step()?;
        }
        let (catalog, state) = (self.catalog(), self.stage.world.state());
        Err(format!("it does not come about that {what}:\n{catalog}{state}"))
    }

    pub(super) fn wait_for_upload(&mut self) -> Outcome {
        self.until("all is uploaded", |script| script.catalog().end == script.clients.end())
    }

    pub(super) fn configure(&mut self, name: &str, value: &str) -> Outcome {
        self.stage.apply(0, settings(TOPIC_NAME, &[(name, value)]))
    }

    /// Reads all acknowledged records from these nodes.
    pub(super) fn read(&mut self, nodes: std::ops::Range<usize>) -> Outcome {
        let clients = Rc::clone(&self.clients);
        self.stage.finish("all records are read", async move {
            for node in nodes {
                clients.scan(node, clients.end()).await;
            }
        })
    }

    /// Ends the faults, waits until only the store has the records, and reads them from every replica.
    pub(super) fn check(&mut self) -> Outcome {
        self.stage.heal()?;
        self.stage.world.settle_store(2 * SETTLE_MS)?;
        let remote_reads = self.count("remote reads");
        self.read(0..if self.clients.key == FRAGILE { 2 } else { NODES })?;
        assert!(self.count("remote reads") > remote_reads);
        Ok(())
    }
}

pub(super) fn expect(outcome: impl FnOnce() -> Outcome) {
    outcome().unwrap_or_else(|found| panic!("{found}"));
}

fn crash_at_each_step() -> Result<Tally, String> {
    let mut script = Script::new(KEPT)?;
    for step in STEPS {
        script.write(5)?;
        script.wait_for_upload()?;
        script.stage.world.lay_ambush(step);
        script.write(5)?;
        script.until(step.1, |script| script.count(step.1) == 1)?;
        script.write(5)?;
        script.stage.heal()?;
    }
    script.check()?;
    let operations = (0..NODES).map(|node| script.stage.world.host(node).operations() as usize);
    let mut tally = script.cluster.plan.tally.take();
    tally.add("disk operations", operations.sum());
    tally.add("ms", script.stage.world.now as usize);
    Ok(tally)
}

#[test]
fn a_leader_that_dies_at_any_step_of_an_upload_loses_and_leaks_nothing() {
    let tally = crash_at_each_step().unwrap_or_else(|found| panic!("{found}"));
    assert!(tally.get("orphans deleted") > 0, "{tally:?}");
    assert_eq!(crash_at_each_step(), Ok(tally), "a seed gives one history");
}

#[test]
fn the_objects_of_failed_uploads_in_a_row_are_deleted_without_the_slow_pass() {
    expect(|| {
        let plan = Plan::new(1).tiered().set("remote.storage.sweep.interval.ms", 3_600_000);
        let mut script = Script::with_plan(KEPT, plan.set("remote.storage.backup.interval.ms", 500))?;
        script.write(5)?;
        script.check()?;
        let (bucket, first) = (
            Rc::clone(&script.cluster.bucket),
            objects::named(&script.cluster, KEPT).remove(0),
        );
        let (folder, _) = first.name.rsplit_once('/').expect("a folder");
        let before = bucket.names(folder);
        // A listing waits for several backups, and further failures are noted meanwhile.
        for failures in 2..=5 {
            for _ in 0..failures {
                script.wait_for_backup()?;
                script.stage.step_for(50)?;
                let mut catalog = script.catalog();
                let stray = format!("{folder}/{:012}-{:016x}", catalog.generation, 1);
                bucket.contents.borrow_mut().insert(stray, first.bytes.clone());
                catalog.generation += 1;
                script.stage.apply(0, vec![catalog.record(&KEPT)])?;
            }
            script.until("their objects are deleted", |_| bucket.names(folder) == before)?;
        }
        Ok(())
    });
}

#[test]
fn records_stay_on_the_disks_while_the_store_is_down() {
    expect(|| {
        let mut script = Script::new(KEPT)?;
        script.write(20)?;
        script.check()?;
        let uploaded = script.clients.end();
        (0..NODES).for_each(|node| script.cluster.bucket.shut_out(node, 3_600_000));
        script.write(60)?;
        // The restarts empty the caches.
        (0..NODES).for_each(|node| script.stage.world.kill(node));
        (0..NODES).for_each(|node| script.stage.world.start(node));
        script.stage.step_for(3_000)?;
        assert_eq!(script.catalog().end, uploaded);
        let clients = Rc::clone(&script.clients);
        script.stage.finish("both tiers are read", async move {
            for node in 0..NODES {
                assert!(clients.read(node, Offset(0)).await <= Some(Offset(0)));
                assert!(clients.read(node, uploaded).await > Some(uploaded));
            }
        })?;
        script.check()
    });
}

/// Time between two backups in the scripts of copied data folders, ms.
const BACKUP_MS: i64 = 3_000;

impl Script {
    /// The cluster has just written its first backup.
    fn with_rare_backups() -> Result<Self, String> {
        let plan = Plan::new(1)
            .tiered()
            .set("remote.storage.backup.interval.ms", BACKUP_MS);
        let mut script = Self::with_plan(KEPT, plan)?;
        script.wait_for_backup()?;
        Ok(script)
    }

    fn newest_backup(&self) -> Option<String> {
        self.cluster.bucket.names("simulated/metadata/").pop()
    }

    pub(super) fn wait_for_backup(&mut self) -> Outcome {
        let before = self.newest_backup();
        self.until("a backup is written", |script| script.newest_backup() != before)
    }

    fn assert_no_backup_for(&mut self, ms: i64) -> Outcome {
        let before = self.newest_backup();
        self.stage.step_for(ms)?;
        assert_eq!(self.newest_backup(), before);
        Ok(())
    }
}

#[test]
fn records_stay_on_the_disks_until_a_backup_names_their_objects() {
    expect(|| {
        let mut script = Script::with_rare_backups()?;
        script.write(5)?;
        script.wait_for_upload()?;
        script.assert_no_backup_for(BACKUP_MS / 2)?;
        assert_eq!(script.catalog().released, Offset(0));
        script.wait_for_backup()?;
        script.until("records are released", |script| script.catalog().released > Offset(0))
    });
}

#[test]
fn a_cluster_that_may_be_a_copy_leaves_the_original_time_for_its_next_backup() {
    expect(|| {
        let mut script = Script::with_rare_backups()?;
        (0..NODES).for_each(|node| script.stage.world.kill(node));
        script.stage.world.heal();
        script.assert_no_backup_for(2 * BACKUP_MS)?;
        script.wait_for_backup()
    });
}

#[test]
fn a_cluster_stops_at_a_backup_that_another_has_written_beside_its_own() {
    expect(|| {
        let mut script = Script::with_rare_backups()?;
        script.wait_for_backup()?;
        script.wait_for_backup()?;
        let own = script.newest_backup().expect("it was written");
        let (version, time_ms) = own.split_once('-').expect("a stamp");
        let rival = format!("{version}-{:013}", time_ms.parse::<u64>().expect("a time") - 1);
        (script.cluster.bucket.contents.borrow_mut()).insert(rival.clone(), Bytes::from_static(b"rival"));
        script.assert_no_backup_for(2 * BACKUP_MS)?;
        script.cluster.bucket.remove(rival);
        script.wait_for_backup()
    });
}

#[test]
fn an_unclean_leader_goes_on_after_the_uploaded_records_and_stores_no_retry_twice() {
    expect(|| {
        let mut script = Script::new(FRAGILE)?;
        script.write(5)?;
        script.stage.world.kill(1);
        let clients = Rc::clone(&script.clients);
        let (batch, offset) =
            (script.stage).finish("a batch is stored", async move { clients.append(2, &mut 0).await })?;
        script.write(20)?;
        script.wait_for_upload()?;
        script.stage.world.kill(0);
        script.stage.world.start(1);
        script.until("no replica may lead", |script| {
            let cluster = &script.cluster;
            cluster.leader_of(FRAGILE).is_none() && cluster.image().is_active(NodeId(1)) && cluster.serving(1).is_some()
        })?;
        let (end, _) = script.stage.world.log_ends(1, FRAGILE).expect("a replica");
        assert!(end < script.catalog().end);
        let member = script.cluster.serving(1).expect("it runs");
        script.stage.world.admin.elect_unclean(&member, None);
        script.read(1..2)?;
        let clients = Rc::clone(&script.clients);
        (script.stage).finish(
            "a batch is retried",
            async move { clients.deliver(&batch, offset).await },
        )?;
        script.write(1)?;
        script.check()
    });
}

/// A compacted partition on the nodes 0 and 1, which needs only one of them.
pub(super) const STATE: PartitionKey = first_partition(23);

impl Script {
    fn compacted() -> Result<Self, String> {
        Self::with_state(Plan::new(1).tiered(), &[("cleanup.policy", "compact")])
    }

    pub(super) fn with_state(plan: Plan, configs: &[(&str, &str)]) -> Result<Self, String> {
        let mut script = Self::with_plan(STATE, plan)?;
        let configs = [configs, &[("min.insync.replicas", "1")]].concat();
        let mut records = node::topic(STATE.topic, "state", 0, &configs);
        records.push(MetadataRecord::Partition {
            topic: STATE.topic.into_bytes(),
            partition: 0,
            state: PartitionImage::new(vec![NodeId(0), NodeId(1)]),
        });
        script.stage.apply(0, records)?;
        script.stage.heal()?;
        Ok(script)
    }

    /// Writes each of these keys, with its number as the value.
    pub(super) fn set(&mut self, keys: std::ops::Range<u64>) -> Outcome {
        self.set_within(keys, usize::MAX)
    }

    fn set_within(&mut self, keys: std::ops::Range<u64>, value_bytes_max: usize) -> Outcome {
        let wire = Rc::clone(&self.stage.wire);
        self.stage.finish("keys are written", async move {
            for key in keys {
                let mut record = clients::record(&wire, key);
                record.key = Some(Bytes::copy_from_slice(&key.to_le_bytes()));
                record
                    .value
                    .iter_mut()
                    .for_each(|value| value.truncate(value_bytes_max));
                let batch = kafka_batch::build(&[record], (-1, -1, -1));
                while !matches!(clients::send(&wire, STATE, &batch).await, Some(Ok(_))) {
                    wire.sleep(15).await;
                }
            }
        })
    }

    /// Whether clients and operators are told of a leader.
    fn is_online(&self) -> bool {
        let image = self.cluster.image();
        let (topic, partition) = image.find(&STATE.topic, 0).expect("it exists");
        image.serving_leader((topic, 0, partition)).is_some()
    }

    pub(super) fn backed_up(&self) -> BTreeMap<u64, u64> {
        last_values(objects::uploaded(&self.cluster, STATE, Offset(0)..Offset::MAX))
    }

    /// Waits until the backup has exactly these keys, and checks that the log has them too.
    pub(super) fn check_keys(&mut self, keys: impl IntoIterator<Item = u64>) -> Outcome {
        let expected = BTreeMap::from_iter(keys.into_iter().map(|key| (key, key)));
        let wire = Rc::clone(&self.stage.wire);
        let log = (self.stage).finish("the log is read", async move { logs::read(&wire, STATE).await })?;
        assert_eq!(last_values(log.records), expected);
        self.until("all keys are backed up", |script| {
            script.stage.world.now % 50 == 0 && script.backed_up() == expected
        })
    }

    /// Elects a node that is not in sync, once it is the only replica that runs.
    pub(super) fn elect_unclean(&mut self, node: usize) -> Outcome {
        let key = self.clients.key;
        self.until("no replica may lead", |script| {
            let (cluster, id) = (&script.cluster, NodeId(node as i32));
            cluster.leader_of(key).is_none() && cluster.image().is_active(id) && cluster.serving(node).is_some()
        })?;
        let member = self.cluster.serving(node).expect("it runs");
        self.stage.world.admin.elect_unclean(&member, Some(key.topic));
        self.until("it is elected", |script| script.cluster.leader_of(key) == Some(node))
    }
}

#[test]
fn an_unclean_leader_of_a_compacted_partition_refills_its_log_from_the_backup() {
    for shared in [0, 5] {
        expect(|| {
            let mut script = Script::compacted()?;
            script.set(0..shared)?;
            script.stage.world.kill(1);
            script.set(shared..15)?;
            // The backup has two leader epochs.
            script.stage.world.kill(0);
            script.stage.world.start(0);
            script.set(15..30)?;
            script.check_keys(0..30)?;
            script.stage.world.kill(0);
            script.stage.world.start(1);
            script.elect_unclean(1)?;
            script.set(30..70)?;
            script.check_keys(0..70)?;
            // The old leader finds its records in the refilled log.
            script.stage.heal()?;
            script.stage.world.kill(1);
            script.check_keys(0..70)
        });
    }
}

#[test]
fn a_refill_with_tiny_batches_stays_within_the_memory_of_its_shard() {
    expect(|| {
        let mut plan = Plan::new(1).tiered();
        plan.checks_memory = true;
        let mut script = Script::with_state(
            plan,
            &[("segment.bytes", "4194304"), ("remote.storage.backup", "false")],
        )?;
        script.stage.world.kill(1);
        for thousand in 0..3 {
            script.set_within(thousand * 1_000..(thousand + 1) * 1_000, size_of::<u64>())?;
        }
        // The backup begins only now, so that one chunk has all batches.
        (script.stage).apply(0, settings("state", &[("remote.storage.backup", "true")]))?;
        script.check_keys(0..3_000)?;
        script.stage.world.kill(0);
        script.stage.world.start(1);
        script.until("the node runs", |script| script.cluster.serving(1).is_some())?;
        // The memory is checked only now and then.
        for shard in script.cluster.shards(1) {
            shard.context.host.set_disk_latency(Duration::from_millis(20));
        }
        script.elect_unclean(1)?;
        script.check_keys(0..3_000)
    });
}

#[test]
fn a_refilled_log_keeps_its_start_although_its_first_records_are_gone() {
    expect(|| {
        let configs = [
            ("cleanup.policy", "compact"),
            ("max.compaction.lag.ms", "100"),
            ("remote.storage.backup", "false"),
        ];
        let mut script = Script::with_state(Plan::new(1).tiered(), &configs)?;
        script.stage.world.kill(1);
        for _ in 0..3 {
            script.set(0..5)?;
            script.stage.step_for(1_000)?;
        }
        (script.stage).apply(0, settings("state", &[("remote.storage.backup", "true")]))?;
        script.check_keys(0..5)?;
        assert!(objects::uploaded(&script.cluster, STATE, Offset(0)..Offset(5)).is_empty());
        script.stage.world.kill(0);
        script.stage.world.start(1);
        script.elect_unclean(1)?;
        script.check_keys(0..5)?;
        // A consumer at an earlier offset would otherwise be reset, by default to the end.
        assert_eq!(script.cluster.log_start(STATE), Some(Offset(0)));
        Ok(())
    });
}

#[test]
fn a_compacted_log_with_uncommitted_records_gives_way_only_to_a_backup_that_can_be_read() {
    expect(|| {
        let mut script = Script::compacted()?;
        script.set(0..5)?;
        script.check_keys(0..5)?;
        assert_eq!(script.cluster.leader_of(STATE), Some(0));
        // Node 0 gets records that nobody else does.
        script.stage.world.kill(1);
        (0..NODES).for_each(|node| script.cluster.bucket.shut_out(node, 3_600_000));
        script.set(100..140)?;
        script.stage.world.kill(0);
        script.cluster.bucket.heal();
        script.stage.world.start(1);
        script.elect_unclean(1)?;
        script.set(5..20)?;
        script.check_keys(0..20)?;
        script.stage.world.kill(1);
        script.cluster.bucket.shut_out(0, 3_600_000);
        script.stage.world.start(0);
        script.elect_unclean(0)?;
        script.stage.step_for(2_000)?;
        assert_eq!(
            script.stage.world.log_ends(0, STATE).map(|(end, _)| end),
            Some(Offset(45))
        );
        assert!(!script.is_online());
        script.cluster.bucket.heal();
        script.set(20..25)?;
        script.until("the partition is online", Script::is_online)?;
        script.check_keys(0..25)
    });
}

#[test]
fn a_compacted_log_with_other_records_than_its_backup_does_not_replace_it() {
    expect(|| {
        let mut script = Script::compacted()?;
        script.set(0..5)?;
        script.check_keys(0..5)?;
        script.stage.world.kill(0);
        script.stage.world.start(0);
        script.stage.heal()?;
        script.set(5..10)?;
        script.check_keys(0..10)?;
        // As if the backup had the last offsets from the first leader.
        let mut catalog = script.catalog();
        assert!(catalog.epochs.len() > 1);
        catalog.epochs.truncate(1);
        catalog.generation += 1;
        script.stage.apply(0, vec![catalog.record(&STATE)])?;
        script.set(10..20)?;
        script.stage.step_for(2_000)?;
        assert_eq!(script.catalog(), catalog);
        for is_on in ["false", "true"] {
            script
                .stage
                .apply(0, settings("state", &[("remote.storage.backup", is_on)]))?;
            script.stage.step_for(1_000)?;
        }
        script.check_keys(0..20)
    });
}

/// A new replica of node 2, which `replace` makes, copies no uploaded record, and knows a retry when it leads.
/// The others keep their records then. So many batches are `not_uploaded`.
fn check_new_replica(not_uploaded: usize, replace: impl FnOnce(&mut Script) -> Outcome) -> Outcome {
    let mut script = Script::new(KEPT)?;
    // The leader has all records, so the new replica could copy them.
    script.configure("local.retention.ms", "3600000")?;
    script.configure("local.retention.bytes", "-2")?;
    let clients = Rc::clone(&script.clients);
    let (batch, offset) = (script.stage).finish("a batch is stored", async move { clients.append(2, &mut 0).await })?;
    script.write(40)?;
    script.wait_for_upload()?;
    let uploaded = script.clients.end();
    script.configure("remote.log.copy.disable", "true")?;
    script.write(not_uploaded)?;
    replace(&mut script)?;
    script.stage.heal()?;
    let starts = [0, 2].map(|node| script.cluster.local_start(node, KEPT));
    assert_eq!(starts, [Some(Offset(0)), Some(uploaded)]);
    // What it knows of the producers has to be on its disk.
    script.stage.world.cut_power(2);
    script.stage.heal()?;
    let member = script.cluster.serving(0).expect("it runs");
    script.stage.world.admin.prefer_leader(&member, KEPT, 2);
    script.until("it leads", |script| script.cluster.leader_of(KEPT) == Some(2))?;
    let clients = Rc::clone(&script.clients);
    (script.stage).finish(
        "a batch is retried",
        async move { clients.deliver(&batch, offset).await },
    )?;
    script.write(5)?;
    script.stage.heal()?;
    assert_eq!(
        [0, 1].map(|node| script.cluster.local_start(node, KEPT)),
        [Some(Offset(0)); 2]
    );
    script.configure("remote.log.copy.disable", "false")?;
    script.configure("local.retention.ms", "300")?;
    script.check()
}

#[test]
fn a_replaced_disk_copies_only_what_is_not_uploaded_and_stores_no_retry_twice() {
    expect(|| {
        check_new_replica(5, |script| {
            script.stage.world.kill(2);
            script.stage.world.replace_folder(2);
            Ok(())
        })
    });
}

#[test]
fn a_reassigned_replica_copies_only_what_is_not_uploaded_and_stores_no_retry_twice() {
    expect(|| {
        check_new_replica(0, |script| {
            let member = script.cluster.serving(0).expect("it runs");
            (script.stage.world.admin).remove_replica(&member, KEPT, 2, Duration::from_millis(500));
            script.until("it is assigned again", |script| script.stage.world.admin.is_idle())
        })
    });
}

#[test]
fn a_replica_that_a_majority_has_left_behind_stores_no_retry_twice() {
    for lagging in [1, 2] {
        expect(|| {
            let plan = Plan::new(1)
                .tiered()
                .at_majority()
                .set("replica.lag.time.max.ms", 10_000);
            let mut script = Script::with_plan(KEPT, plan.set("broker.session.timeout.ms", 3_000))?;
            script.until("it has slack", |script| script.cluster.image().slack(&KEPT) == 1)?;
            script.write(5)?;
            script.wait_for_upload()?;
            script.cluster.network.hold(0, lagging, 5_000);
            let clients = Rc::clone(&script.clients);
            let append = async move { clients.append(2, &mut 0).await };
            let (batch, offset) = script.stage.finish("a batch is stored", append)?;
            script.stage.step_for(700)?;
            assert_eq!(
                script
                    .cluster
                    .image()
                    .partition(&KEPT.topic, 0)
                    .expect("it exists")
                    .isr
                    .len(),
                NODES
            );
            script.stage.world.kill(0);
            let clients = Rc::clone(&script.clients);
            let retry = async move { clients.deliver(&batch, offset).await };
            script.stage.finish("the batch is retried", retry)?;
            script.check()
        });
    }
}

#[test]
fn a_follower_without_the_store_that_dies_while_it_is_emptied_stores_no_retry_twice() {
    expect(|| {
        let mut script = Script::new(KEPT)?;
        let clients = Rc::clone(&script.clients);
        let (batch, offset) =
            (script.stage).finish("a batch is stored", async move { clients.append(2, &mut 0).await })?;
        script.check()?;
        script.cluster.bucket.shut_out(2, 3_600_000);
        script.stage.apply(0, vec![rows::FOUND_CLAIM.at(NodeId(2)).remove()])?;
        // It has emptied its log, but has not stored the leader's producers yet.
        let (follower, end) = (
            script.cluster.replica(2, KEPT).expect("a replica"),
            script.clients.end(),
        );
        let (engine, host) = (follower.context.engine.clone(), follower.context.host.clone());
        let partition = engine.partition(&KEPT).expect("a replica");
        host.spawn(async move { engine.restart_at(&partition, end).await.expect("it is emptied") });
        script.stage.step_for(200)?;
        script.stage.world.kill(2);
        script.stage.world.start(2);
        script
            .stage
            .step_until("all replicas are in sync", World::is_restored)?;
        let member = script.cluster.serving(0).expect("it runs");
        script.stage.world.admin.prefer_leader(&member, KEPT, 2);
        script.until("it leads", |script| script.cluster.leader_of(KEPT) == Some(2))?;
        let clients = Rc::clone(&script.clients);
        (script.stage).finish(
            "a batch is retried",
            async move { clients.deliver(&batch, offset).await },
        )
    });
}

#[test]
fn a_leader_moves_to_another_core_during_an_upload() {
    expect(|| {
        let mut script = Script::new(KEPT)?;
        script.cluster.bucket.latency_ms.set(200);
        for _ in 0..4 {
            script.write(10)?;
            script.until("an upload runs", |script| script.cluster.bucket.expects(TOPICS))?;
            let node = script.cluster.leader_of(KEPT).expect("a leader");
            let core = move |script: &Script| Some(script.cluster.replica(node, KEPT)?.context.shard);
            let (wire, to) = (Rc::clone(&script.stage.wire), 1 - core(&script).expect("a replica"));
            let moving = async move { admin::move_to_core(&wire, node, KEPT, to).await };
            assert_eq!(script.stage.finish("a move begins", moving)?, Some(Ok(())));
            script.until("it has moved", |script| core(script) == Some(to))?;
        }
        script.check()
    });
}

#[test]
fn an_object_that_is_lost_or_altered_is_uploaded_again_before_its_records_are_released() {
    expect(|| {
        let mut script = Script::new(KEPT)?;
        script.configure("local.retention.bytes", "-2")?;
        for how in [Damage::Lost, Damage::Altered, Damage::Shortened] {
            script.configure("local.retention.ms", "3600000")?;
            script.write(10)?;
            script.wait_for_upload()?;
            assert_eq!(script.stage.world.damage_object(KEPT, how), Some(()));
            script.configure("local.retention.ms", "300")?;
            script.check()?;
        }
        assert_eq!(script.count("objects uploaded again"), 3);
        Ok(())
    });
}

#[test]
fn a_lost_object_whose_records_are_deleted_meanwhile_is_not_uploaded_again() {
    expect(|| {
        let mut script = Script::new(KEPT)?;
        script.configure("local.retention.bytes", "-2")?;
        script.configure("local.retention.ms", "3600000")?;
        script.write(10)?;
        script.wait_for_upload()?;
        script.write(10)?;
        script.wait_for_upload()?;
        let lost = objects::named(&script.cluster, KEPT);
        script.write(10)?;
        script.wait_for_upload()?;
        script.stage.step_for(1_000)?;
        let bucket = Rc::clone(&script.cluster.bucket);
        let uploads = || {
            bucket
                .sent
                .borrow()
                .keys()
                .filter(|name| name.starts_with(TOPICS))
                .count()
        };
        let before = uploads();
        (lost[..2].iter()).for_each(|object| _ = bucket.contents.borrow_mut().remove(&object.name));
        bucket.latency_ms.set(300);
        script.configure("local.retention.ms", "300")?;
        script.until("the first object is uploaded again", |_| uploads() > before)?;
        let (wire, to) = (Rc::clone(&script.stage.wire), lost[1].offsets.end + 1);
        let delete = async move { requests::delete_records(&wire, To::Leader(KEPT), (TOPIC_NAME, 0), to).await };
        assert!(script.stage.finish("records are deleted", delete)?.is_some());
        bucket.calm_down();
        script.stage.world.settle_store(2 * SETTLE_MS)?;
        assert_eq!(uploads(), before + 1);
        Ok(())
    });
}

#[test]
fn constant_uploads_of_the_quorums_leader_let_other_nodes_change_the_metadata() {
    expect(|| {
        let plan = Plan::new(1).tiered().set("remote.storage.upload.interval.ms", 10);
        let mut stage = Stage::new(plan.set("remote.log.manager.task.interval.ms", 5));
        stage.heal()?;
        let wire = Rc::clone(&stage.wire);
        let busy = wire.cluster.quorum_leader();
        for key in (30..38).map(first_partition) {
            let (name, alone) = (format!("busy-{}", key.topic.as_u128()), [("min.insync.replicas", "1")]);
            stage.apply(busy, tiered_topic(key, &name, &[busy as i32], &alone))?;
            wire.spawn(Clients::new(&wire, key).keep_writing());
        }
        stage.step_for(500)?;
        let (began, version) = (stage.world.now, wire.cluster.version());
        for bytes in ["50000", "60000", "70000"] {
            let member = wire.cluster.serving((busy + 1) % NODES).expect("it runs");
            stage
                .world
                .admin
                .apply(&member, settings(TOPIC_NAME, &[("segment.bytes", bytes)]));
            stage
                .world
                .step_until("the metadata changes", 1_000, |world| world.admin.is_idle())?;
            stage.step_for(150)?;
        }
        let (changes, ms) = (wire.cluster.version() - version, stage.world.now - began);
        assert!(changes * 25 > ms as u64, "only {changes} changes in {ms} ms");
        Ok(())
    });
}

#[test]
fn records_that_were_uploaded_with_a_time_in_the_future_leave_the_disks() {
    expect(|| {
        let mut script = Script::new(KEPT)?;
        let set_clocks = |script: &Script, error_ms| {
            let brokers = (0..NODES).map(|node| script.stage.world.host(node));
            (brokers.chain([&script.stage.wire.host])).for_each(|host| host.set_wall_clock_error(error_ms));
        };
        set_clocks(&script, 86_400_000);
        script.write(5)?;
        script.wait_for_upload()?;
        set_clocks(&script, 0);
        let now_ms = script.stage.wire.now();
        assert!(script.catalog().parts.iter().all(|part| part.appended_ms > now_ms));
        script.check()
    });
}
