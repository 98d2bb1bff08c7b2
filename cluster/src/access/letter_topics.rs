//! The names of dead-letter topics that brokers create. Each topic has its *own*, which all its share groups use.
//!
//! Such a topic has copies of its source's records, so its name must tell the ACLs who may read it.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use ring::digest::{SHA256, digest};

/// Precedes the source's name.
const NAME_PREFIX: &str = "__dead_letters.";
/// Precedes the hash of a name that is too long for [`NAME_PREFIX`].
const HASH_PREFIX: &str = "__dead_letters-";
/// Kafka's limit.
const NAME_BYTES_MAX: usize = 249;

/// The name of a topic's own dead-letter topic.
#[must_use]
pub fn own_topic(source: &str) -> String {
    if NAME_PREFIX.len() + source.len() <= NAME_BYTES_MAX {
        return format!("{NAME_PREFIX}{source}");
    }
    let hash = BASE64_URL_SAFE_NO_PAD.encode(digest(&SHA256, source.as_bytes()));
    format!("{HASH_PREFIX}{hash}")
}

/// Whether this is the name of some topic's own dead-letter topic.
#[must_use]
pub fn is_own_topic(topic: &str) -> bool {
    topic.starts_with(NAME_PREFIX) || topic.starts_with(HASH_PREFIX)
}

/// The topic in which the records of `topic` were first stored, or `None` if a hash hides its name.
#[must_use]
pub fn origin(topic: &str) -> Option<&str> {
    Some(topic.trim_start_matches(NAME_PREFIX)).filter(|source| !source.starts_with(HASH_PREFIX))
}

/// An element of a group's list of the topics whose records are copied into the dead-letter topic that it names.
/// Whoever sets the list must be allowed to read them all.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CopiedTopics<'a> {
    Named(&'a str),
    Prefixed(&'a str),
}

impl<'a> CopiedTopics<'a> {
    /// The elements of a list such as `orders, fraud.*`.
    pub fn all_in(list: &'a str) -> impl Iterator<Item = Self> {
        let elements = list.split(',').map(str::trim).filter(|element| !element.is_empty());
        elements.map(|element| element.strip_suffix('*').map_or(Self::Named(element), Self::Prefixed))
    }

    /// Whether the records of a topic are copied. As in the ACLs, own dead letters count as their [`origin`].
    #[must_use]
    pub fn include(self, topic: &str) -> bool {
        origin(topic).is_some_and(|origin| match self {
            Self::Named(name) => origin == name,
            Self::Prefixed(prefix) => origin.starts_with(prefix),
        })
    }
}
