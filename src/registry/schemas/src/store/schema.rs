//! What an id names, and a version of a subject.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};

use serde::{Deserialize, Serialize};

use super::{
    contract::{Metadata, RuleSet},
    guid::Guids,
    lenient,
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

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct Reference {
    pub(crate) name: String,
    pub(crate) subject: String,
    #[serde(deserialize_with = "lenient::number")]
    pub(crate) version: i32,
}

impl Reference {
    /// `context` is that of the schema which has the reference.
    pub(crate) fn target(&self, context: &Context) -> VersionName {
        Subject::parse(&self.subject, context).version(self.version)
    }
}

impl Schema {
    /// Whether both have the same text, and refer to the same versions from `context`.
    pub(super) fn means(&self, other: &Self, context: &Context) -> bool {
        let targets = |schema: &Self| BTreeSet::from_iter(schema.references.iter().map(|one| one.target(context)));
        self.text == other.text && targets(self) == targets(other)
    }

    /// A property of its metadata.
    pub(crate) fn property(&self, name: &str) -> Option<&str> {
        self.metadata.as_ref()?.property(name)
    }

    /// Empty metadata is like none.
    pub(crate) fn has_metadata_of(&self, other: &Self) -> bool {
        let none = Metadata::default();
        let metadata = self.metadata.as_deref().unwrap_or(&none);
        metadata.is_like(other.metadata.as_deref().unwrap_or(&none))
    }

    /// An empty rule set is like none.
    pub(crate) fn has_rules_of(&self, other: &Self) -> bool {
        let none = RuleSet::default();
        let rule_set = self.rule_set.as_deref().unwrap_or(&none);
        rule_set.is_like(other.rule_set.as_deref().unwrap_or(&none))
    }

    pub(crate) fn has_contract_of(&self, other: &Self) -> bool {
        self.has_metadata_of(other) && self.has_rules_of(other)
    }

    /// Whether a client could use either in place of the other.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        self.format == other.format
            && self.text == other.text
            && self.references == other.references
            && self.has_contract_of(other)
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
    /// Those of the schema, unless the record states one.
    pub(crate) guids: Guids,
    /// Another schema had the id first, so the id names this one only together with its subject.
    pub(crate) repeats_id: bool,
    pub(crate) schema: Arc<Schema>,
    /// A softly deleted version is still served by its id.
    pub(crate) is_deleted: bool,
    /// Caches the MD5 of the normal form, which is `None` if the text cannot be parsed.
    pub(crate) normalized_digest: OnceLock<Option<[u8; 16]>>,
    /// The digest of a request's schema that was printed as this text. Each client sends its schema when it starts.
    pub(crate) sent_as: OnceLock<[u8; 32]>,
}

impl Version {
    pub(crate) fn new(id: i32, schema: Schema) -> Self {
        Self {
            id,
            guids: Guids::derived_from(&schema),
            repeats_id: false,
            schema: Arc::new(schema),
            is_deleted: false,
            normalized_digest: OnceLock::new(),
            sent_as: OnceLock::new(),
        }
    }

    /// Takes the schema of a like version as that is stored, and so its GUIDs.
    pub(crate) fn adopt(&mut self, like: &Self) {
        self.schema = Arc::clone(&like.schema);
        self.guids = like.guids;
    }

    /// Estimated bytes of memory, with the entries of the store's indexes.
    pub(crate) fn weight(&self, subject: &Subject) -> usize {
        let schema = &self.schema;
        let names = subject.name.len() + subject.context.name().len();
        let metadata = schema.metadata.as_deref().map_or(0, Metadata::collection_bytes);
        let rule_set = schema.rule_set.as_deref().map_or(0, RuleSet::collection_bytes);
        // The allocator rounds a length up, by an eighth on average.
        let rounding = schema.text.len() / 8;
        7 * ELEMENT_BYTES + names + schema.weight() + metadata + rule_set + rounding
    }
}
