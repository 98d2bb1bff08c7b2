//! Who may do what. Kafka's ACLs have no subjects, so `T-key` and `T-value` have the rights of the
//! topic T, and any other subject those of a topic with its name. A context makes no difference.

use std::collections::HashSet;

use super::error::Refusal;
use crate::store::{Store, Subject, VersionName};

/// An operation of Kafka's ACLs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    /// Reads schemas and settings.
    Describe,
    /// Registers schemas.
    Write,
    /// Deletes versions and subjects.
    Delete,
    /// Changes settings and modes.
    AlterConfigs,
}

/// The rights of whoever has sent a request.
pub trait Access {
    /// Whether an ACL allows `operation` on the topic, or implies it.
    fn allows_on_topic(&self, operation: Operation, topic: &str) -> bool;

    /// The same for the cluster.
    fn allows_on_cluster(&self, operation: Operation) -> bool;
}

/// The rights on a cluster without ACLs.
#[derive(Clone, Copy, Default, Debug)]
pub struct Unrestricted;

impl Access for Unrestricted {
    fn allows_on_topic(&self, _: Operation, _: &str) -> bool {
        true
    }

    fn allows_on_cluster(&self, _: Operation) -> bool {
        true
    }
}

#[derive(Clone, Copy)]
pub(super) struct Rights<'a> {
    pub(super) access: &'a dyn Access,
    pub(super) store: &'a Store,
}

impl Rights<'_> {
    pub(super) fn may_describe(self, subject: &Subject) -> bool {
        self.access.allows_on_topic(Operation::Describe, subject.topic())
    }

    /// A context needs the right on the cluster.
    pub(super) fn need(self, operation: Operation, subject: &Subject) -> Result<(), Refusal> {
        if subject.is_context() {
            return self.need_on_cluster(operation);
        }
        if self.access.allows_on_topic(operation, subject.topic()) {
            return Ok(());
        }
        let needed = format!("{operation:?} on the topic `{}`", subject.topic());
        Err(Refusal::Denied { needed })
    }

    pub(super) fn need_on_cluster(self, operation: Operation) -> Result<(), Refusal> {
        if self.access.allows_on_cluster(operation) {
            return Ok(());
        }
        let needed = format!("{operation:?} on the cluster");
        Err(Refusal::Denied { needed })
    }

    /// Whoever may read a schema may read its references, and theirs.
    pub(super) fn need_to_read(self, name: &VersionName) -> Result<(), Refusal> {
        let mut seen = HashSet::from([name]);
        let mut waiting = vec![name];
        while let Some(next) = waiting.pop() {
            if self.may_describe(&next.subject) {
                return Ok(());
            }
            let referrers = self.store.referring_to(next).map(|found| found.name);
            waiting.extend(referrers.filter(|referrer| seen.insert(referrer)));
        }
        self.need(Operation::Describe, &name.subject)
    }
}
