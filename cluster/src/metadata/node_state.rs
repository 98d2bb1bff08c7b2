//! States of one node, such as being drained.
//!
//! Releases store each as a dynamic setting of the node, and their commands read and change it there. This module
//! has their names and values.
//!
//! Invariant: a node has a state only by its own entry. A default of all brokers or a static value has no effect.

use super::{ConfigResource, Image, MetadataRecord, NodeId};

/// A state that a node has or lacks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeState {
    /// The node takes no new replicas.
    Draining,
    /// The node's disk hangs or crawls.
    SlowDisk,
    /// An empty data folder may take the node's place, once.
    Replaceable,
    /// The node is fenced, and serves nothing until it has registered again.
    Stopped,
}

impl NodeState {
    /// Every state, for code that must tell their settings from ordinary ones.
    pub const ALL: &[Self] = &[Self::Draining, Self::SlowDisk, Self::Replaceable, Self::Stopped];

    /// The setting as which the state is stored and shown.
    #[must_use]
    pub const fn setting(self) -> &'static str {
        match self {
            Self::Draining => "broker.draining",
            Self::SlowDisk => "broker.slow.disk",
            Self::Replaceable => "broker.replaceable",
            Self::Stopped => "broker.stopped",
        }
    }

    /// The state that a broker setting stands for.
    #[must_use]
    pub fn of_setting(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|state| state.setting() == name)
    }

    /// Says that the setting is no ordinary one, and what changes the state.
    #[must_use]
    pub fn explanation(self) -> String {
        let changed_by = match self {
            Self::Draining => "`millrace cluster drain` sets",
            Self::SlowDisk => "only that node sets and clears",
            Self::Replaceable => "`millrace cluster replace-node` sets",
            Self::Stopped => "an orderly stop sets, or an operator for a fenced node",
        };
        format!("{} is a state of one node, which {changed_by}", self.setting())
    }

    /// Whether a node is in this state.
    #[must_use]
    pub fn holds(self, image: &Image, node: NodeId) -> bool {
        image.config(&ConfigResource::Broker(Some(node)), self.setting()) == Some("true")
    }

    /// The record that begins or ends this state of a node; `None` if that would change nothing.
    pub(crate) fn change(self, image: &Image, node: NodeId, holds: bool) -> Option<MetadataRecord> {
        (self.holds(image, node) != holds).then(|| MetadataRecord::Config {
            resource: ConfigResource::Broker(Some(node)),
            name: self.setting().into(),
            value: holds.then(|| "true".into()),
        })
    }
}
