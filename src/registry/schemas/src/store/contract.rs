//! The metadata and rules that a schema may carry. The registry stores and merges them, and only
//! clients run the rules.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use md5::{Digest, Md5};
use serde::{Deserialize, Deserializer, Serialize};

/// The first node of a set of strings, as it is allocated. It has room for 11, however few there are.
const SET_BYTES: usize = 320;
/// The same for a map from strings to strings or sets.
const MAP_BYTES: usize = 640;

fn set_bytes(set: &BTreeSet<String>) -> usize {
    if set.is_empty() { 0 } else { SET_BYTES }
}

fn map_bytes<V>(map: &BTreeMap<String, V>) -> usize {
    if map.is_empty() { 0 } else { MAP_BYTES }
}

/// Clients send `null` for an empty collection.
pub(crate) fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(value: D) -> Result<T, D::Error> {
    Option::deserialize(value).map(Option::unwrap_or_default)
}

/// What a context's or a subject's settings can add to.
pub(crate) trait Layered: Clone + Default + PartialEq {
    /// Where both have a value, that of `upper` counts.
    fn cover_with(&mut self, upper: &Self);

    /// From the lowest layer to the highest. An empty result is `None`.
    fn merge(layers: [Option<&Self>; 3]) -> Option<Self> {
        let mut merged = Self::default();
        layers.into_iter().flatten().for_each(|layer| merged.cover_with(layer));
        (merged != Self::default()).then_some(merged)
    }
}

#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Metadata {
    /// By the path of a field.
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    tags: BTreeMap<String, BTreeSet<String>>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) properties: BTreeMap<String, String>,
    /// Names of properties.
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeSet::is_empty")]
    sensitive: BTreeSet<String>,
}

impl Layered for Metadata {
    fn cover_with(&mut self, upper: &Self) {
        self.tags.extend(upper.tags.clone());
        self.properties.extend(upper.properties.clone());
        self.sensitive.extend(upper.sensitive.clone());
    }
}

impl Metadata {
    /// Bytes that its collections take beside their strings.
    pub(super) fn collection_bytes(&self) -> usize {
        let sets: usize = self.tags.values().chain([&self.sensitive]).map(set_bytes).sum();
        sets + map_bytes(&self.tags) + map_bytes(&self.properties)
    }

    pub(super) fn hash_into(&self, digest: &mut Md5) {
        let tags = self
            .tags
            .iter()
            .flat_map(|(path, tags)| std::iter::once(path).chain(tags));
        let properties = self.properties.iter().flat_map(|(name, value)| [name, value]);
        (tags.chain(properties).chain(&self.sensitive)).for_each(|text| digest.update(text));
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
    lower.extend_from_slice(upper);
}

impl RuleSet {
    /// Bytes that its collections take beside their strings.
    pub(super) fn collection_bytes(&self) -> usize {
        let lists = [&self.migration_rules, &self.domain_rules, &self.encoding_rules];
        let of_rule = |rule: &Rule| set_bytes(&rule.tags) + map_bytes(&rule.params);
        // A list that has grown by doubling may be half empty.
        let places: usize = lists.iter().map(|rules| 2 * rules.len() * size_of::<Rule>()).sum();
        places + lists.into_iter().flatten().map(of_rule).sum::<usize>()
    }

    pub(super) fn hash_into(&self, digest: &mut Md5) {
        let rules = self.migration_rules.iter().chain(&self.domain_rules);
        rules
            .chain(&self.encoding_rules)
            .for_each(|rule| rule.hash_into(digest));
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
    tags: BTreeSet<String>,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    params: BTreeMap<String, String>,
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
    fn hash_into(&self, digest: &mut Md5) {
        let head = [&self.doc, &self.kind, &self.mode, &self.executor]
            .into_iter()
            .flatten();
        let params = self.params.iter().flat_map(|(name, value)| [name, value]);
        let tail = [&self.expr, &self.on_success, &self.on_failure].into_iter().flatten();
        digest.update(&self.name);
        (head.chain(&self.tags).chain(params).chain(tail)).for_each(|text| digest.update(text));
        digest.update([u8::from(self.disabled)]);
    }
}
