//! The settings of a subject or a context.

use serde::{Deserialize, Serialize};

use super::{
    contract::{Metadata, RuleSet},
    schema::weight_of,
};

/// Which earlier versions a new one must read, or be read by.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum Level {
    None,
    #[default]
    Backward,
    BackwardTransitive,
    Forward,
    ForwardTransitive,
    Full,
    FullTransitive,
}

impl Level {
    /// Whether the new schema must read the data of earlier ones.
    pub(crate) fn is_backward(self) -> bool {
        !matches!(self, Self::None | Self::Forward | Self::ForwardTransitive)
    }

    /// Whether earlier schemas must read the data of the new one.
    pub(crate) fn is_forward(self) -> bool {
        !matches!(self, Self::None | Self::Backward | Self::BackwardTransitive)
    }

    /// Whether all versions count, and not only the latest.
    pub(crate) fn is_transitive(self) -> bool {
        matches!(
            self,
            Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive
        )
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Mode {
    #[default]
    ReadWrite,
    ReadOnly,
    /// Of a context: no subject's own mode counts. Of the default or the global one: no context's either.
    #[serde(rename = "READONLY_OVERRIDE")]
    ReadOnlyOverride,
    /// Registrations bring their ids, and are not checked for compatibility.
    Import,
}

/// An absent value is inherited.
#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Config {
    #[serde(rename = "compatibilityLevel", skip_serializing_if = "Option::is_none")]
    pub(crate) level: Option<Level>,
    /// The subject to which requests for this one go.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) alias: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) normalize: Option<bool>,
    /// A property of the metadata. Only versions that have the same value for it are compared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) compatibility_group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) default_metadata: Option<Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) override_metadata: Option<Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) default_rule_set: Option<RuleSet>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) override_rule_set: Option<RuleSet>,
}

impl Config {
    /// Estimated bytes of memory.
    pub(crate) fn weight(&self) -> usize {
        let metadata = self.default_metadata.iter().chain(&self.override_metadata);
        let rule_sets = self.default_rule_set.iter().chain(&self.override_rule_set);
        let collections = (metadata.map(Metadata::collection_bytes)).chain(rule_sets.map(RuleSet::collection_bytes));
        weight_of(self) + collections.sum::<usize>()
    }

    pub(crate) fn or(self, inherited: Self) -> Self {
        Self {
            level: self.level.or(inherited.level),
            alias: self.alias.or(inherited.alias),
            normalize: self.normalize.or(inherited.normalize),
            compatibility_group: self.compatibility_group.or(inherited.compatibility_group),
            default_metadata: self.default_metadata.or(inherited.default_metadata),
            override_metadata: self.override_metadata.or(inherited.override_metadata),
            default_rule_set: self.default_rule_set.or(inherited.default_rule_set),
            override_rule_set: self.override_rule_set.or(inherited.override_rule_set),
        }
    }
}
