//! Runs a coordinator's [`StateMachine`] on the log of an internal topic: one [`Instance`] for each
//! partition that this shard leads, for one leader epoch.
//!
//! An instance loads the log, appends in the order in which its state changes, holds responses back
//! until their records are committed, and replaces a long log by a snapshot. Instances share
//! nothing, so a partition that waits for a replica delays no other. The runtime knows no record
//! format, and is generic over the platform: `tests/simulation` runs it.

mod instance;
mod log;
mod machine;
mod memory;
mod outputs;
mod replies;
mod snapshot;
mod transactions;

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

use futures_lite::future;
use millrace_engine::sync::WaitList;
use thiserror::Error;

pub(crate) use self::memory::memory_of_shard;
pub use self::{
    instance::Instance,
    machine::{Output, Producer, Record, ReplyId, StateMachine},
};
use crate::replication::{Replication, services::Platform};

/// Time that a request waits for a load, or for a change that it must not see before it is
/// committed.
const PATIENCE: Duration = Duration::from_secs(1);

/// Why a request cannot be handled here now. Clients retry after both errors.
#[derive(Debug, Error, Clone, Copy, PartialEq, Eq)]
pub enum Unavailable {
    /// Another node leads the partition or may do so, or its log has failed here.
    #[error("another broker is the coordinator")]
    NotCoordinator,
    /// The log is being loaded, or accepts no records for now.
    #[error("the coordinator is loading")]
    Loading,
}

/// The instances of one internal topic on a shard.
pub struct Runtime<M: StateMachine, P: Platform> {
    /// By partition index.
    instances: RefCell<BTreeMap<u32, Rc<Instance<M, P>>>>,
    /// Woken when an instance is loaded or unloaded.
    changed: Rc<WaitList>,
}

impl<M: StateMachine, P: Platform> Default for Runtime<M, P> {
    fn default() -> Self {
        Self {
            instances: RefCell::default(),
            changed: Rc::default(),
        }
    }
}

impl<M: StateMachine, P: Platform> Runtime<M, P> {
    /// Follows the shard's view: unloads the instances whose leadership is over, and returns new
    /// ones with an empty state each. The caller spawns their [`Instance::run`].
    #[must_use]
    pub fn follow(&self, replication: &Rc<Replication<P>>, empty: impl Fn() -> M) -> Vec<Rc<Instance<M, P>>> {
        let mut instances = self.instances.borrow_mut();
        for (_, over) in instances.extract_if(.., |_, instance| !instance.is_in_view()) {
            over.unload();
        }
        let view = replication.context.view();
        let Some(topic) = view.image.topic(M::TOPIC) else {
            return Vec::new();
        };
        let mut new = Vec::new();
        for key in (0..).zip(&topic.partitions).map(|(index, _)| topic.key(index)) {
            if let Some(epoch) = instance::led_epoch(&replication.context, &key)
                && !instances.contains_key(&key.partition)
            {
                let instance = Instance::new(replication, key, epoch, empty(), &self.changed);
                instances.insert(key.partition, Rc::clone(&instance));
                new.push(instance);
            }
        }
        new
    }

    /// All instances, also those that are being loaded.
    #[must_use]
    pub(crate) fn instances(&self) -> Vec<Rc<Instance<M, P>>> {
        self.instances.borrow().values().cloned().collect()
    }

    /// The instances that would serve a request now: they are loaded, and no other node can have
    /// taken over.
    #[must_use]
    pub(crate) fn serving(&self) -> Vec<Rc<Instance<M, P>>> {
        let mut instances = self.instances();
        instances.retain(|instance| instance.check_active().is_ok() && instance.check_not_deposed().is_ok());
        instances
    }

    /// The instance of a partition, also if it is being loaded.
    #[must_use]
    pub fn instance(&self, index: u32) -> Option<Rc<Instance<M, P>>> {
        self.instances.borrow().get(&index).cloned()
    }

    /// The instance that serves the requests of a partition. Waits a while until it is loaded.
    ///
    /// # Errors
    /// This shard does not lead the partition or may be deposed, or the load takes too long.
    pub async fn get(&self, replication: &Replication<P>, index: u32) -> Result<Rc<Instance<M, P>>, Unavailable> {
        replication.context.wait_for_lease().await;
        let instance = self.wait(replication, || self.loaded(replication, index)).await?;
        instance.check_serves()?;
        Ok(instance)
    }

    /// The instances of all partitions that this shard leads. Waits a while until they are loaded.
    ///
    /// # Errors
    /// This node may be deposed, or a load takes too long.
    pub(crate) async fn get_all(&self, replication: &Replication<P>) -> Result<Vec<Rc<Instance<M, P>>>, Unavailable> {
        replication.context.wait_for_lease().await;
        let all = || {
            let view = replication.context.view();
            let partitions = view
                .image
                .topic(M::TOPIC)
                .into_iter()
                .flat_map(|topic| &topic.partitions);
            let all = (0..).zip(partitions).map(|(index, _)| self.loaded(replication, index));
            all.filter(|found| !matches!(found, Err(Unavailable::NotCoordinator)))
                .collect()
        };
        let all: Vec<Rc<Instance<M, P>>> = self.wait(replication, all).await?;
        all.iter().try_for_each(|instance| instance.check_not_deposed())?;
        Ok(all)
    }

    fn loaded(&self, replication: &Replication<P>, index: u32) -> Result<Rc<Instance<M, P>>, Unavailable> {
        let view = replication.context.view();
        let topic = view.image.topic(M::TOPIC).ok_or(Unavailable::NotCoordinator)?;
        instance::led_epoch(&replication.context, &topic.key(index)).ok_or(Unavailable::NotCoordinator)?;
        // The instance of an earlier epoch is here until `follow` is called.
        let instance = self.instance(index);
        instance
            .filter(|i| i.check_active().is_ok())
            .ok_or(Unavailable::Loading)
    }

    async fn wait<T>(
        &self,
        replication: &Replication<P>,
        look: impl Fn() -> Result<T, Unavailable>,
    ) -> Result<T, Unavailable> {
        let loaded = || Some(look()).filter(|found| !matches!(found, Err(Unavailable::Loading)));
        let late = async {
            replication.context.sleep(PATIENCE).await;
            Err(Unavailable::Loading)
        };
        future::or(self.changed.wait(loaded), late).await
    }
}
