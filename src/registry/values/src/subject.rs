//! The registry's name for the schemas of a topic's keys or values.

use std::sync::Arc;

use crate::frame::KeyOrValue;

/// `TOPIC-key` or `TOPIC-value`. Each context of a registry has its own ids, and the subject decides
/// in which context an id is found.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Subject(Arc<str>);

impl Subject {
    /// The subject that Confluent's serializers use by default.
    #[must_use]
    pub fn of(topic: &str, part: KeyOrValue) -> Self {
        Self(Arc::from(match part {
            KeyOrValue::Key => format!("{topic}-key"),
            KeyOrValue::Value => format!("{topic}-value"),
        }))
    }

    /// The topic that it is named after.
    #[must_use]
    pub fn topic(&self) -> &str {
        self.0.rsplit_once('-').map_or("", |(topic, _)| topic)
    }

    pub(crate) fn name(&self) -> &str {
        &self.0
    }
}
