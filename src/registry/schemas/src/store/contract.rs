//! The metadata and rules that a schema may carry. The registry stores and merges them, and only
//! clients run the rules.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};

use super::{
    guid::Derivation,
    lenient::{Text, or_default},
};

/// The property in which Confluent's registry keeps a version's own number.
const VERSION_PROPERTY: &str = "confluent:version";
/// What a rule without a kind or a mode has.
const DEFAULT_KIND: &str = "TRANSFORM";
const DEFAULT_MODE: &str = "WRITEREAD";

/// The first node of a set of strings, as it is allocated. It has room for 11, however few there are.
const SET_BYTES: usize = 320;
/// The same for a map from strings to strings or sets.
const MAP_BYTES: usize = 640;

fn set_bytes(set: &BTreeSet<Text>) -> usize {
    if set.is_empty() { 0 } else { SET_BYTES }
}

fn map_bytes<V>(map: &BTreeMap<String, V>) -> usize {
    if map.is_empty() { 0 } else { MAP_BYTES }
}

fn hash_set(digest: &mut Md5, set: &BTreeSet<Text>, derivation: Derivation) {
    for text in derivation.ordered(set, |text| &text.0) {
        digest.update(&text.0);
    }
}

fn hash_map(digest: &mut Md5, map: &BTreeMap<String, Text>, derivation: Derivation) {
    for (name, value) in derivation.ordered(map, |(name, _)| name.as_str()) {
        digest.update(name);
        digest.update(&value.0);
    }
}

/// What a context's or a subject's settings can add to.
pub(crate) trait Layered: Default {
    /// Where both have a value, that of `upper` counts.
    fn cover_with(&mut self, upper: &Self);

    /// From the lowest layer to the highest. An empty layer gives an empty result, which has another GUID than none.
    fn merge(layers: [Option<&Self>; 3]) -> Option<Self> {
        let mut merged: Option<Self> = None;
        for layer in layers.into_iter().flatten() {
            merged.get_or_insert_default().cover_with(layer);
        }
        merged
    }
}

#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Metadata {
    /// By the path of a field.
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    tags: BTreeMap<String, BTreeSet<Text>>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    properties: BTreeMap<String, Text>,
    /// Names of properties.
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeSet::is_empty")]
    sensitive: BTreeSet<Text>,
}

impl Layered for Metadata {
    fn cover_with(&mut self, upper: &Self) {
        self.tags.extend(upper.tags.clone());
        self.properties.extend(upper.properties.clone());
        self.sensitive.extend(upper.sensitive.clone());
    }
}

impl Metadata {
    pub(super) fn property(&self, name: &str) -> Option<&str> {
        self.properties.get(name).map(|value| value.0.as_str())
    }

    /// Keeps the property with the version's number true, if there is one.
    pub(crate) fn renumber(&mut self, number: i32) {
        if let Some(value) = self.properties.get_mut(VERSION_PROPERTY) {
            *value = Text(number.to_string());
        }
    }

    /// Whether both say the same, apart from the version's number.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        let counts = |(name, _): &(&String, &Text)| *name != VERSION_PROPERTY;
        let others = other.properties.iter().filter(counts);
        self.tags == other.tags && self.sensitive == other.sensitive && self.properties.iter().filter(counts).eq(others)
    }

    /// Bytes that its collections take beside their strings.
    pub(super) fn collection_bytes(&self) -> usize {
        let sets: usize = self.tags.values().chain([&self.sensitive]).map(set_bytes).sum();
        sets + map_bytes(&self.tags) + map_bytes(&self.properties)
    }

    pub(super) fn hash_into(&self, digest: &mut Md5, derivation: Derivation) {
        for (path, tags) in derivation.ordered(&self.tags, |(path, _)| path.as_str()) {
            digest.update(path);
            hash_set(digest, tags, derivation);
        }
        hash_map(digest, &self.properties, derivation);
        hash_set(digest, &self.sensitive, derivation);
    }
}

#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RuleSet {
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    migration_rules: Vec<Rule>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    domain_rules: Vec<Rule>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    encoding_rules: Vec<Rule>,
    #[serde(skip_serializing_if = "Option::is_none")]
    enable_at: Option<String>,
}

impl Layered for RuleSet {
    fn cover_with(&mut self, upper: &Self) {
        cover_rules(&mut self.migration_rules, &upper.migration_rules);
        cover_rules(&mut self.domain_rules, &upper.domain_rules);
        cover_rules(&mut self.encoding_rules, &upper.encoding_rules);
        self.enable_at = upper.enable_at.clone().or(self.enable_at.take());
    }
}

fn cover_rules(lower: &mut Vec<Rule>, upper: &[Rule]) {
    let replaced: HashSet<&str> = upper.iter().map(|rule| rule.name.as_str()).collect();
    lower.retain(|rule| !replaced.contains(rule.name.as_str()));
    // Clients run no rule that lacks its kind or its mode.
    lower.extend(upper.iter().map(|rule| Rule {
        kind: Some(rule.kind().to_owned()),
        mode: Some(rule.mode().to_owned()),
        ..rule.clone()
    }));
}

impl RuleSet {
    fn lists(&self) -> [&[Rule]; 3] {
        [&self.migration_rules, &self.domain_rules, &self.encoding_rules]
    }

    /// `executor` is the `type` of a rule.
    pub(crate) fn has_rule_for(&self, executor: &str) -> bool {
        let mut rules = self.lists().into_iter().flatten();
        rules.any(|rule| rule.executor.as_deref() == Some(executor))
    }

    /// Whether both say the same, with their defaults or without.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        let are_alike = |(rules, others): (&[Rule], &[Rule])| {
            rules.len() == others.len() && rules.iter().zip(others).all(|(rule, other)| rule.is_like(other))
        };
        self.enable_at == other.enable_at && self.lists().into_iter().zip(other.lists()).all(are_alike)
    }

    /// Bytes that its collections take beside their strings.
    pub(super) fn collection_bytes(&self) -> usize {
        let lists = self.lists();
        let of_rule = |rule: &Rule| set_bytes(&rule.tags) + map_bytes(&rule.params);
        // A list that has grown by doubling may be half empty.
        let places: usize = lists.iter().map(|rules| 2 * rules.len() * size_of::<Rule>()).sum();
        places + lists.into_iter().flatten().map(of_rule).sum::<usize>()
    }

    pub(super) fn hash_into(&self, digest: &mut Md5, derivation: Derivation) {
        for rule in self.lists().into_iter().flatten() {
            rule.hash_into(digest, derivation);
        }
        self.enable_at.iter().for_each(|text| digest.update(text));
    }
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rule {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    doc: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mode: Option<String>,
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    executor: Option<String>,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "BTreeSet::is_empty")]
    tags: BTreeSet<Text>,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    params: BTreeMap<String, Text>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expr: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    on_success: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    on_failure: Option<String>,
    #[serde(default, deserialize_with = "or_default")]
    disabled: bool,
}

impl Rule {
    fn kind(&self) -> &str {
        self.kind.as_deref().unwrap_or(DEFAULT_KIND)
    }

    fn mode(&self) -> &str {
        self.mode.as_deref().unwrap_or(DEFAULT_MODE)
    }

    fn is_like(&self, other: &Self) -> bool {
        self.name == other.name
            && self.doc == other.doc
            && self.kind() == other.kind()
            && self.mode() == other.mode()
            && self.executor == other.executor
            && self.tags == other.tags
            && self.params == other.params
            && self.expr == other.expr
            && self.on_success == other.on_success
            && self.on_failure == other.on_failure
            && self.disabled == other.disabled
    }

    fn hash_into(&self, digest: &mut Md5, derivation: Derivation) {
        digest.update(&self.name);
        self.doc.iter().for_each(|text| digest.update(text));
        let kind_and_mode = match derivation {
            Derivation::Current => [Some(self.kind()), Some(self.mode())],
            Derivation::Early => [self.kind.as_deref(), self.mode.as_deref()],
        };
        kind_and_mode.into_iter().flatten().for_each(|text| digest.update(text));
        self.executor.iter().for_each(|text| digest.update(text));
        hash_set(digest, &self.tags, derivation);
        hash_map(digest, &self.params, derivation);
        let actions = [&self.expr, &self.on_success, &self.on_failure];
        actions.into_iter().flatten().for_each(|text| digest.update(text));
        if self.disabled || derivation == Derivation::Early {
            digest.update([u8::from(self.disabled)]);
        }
    }
}
