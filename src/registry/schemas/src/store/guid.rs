//! The GUIDs by which records name a schema. `_schemas` seldom has them, so each registry derives them, and
//! neither derivation may ever change.

use std::collections::BTreeMap;

use md5::{Digest, Md5};
use uuid::Uuid;

use super::schema::Schema;

/// How metadata and rules enter a GUID.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Derivation {
    /// That of Confluent's registry.
    Current,
    /// That of the feature levels up to 24.
    Early,
}

/// Both name the schema at every feature level. They are equal if it has neither metadata nor rules.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Guids {
    pub(crate) current: Uuid,
    /// The only one that a node of feature level 24 knows.
    pub(crate) early: Uuid,
}

impl Guids {
    /// Each is an MD5 of all parts. Two schemas can be made to share it, so it does not prove that they are equal.
    pub(crate) fn derived_from(schema: &Schema) -> Self {
        let mut digest = Md5::new_with_prefix(&schema.text);
        for reference in &schema.references {
            digest.update(&reference.name);
            digest.update(&reference.subject);
            digest.update(reference.version.to_be_bytes());
        }
        Self {
            current: finish(digest.clone(), schema, Derivation::Current),
            early: finish(digest, schema, Derivation::Early),
        }
    }

    /// Those of a version whose record has its GUID.
    pub(crate) fn stated(guid: Uuid) -> Self {
        Self {
            current: guid,
            early: guid,
        }
    }

    /// Those of a schema whose derived ones mean other types elsewhere. `texts` are those that it refers to, by name.
    /// An import derives them again, so this may not change either.
    pub(crate) fn with_referenced(self, texts: &BTreeMap<&str, &str>) -> Self {
        let mut digest = Md5::new_with_prefix(self.current);
        for (name, text) in texts {
            digest.update(Md5::digest(name));
            digest.update(Md5::digest(text));
        }
        Self::stated(Uuid::from_bytes(digest.finalize().into()))
    }

    pub(crate) fn both(self) -> [Uuid; 2] {
        [self.current, self.early]
    }
}

fn finish(mut digest: Md5, schema: &Schema, derivation: Derivation) -> Uuid {
    // It tells an empty part from an absent one.
    let mark: &[u8] = match derivation {
        Derivation::Current => &[1],
        Derivation::Early => &[],
    };
    if let Some(metadata) = &schema.metadata {
        digest.update(mark);
        metadata.hash_into(&mut digest, derivation);
    }
    if let Some(rule_set) = &schema.rule_set {
        digest.update(mark);
        rule_set.hash_into(&mut digest, derivation);
    }
    Uuid::from_bytes(digest.finalize().into())
}

impl Derivation {
    /// `items` come in the order of their names' bytes. Java sorts by UTF-16, in which an emoji precedes U+E000.
    pub(super) fn ordered<T>(self, items: impl IntoIterator<Item = T>, name_of: impl Fn(&T) -> &str) -> Vec<T> {
        let mut items = Vec::from_iter(items);
        if self == Self::Current {
            items.sort_by(|one, other| name_of(one).encode_utf16().cmp(name_of(other).encode_utf16()));
        }
        items
    }
}
