//! Keys and values as JSON, for the console. It runs on the thread that searches batches, which
//! must not wait for a registry: it uses the types that are loaded, and notes those that are
//! missing.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use millrace_layout::TOPIC;
use millrace_values::{Cache, Framed, Loaded, Subject, TypeId, ValueType};
use serde::{Deserialize, Serialize};

use super::{
    batches::Item,
    messages::{Question, RecordOrGap},
    needle::Needle,
    record::{self, Match, RecordField},
};

/// Most bytes of the JSON of one key or value. All of it is searched, but only its start is shown.
const JSON_BYTES_MAX: usize = 4 << 20;
/// Missing types of keys, and of values, that one pass through the records notes.
const MISSING_MAX: usize = 32;

/// A type to look up. A schema has the subject of the keys or values that name it.
pub(crate) type Missing = (Option<Subject>, TypeId);

/// The types that a node has loaded.
#[derive(Default, Debug)]
pub(crate) struct Types {
    schemas: Mutex<Cache>,
    layouts: Mutex<Cache>,
}

impl Types {
    /// The cache for a type. A registry that is down does not pause the lookups of layouts.
    pub(crate) fn cache(&self, id: TypeId) -> MutexGuard<'_, Cache> {
        let cache = match id {
            TypeId::Schema(_) => &self.schemas,
            TypeId::Layout(_) => &self.layouts,
        };
        cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A [`Question`] as it travels between nodes.
#[derive(Serialize, Deserialize, Debug)]
pub(crate) struct DecodingQuestion {
    #[serde(flatten)]
    pub(crate) question: Question,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) decode: Option<Decode>,
}

/// What to decode in addition to the records, or instead of them.
#[derive(Serialize, Deserialize, Clone, Debug)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Decode {
    /// The records' JSON. The asking node says whether its ACLs let the reader see descriptions.
    Records { may_read_layouts: bool },
    /// Only the rkyv description with this key.
    Description(String),
}

/// A key or value that names its type.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
#[serde(untagged)]
pub(crate) enum DecodedPart {
    Json {
        #[serde(flatten)]
        of: ValueType<'static>,
        /// The JSON as a string, because a browser's parser would round large numbers.
        text: String,
        /// Whether `text` is only the start.
        cut: bool,
    },
    Failed {
        error: String,
    },
}

/// What decoding adds to a record.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Decoded {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key_decoded: Option<DecodedPart>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value_decoded: Option<DecodedPart>,
    /// Whether the position and the excerpt of the record's match are those in the JSON.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    match_decoded: bool,
}

impl Decoded {
    /// About the bytes that it takes in memory.
    pub(super) fn weight(&self) -> usize {
        let weight = |part: &DecodedPart| match part {
            DecodedPart::Json { of, text, .. } => size_of::<Self>() + of.name.len() + text.len(),
            DecodedPart::Failed { error } => size_of::<Self>() + error.len(),
        };
        [&self.key_decoded, &self.value_decoded]
            .into_iter()
            .flatten()
            .map(weight)
            .sum()
    }

    fn set(&mut self, part: RecordField, decoded: DecodedPart) {
        match part {
            RecordField::Key => self.key_decoded = Some(decoded),
            RecordField::Value | RecordField::Header => self.value_decoded = Some(decoded),
        }
    }
}

/// Partition, offset and decoded parts of a record.
pub(crate) type DecodedAt = (u32, i64, Decoded);

/// An entry with its decoded parts, if it has any.
#[derive(Debug)]
pub(super) struct DecodedEntry {
    pub(super) entry: RecordOrGap,
    pub(super) decoded: Option<Box<Decoded>>,
}

impl DecodedEntry {
    pub(super) fn of(item: Item, decoding: Option<&Decoding>) -> Self {
        let decoded = decoding.zip(item.fields.as_ref().ok());
        Self {
            decoded: decoded.and_then(|(decoding, fields)| decoding.decode(fields, || decoding.is_late())),
            entry: item.into(),
        }
    }

    pub(super) fn weight(&self) -> usize {
        self.entry.weight() + self.decoded.as_deref().map_or(0, Decoded::weight)
    }

    /// The entry, after its decoded parts have gone to `all`.
    pub(super) fn split(self, all: &mut Vec<DecodedAt>) -> RecordOrGap {
        let place = self.entry.place;
        all.extend(
            self.decoded
                .map(|decoded| (place.partition, place.first_offset, *decoded)),
        );
        self.entry
    }
}

/// The records that a search could only look at as bytes, although they name a type.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(crate) struct Undecoded {
    pub(crate) records: u64,
    /// Why the first such record was not decoded.
    pub(crate) reason: String,
}

/// What a search finds in the JSON of a record.
pub(super) enum Searched {
    /// A type is not loaded yet, so the record has to be searched later.
    Missing,
    Done {
        found: Option<Match>,
        /// Why a part was not decoded.
        failure: Option<String>,
    },
}

/// One reader's pass through some records.
#[derive(Debug)]
pub(crate) struct Decoding {
    types: Arc<Types>,
    /// Those of the topic's values and keys.
    subjects: [Subject; 2],
    has_registry: bool,
    may_read_layouts: bool,
    /// No record of a page is decoded after this time. That bounds the time for a batch whose
    /// values each expand to the limit.
    deadline: Instant,
    /// The types of values, and apart from them those of keys: numeric keys look like ever new ids.
    missing: Mutex<[Vec<Missing>; 2]>,
}

impl Decoding {
    pub(crate) fn new(
        types: Arc<Types>,
        topic: &str,
        has_registry: bool,
        may_read_layouts: bool,
        deadline: Instant,
    ) -> Self {
        Self {
            types,
            subjects: [millrace_values::KeyOrValue::Value, millrace_values::KeyOrValue::Key]
                .map(|part| Subject::of(topic, part)),
            has_registry,
            may_read_layouts,
            deadline,
            missing: Mutex::default(),
        }
    }

    /// The types that should be loaded for another pass.
    pub(crate) fn missing(&self) -> Vec<Missing> {
        self.missing.lock().unwrap_or_else(PoisonError::into_inner).concat()
    }

    pub(super) fn is_late(&self) -> bool {
        Instant::now() >= self.deadline
    }

    /// The parts of a record that name a type. Without a registry, a schema id names none.
    pub(super) fn framed<'a>(&self, fields: &'a [u8]) -> impl Iterator<Item = (RecordField, Framed<'a>)> {
        let (key, value, headers) = record::split(fields);
        let key = key.and_then(|key| Framed::of(millrace_values::KeyOrValue::Key, key, headers.clone()));
        let value = value.and_then(|value| Framed::of(millrace_values::KeyOrValue::Value, value, headers));
        let parts = [
            key.map(|key| (RecordField::Key, key)),
            value.map(|value| (RecordField::Value, value)),
        ];
        (parts.into_iter().flatten())
            .filter(|(_, framed)| self.has_registry || matches!(framed.id(), TypeId::Layout(_)))
    }

    /// `None` if the type is missing.
    fn decoder(&self, part: RecordField, id: TypeId) -> Option<Loaded> {
        if matches!(id, TypeId::Layout(_)) && !self.may_read_layouts {
            return Some(Err(format!("an ACL must allow you to read the topic {TOPIC}").into()));
        }
        let index = usize::from(matches!(part, RecordField::Key));
        let subject = matches!(id, TypeId::Schema(_)).then_some(&self.subjects[index]);
        let loaded = self.types.cache(id).get(subject, id, Instant::now);
        if loaded.is_none() {
            let missing = &mut self.missing.lock().unwrap_or_else(PoisonError::into_inner)[index];
            let wanted = (subject.cloned(), id);
            if missing.len() < MISSING_MAX && !missing.contains(&wanted) {
                missing.push(wanted);
            }
        }
        loaded
    }

    fn decode(&self, fields: &[u8], is_late: impl Fn() -> bool) -> Option<Box<Decoded>> {
        let mut decoded: Option<Box<Decoded>> = None;
        for (part, framed) in self.framed(fields) {
            let shown = match is_late() {
                true => Err("the time for decoding has run out; choose fewer records".to_owned()),
                false => self.shown(part, &framed),
            };
            let shown = shown.unwrap_or_else(|reason| DecodedPart::Failed {
                error: format!("{}: {reason}", framed.id()),
            });
            decoded.get_or_insert_default().set(part, shown);
        }
        decoded
    }

    fn shown(&self, part: RecordField, framed: &Framed<'_>) -> Result<DecodedPart, String> {
        let decoder = self
            .decoder(part, framed.id())
            .ok_or("it is still being looked up; try again in a moment")?;
        let (decoder, mut json) = (decoder.map_err(|reason| reason.to_string())?, Vec::new());
        let of = decoder.write_json(framed, &mut json, JSON_BYTES_MAX);
        let of = of.map_err(|error| error.to_string())?.into_owned();
        let (text, cut) = record::shown(&json);
        Ok(DecodedPart::Json { of, text, cut })
    }

    /// Looks for a text in the JSON of a record's parts. `json` is a buffer.
    pub(super) fn search<'a>(
        &self,
        parts: impl Iterator<Item = (RecordField, Framed<'a>)>,
        needle: &Needle,
        json: &mut Vec<u8>,
    ) -> Searched {
        let (mut found, mut failure) = (None, None);
        for (part, framed) in parts {
            match self.write_json(part, &framed, json) {
                None => return Searched::Missing,
                Some(Ok(())) => found = found.or_else(|| needle.find_in(part, json)),
                Some(Err(reason)) => failure = Some(reason),
            }
        }
        Searched::Done { found, failure }
    }

    /// Replaces `json` with a key or value, or says why it cannot. `None` if its type is missing.
    pub(super) fn write_json(
        &self,
        part: RecordField,
        framed: &Framed<'_>,
        json: &mut Vec<u8>,
    ) -> Option<Result<(), String>> {
        let decoder = match framed.id() {
            TypeId::Schema(_) if !self.has_registry => Err("the console has no schema registry".into()),
            id => self.decoder(part, id)?,
        };
        json.clear();
        let written = decoder.map_err(|reason| reason.to_string()).and_then(|decoder| {
            let written = decoder.write_json(framed, json, JSON_BYTES_MAX);
            written.map(drop).map_err(|error| error.to_string())
        });
        Some(written.map_err(|reason| format!("{}: {reason}", framed.id())))
    }

    /// The decoded parts of a record that a search has found, even after the deadline.
    pub(super) fn of_match(&self, fields: &[u8], match_decoded: bool) -> Option<Box<Decoded>> {
        let mut decoded = self.decode(fields, || false)?;
        decoded.match_decoded = match_decoded;
        Some(decoded)
    }
}
