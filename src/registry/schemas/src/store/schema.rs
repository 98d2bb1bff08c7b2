//! What an id names, and a version of a subject.

use std::sync::{Arc, OnceLock};

use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    contract::{Metadata, RuleSet},
    subject::{Context, Subject, VersionName},
};
use crate::formats::Format;

/// Estimated bytes of a string or a small struct, with its place in a collection.
const ELEMENT_BYTES: usize = 100;

/// Within a context, equal schemas have one id.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Schema {
    pub(crate) format: Format,
    pub(crate) text: String,
    pub(crate) references: Vec<Reference>,
    pub(crate) metadata: Option<Box<Metadata>>,
    pub(crate) rule_set: Option<Box<RuleSet>>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Reference {
    pub(crate) name: String,
    pub(crate) subject: String,
    pub(crate) version: i32,
}

impl Reference {
    /// `context` is that of the schema which has the reference.
    pub(crate) fn target(&self, context: &Context) -> VersionName {
        Subject::parse(&self.subject, context).version(self.version)
    }
}

impl Schema {
    /// The MD5 of all parts. Two schemas can be made to share it, so it does not prove that they are
    /// equal.
    pub(crate) fn guid(&self) -> Uuid {
        let mut digest = Md5::new();
        digest.update(&self.text);
        for reference in &self.references {
            digest.update(&reference.name);
            digest.update(&reference.subject);
            digest.update(reference.version.to_be_bytes());
        }
        self.metadata
            .iter()
            .for_each(|metadata| metadata.hash_into(&mut digest));
        self.rule_set
            .iter()
            .for_each(|rule_set| rule_set.hash_into(&mut digest));
        Uuid::from_bytes(digest.finalize().into())
    }

    /// Whether both have the same metadata and rules.
    pub(crate) fn has_contract_of(&self, other: &Self) -> bool {
        self.metadata == other.metadata && self.rule_set == other.rule_set
    }

    /// Estimated bytes of its strings, by which a schema and a list of schemas are limited.
    pub(crate) fn weight(&self) -> usize {
        let references = self.references.iter().map(weight_of).sum::<usize>();
        let metadata = self.metadata.as_ref().map_or(0, weight_of);
        let rule_set = self.rule_set.as_ref().map_or(0, weight_of);
        2 * ELEMENT_BYTES + self.text.len() + references + metadata + rule_set
    }
}

/// Estimates the memory of a value's strings from its JSON, in which each has two quotes.
pub(super) fn weight_of(value: &impl Serialize) -> usize {
    let json = serde_json::to_vec(value).expect("all keys are strings");
    json.len() + json.iter().filter(|byte| **byte == b'"').count() * ELEMENT_BYTES / 2
}

#[derive(Debug)]
pub(crate) struct Version {
    pub(crate) id: i32,
    /// That of the schema, unless another registry has stored its own.
    pub(crate) guid: Uuid,
    pub(crate) schema: Arc<Schema>,
    /// A softly deleted version is still served by its id.
    pub(crate) is_deleted: bool,
    /// Caches the MD5 of the normalized text, which is `None` if the text cannot be parsed.
    pub(crate) normalized_digest: OnceLock<Option<[u8; 16]>>,
    /// The digest of a request's schema that was printed as this text. Each client sends its schema when it starts.
    pub(crate) sent_as: OnceLock<[u8; 32]>,
}

impl Version {
    pub(crate) fn new(id: i32, schema: Schema) -> Self {
        Self {
            id,
            guid: schema.guid(),
            schema: Arc::new(schema),
            is_deleted: false,
            normalized_digest: OnceLock::new(),
            sent_as: OnceLock::new(),
        }
    }

    /// Estimated bytes of memory, with the entries of the store's indexes.
    pub(crate) fn weight(&self, subject: &Subject) -> usize {
        let schema = &self.schema;
        let names = subject.name.len() + subject.context.name().len();
        let metadata = schema.metadata.as_deref().map_or(0, Metadata::collection_bytes);
        let rule_set = schema.rule_set.as_deref().map_or(0, RuleSet::collection_bytes);
        // The allocator rounds a length up, by an eighth on average.
        let rounding = schema.text.len() / 8;
        6 * ELEMENT_BYTES + names + schema.weight() + metadata + rule_set + rounding
    }
}
