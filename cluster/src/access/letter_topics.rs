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
