//! Installs new metadata on a shard: creates, removes and configures partitions, and gives them
//! their roles.

use std::{collections::HashMap, rc::Rc, sync::Arc};

use millrace_cluster::metadata::{Delta, FEATURE_LEVELS, Image, PartitionImage, SAFE_DEFAULTS_LEVEL};
use millrace_engine::{
    PartitionKey,
    device::Runs,
    host::Host,
    log::{LogConfig, LogState},
    shard::Partition,
};
use uuid::Uuid;

use super::{context::Context, durability::Level, topics::METADATA_KEY, view::View};

/// Partitions that are installed before other tasks run: each takes some microseconds.
const INSTALLED_AT_ONCE: usize = 128;

/// Assigns roles to partitions. Replication implements it.
pub trait Roles {
    /// A partition of this shard takes the role that the metadata gives its replica.
    fn assign(&self, partition: &Rc<Partition>, image: &PartitionImage);
    /// A partition is about to leave this shard.
    fn remove(&self, key: &PartitionKey);
}

impl<H: Host> Context<H> {
    fn forget(&self, key: &PartitionKey, image: &Image, roles: &impl Roles) {
        roles.remove(key);
        let may_come_back = image.topic_by_id(&key.topic).is_some();
        self.engine.remove_partition(key, may_come_back);
    }

    /// Replaces the view, and acts on the partitions that `changed` names; on all partitions if the
    /// delta does not begin at the current view, or a default of topics has changed. `recovered`
    /// has the logs of partitions that are not open yet.
    pub async fn install(
        &self,
        view: Arc<View>,
        changed: &Delta,
        mut recovered: HashMap<PartitionKey, LogState>,
        roles: &impl Roles,
    ) {
        assert!(
            view.image.feature_level >= FEATURE_LEVELS.0,
            "a broker would serve at the retired feature level {}",
            view.image.feature_level
        );
        let old = self.view.replace(Arc::clone(&view));
        assert!(
            old.image.version <= view.image.version,
            "metadata goes back from version {}",
            old.image.version
        );
        let changed = changed.since(old.image.version);
        let has_new_defaults = self.update_settings(&old.image, &view.image, changed);
        self.update_reserved(&view, changed);
        self.engine.set_runs(Runs::UnderPressure);
        if view.image.feature_level >= SAFE_DEFAULTS_LEVEL {
            self.engine.note_append_times();
        }
        for listener in self.view_listeners.borrow().iter() {
            listener(&old, &view);
        }
        let partitions: Vec<PartitionKey> = match changed {
            Some(changed) if has_new_defaults => {
                let here = self.engine.partitions().into_iter().map(|p| p.key);
                let others = here.filter(|key| *key != METADATA_KEY && !changed.contains(key));
                changed.iter().copied().chain(others).collect()
            }
            Some(changed) => changed.iter().copied().collect(),
            None => {
                let here = self.engine.partitions().into_iter().map(|p| p.key);
                let gone = here.filter(|key| *key != METADATA_KEY && !view.placement.contains_key(key));
                let all = view.image.partitions().map(|(topic, index, _)| topic.key(index));
                gone.chain(all).collect()
            }
        };
        let mut last: Option<(Uuid, LogConfig)> = None;
        for (n, some) in partitions.chunks(INSTALLED_AT_ONCE).enumerate() {
            if n > 0 {
                self.host.yield_now().await;
            }
            for key in some {
                let partition = view.image.find(&key.topic, key.partition);
                let is_mine = view.placement.get(key).is_some_and(|s| s.index() == self.shard);
                let Some((topic, image)) = partition.filter(|_| is_mine) else {
                    self.forget(key, &view.image, roles);
                    continue;
                };
                assert!(
                    image.replicas.contains(&view.me),
                    "{key} is placed here without a replica: {image:?}"
                );
                let config = match last {
                    Some((of, config)) if of == topic.id => config,
                    _ => self.log_config(topic),
                };
                last = Some((topic.id, config));
                self.install_partition(*key, image, config, recovered.remove(key), roles);
            }
        }
    }

    fn install_partition(
        &self,
        key: PartitionKey,
        image: &PartitionImage,
        config: LogConfig,
        recovered: Option<LogState>,
        roles: &impl Roles,
    ) {
        match self.engine.partition(&key) {
            Some(partition) => partition.set_config(config),
            None => {
                // This folder may have held an earlier replica of it.
                let returns = recovered.is_none() && image.partition_epoch > 0;
                self.add_partition(recovered, key, image, config);
                if returns {
                    self.engine.purge(key);
                }
            }
        }
        if let Some(partition) = self.engine.partition(&key) {
            self.assign(&partition, image, roles);
        }
    }

    /// Gives a partition of this shard its topic's durability, and its role.
    fn assign(&self, partition: &Rc<Partition>, image: &PartitionImage, roles: &impl Roles) {
        let view = self.view();
        let topic = view.image.topic_by_id(&partition.key.topic);
        let is_memory = topic.is_some_and(|t| Level::of(&t.name, &self.topic_settings(t)) == Level::Memory);
        self.engine.set_staging(partition, is_memory);
        roles.assign(partition, image);
    }

    fn add_partition(&self, recovered: Option<LogState>, key: PartitionKey, image: &PartitionImage, config: LogConfig) {
        let mut state = recovered.unwrap_or_else(|| LogState::new(key));
        if image.replicas.len() > 1 {
            state.forget_high_watermark();
        }
        self.engine.add_partition(state, config);
    }

    /// Settings of a partition's log.
    #[must_use]
    pub(crate) fn config_of(&self, key: &PartitionKey) -> LogConfig {
        let view = self.view();
        let topic = view.image.topic_by_id(&key.topic);
        topic.map_or_else(LogConfig::default, |topic| self.log_config(topic))
    }

    /// Gives a partition that was transferred from another core its role here.
    pub(crate) fn arrived(&self, key: &PartitionKey, roles: &impl Roles) {
        let view = self.view();
        let image = view.image.partition(&key.topic, key.partition);
        if let (Some(image), Some(partition)) = (image, self.engine.partition(key)) {
            self.engine.resume(&partition);
            self.assign(&partition, image, roles);
        }
    }

    /// Replaces a failed replica by an empty one, to which its leader sends everything.
    pub(crate) fn begin_anew(&self, key: PartitionKey, roles: &impl Roles) {
        let view = self.view();
        let Some((topic, image)) = view.image.find(&key.topic, key.partition) else {
            return;
        };
        self.forget(&key, &view.image, roles);
        self.add_partition(None, key, image, self.log_config(topic));
        if let Some(partition) = self.engine.partition(&key) {
            self.assign(&partition, image, roles);
        }
    }
}
