//! Faults of the store, damage to its objects, and crashes at the steps of an upload.

use std::rc::Rc;

use millrace_cluster::metadata::tier::Role;
use millrace_engine::PartitionKey;

use super::{
    bucket::Event,
    objects::{self, Object},
};
use crate::{cluster::Cluster, plan::one_of, world::World};

/// Time after which the operator puts back an object that its leader cannot upload again, ms.
const OPERATOR_MS: i64 = 1_500;
/// The same for a page that its leader cannot rebuild, because several of its objects are damaged too.
const PAGE_OPERATOR_MS: i64 = 6_000;
/// Time after which an ambush is given up, because its upload has failed, ms.
const AMBUSH_MS: i64 = 1_000;

/// Where in an upload its node crashes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum CrashPoint {
    /// The request arrives later, or never.
    BeforePut,
    /// The node has no response yet.
    AfterPut,
    /// It has the response, and has proposed the change of the catalog or is about to.
    BeforeCommit,
    AfterCommit,
}

pub(super) const STEPS: [(CrashPoint, &str); 4] = [
    (CrashPoint::BeforePut, "crashes before a PUT"),
    (CrashPoint::AfterPut, "crashes after a PUT"),
    (CrashPoint::BeforeCommit, "crashes before a commit"),
    (CrashPoint::AfterCommit, "crashes after a commit"),
];

#[derive(Clone, Copy, Debug)]
pub(super) enum Damage {
    Lost,
    Altered,
    Shortened,
}

struct Ambush {
    step: (CrashPoint, &'static str),
    until: i64,
    /// The node and the object of the first upload since it was laid.
    victim: Option<(usize, String)>,
    /// The last step whose beginning the bucket has seen.
    reached: CrashPoint,
}

#[derive(Default)]
pub(super) struct Faults {
    ambush: Option<Ambush>,
    /// Objects that are lost or altered, and since when.
    damaged: Vec<(PartitionKey, Rc<Object>, i64)>,
    /// Those that were replaced, and are still in the store. If the replacement and its page are lost too, the rebuilt
    /// page names such an object again.
    replaced: Vec<(PartitionKey, Rc<Object>, i64)>,
}

impl Faults {
    pub(super) fn note(&mut self, cluster: &Cluster, event: Event) {
        let Some(ambush) = &mut self.ambush else { return };
        match (event, &ambush.victim) {
            (Event::Begun { node, name }, None) if cluster.bucket.sent.borrow()[&name].has_batches() => {
                ambush.victim = Some((node, name));
            }
            (Event::Stored(name), Some((_, wanted))) if name == *wanted => ambush.reached = CrashPoint::AfterPut,
            (Event::Acknowledged(name), Some((_, wanted))) if name == *wanted => {
                ambush.reached = CrashPoint::BeforeCommit
            }
            _ => {}
        }
    }
}

impl World {
    /// Call it once a millisecond while a history has faults.
    pub(crate) fn inject_store_fault(&mut self) {
        let cluster = Rc::clone(&self.cluster);
        let bucket = &cluster.bucket;
        // Mixed histories upload so rarely that most ambushes are given up.
        let last_ambush = if cluster.plan.plain_interval_ms > 0 { 59 } else { 35 };
        match bucket.below(12_000) {
            0..=1 => bucket.latency_ms.set(1 + bucket.below(400)),
            2..=4 => bucket.failure_percent.set(bucket.below(60)),
            5..=6 => bucket.shut_out(
                bucket.below(cluster.plan.nodes as u64) as usize,
                bucket.below(3_000) as i64,
            ),
            7 => {
                let ms = 500 + bucket.below(4_000) as i64;
                cluster.nodes().for_each(|node| bucket.shut_out(node, ms));
                cluster.count("outages of the store");
            }
            8..=19 => bucket.calm_down(),
            drawn @ 20..=59 if drawn <= last_ambush && self.store_watch.faults.ambush.is_none() => {
                self.lay_ambush(STEPS[bucket.below(4) as usize])
            }
            drawn @ 100..=229 if !cluster.plan.spares_objects => {
                let image = cluster.image();
                let keys = Vec::from_iter(image.catalogs().iter().map(|(key, _)| *key));
                let how = one_of(
                    &mut bucket.rng.borrow_mut(),
                    &[Damage::Lost, Damage::Altered, Damage::Shortened],
                );
                if let Some(key) = keys.get(bucket.below(keys.len() as u64 + 1) as usize) {
                    match drawn {
                        100..=199 => self.damage_object(*key, how),
                        // Without the slow pass, nobody may ever read them.
                        _ if !cluster.plan.scrubs_store => None,
                        200..=219 => self.damage_page(*key, how),
                        _ => self.damage_released(*key, how),
                    };
                }
            }
            _ => {}
        }
    }

    /// Ends the faults of the store. Damage stays.
    pub(crate) fn heal_store(&mut self) {
        self.cluster.bucket.heal();
        self.store_watch.faults.ambush = None;
    }

    /// The node that uploads next crashes at this step.
    pub(super) fn lay_ambush(&mut self, step: (CrashPoint, &'static str)) {
        self.store_watch.faults.ambush = Some(Ambush {
            step,
            until: self.now + AMBUSH_MS,
            victim: None,
            reached: CrashPoint::BeforePut,
        });
    }

    /// Damages a partition's first object that no node has read. Its records are not released, then.
    pub(super) fn damage_object(&mut self, key: PartitionKey, how: Damage) -> Option<()> {
        let (image, bucket) = (self.cluster.image(), &self.cluster.bucket);
        let catalog = image
            .catalogs()
            .get(&key)
            .filter(|catalog| catalog.role == Role::Tier)?;
        let is_fresh = |object: &Rc<Object>| object.offsets.start >= catalog.released && !object.was_read.get();
        let mut named = objects::named(&self.cluster, key).into_iter();
        let object = named.find(|object| object.has_batches() && is_fresh(object) && bucket.is_sound(object))?;
        self.spoil(key, object, how)
    }

    /// Damages one of a partition's pages.
    pub(super) fn damage_page(&mut self, key: PartitionKey, how: Damage) -> Option<()> {
        self.damage_any(key, how, |object| !object.has_batches())
    }

    /// Damages one of the objects whose records the replicas may delete.
    fn damage_released(&mut self, key: PartitionKey, how: Damage) -> Option<()> {
        let image = self.cluster.image();
        let catalog = (image.catalogs().get(&key)).filter(|catalog| catalog.role == Role::Tier)?;
        self.damage_any(key, how, |o| o.has_batches() && o.offsets.end <= catalog.released)
    }

    fn damage_any(&mut self, key: PartitionKey, how: Damage, is_wanted: impl Fn(&Object) -> bool) -> Option<()> {
        let (mut all, bucket) = (objects::named(&self.cluster, key), &self.cluster.bucket);
        all.retain(|object| is_wanted(object) && bucket.is_sound(object));
        let object = Rc::clone(all.get(bucket.below(all.len().max(1) as u64) as usize)?);
        self.spoil(key, object, how)
    }

    pub(super) fn spoil(&mut self, key: PartitionKey, object: Rc<Object>, how: Damage) -> Option<()> {
        let bucket = &self.cluster.bucket;
        let mut bytes = bucket.contents.borrow_mut().remove(&object.name)?.to_vec();
        // Half of the damage is in the index.
        let from = object.batches.len() * bucket.below(2) as usize;
        let at = from + bucket.below((bytes.len() - from) as u64) as usize;
        match how {
            Damage::Lost => {}
            Damage::Altered => bytes[at] ^= 1,
            Damage::Shortened => bytes.truncate(at),
        }
        if !matches!(how, Damage::Lost) {
            bucket.contents.borrow_mut().insert(object.name.clone(), bytes.into());
        }
        tracing::info!(
            at = self.now,
            object = object.name,
            ?how,
            byte = at,
            "an object is damaged"
        );
        self.cluster.count("objects damaged");
        self.store_watch.faults.damaged.push((key, object, self.now));
        Some(())
    }

    /// A millisecond of the bucket, with its checks and with the faults that are arranged.
    pub(crate) fn step_store(&mut self) {
        self.store_watch.step(&self.cluster, self.now);
        self.spring_ambush();
        let (cluster, now) = (&self.cluster, self.now);
        for entry in std::mem::take(&mut self.store_watch.faults.replaced) {
            if self.store_watch.is_named(&entry.1.name) {
                self.store_watch.faults.damaged.push(entry);
            } else if cluster.bucket.contents.borrow().contains_key(&entry.1.name) {
                self.store_watch.faults.replaced.push(entry);
            }
        }
        for (key, object, since) in std::mem::take(&mut self.store_watch.faults.damaged) {
            // A replica that began after the upload has never had the records.
            let start = cluster
                .leader_of(key)
                .and_then(|leader| cluster.local_start(leader, key));
            let is_beyond_repair = match object.has_batches() {
                true => now > since + OPERATOR_MS && start > Some(object.offsets.start),
                false => now > since + PAGE_OPERATOR_MS,
            };
            if !self.store_watch.is_named(&object.name) {
                if !object.has_batches() {
                    cluster.count("damaged pages replaced");
                } else if (objects::named(cluster, key).iter()).any(|other| other.offsets.end == object.offsets.end) {
                    cluster.count("objects uploaded again");
                }
                self.store_watch.faults.replaced.push((key, object, since));
            } else if is_beyond_repair {
                (cluster.bucket.contents.borrow_mut()).insert(object.name.clone(), object.bytes.clone());
                cluster.count(if object.has_batches() {
                    "objects put back"
                } else {
                    "pages put back"
                });
            } else {
                self.store_watch.faults.damaged.push((key, object, since));
            }
        }
    }

    fn spring_ambush(&mut self) -> Option<()> {
        self.store_watch.faults.ambush.take_if(|ambush| ambush.until < self.now);
        let (ambush, bucket) = (self.store_watch.faults.ambush.as_ref()?, &self.cluster.bucket);
        let ((step, event), (node, name)) = (ambush.step, ambush.victim.clone()?);
        let reached = match self.store_watch.is_named(&name) {
            true => CrashPoint::AfterCommit,
            false => ambush.reached,
        };
        // A commit takes some milliseconds, and the crash comes in any of them.
        if reached != step || step == CrashPoint::BeforeCommit && bucket.below(2) == 0 {
            return None;
        }
        self.store_watch.faults.ambush = None;
        self.cluster.member(node)?;
        bucket.hold_up(&name);
        self.crash(node);
        self.cluster.count(event);
        Some(())
    }
}
