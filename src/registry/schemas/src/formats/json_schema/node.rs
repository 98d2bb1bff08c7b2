//! The constraints of a JSON Schema, in one form for all drafts.

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use regex_lite::Regex;

/// An index of [`Graph::nodes`].
pub(super) type NodeId = usize;

/// The schema `true`.
pub(super) const ANYTHING: NodeId = 0;
/// The schema `false`.
pub(super) const NOTHING: NodeId = 1;

pub(crate) struct Graph {
    pub(super) nodes: Vec<SchemaNode>,
    pub(super) root: NodeId,
}

/// A set of JSON's types.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Types(u8);

impl Types {
    pub(super) const NONE: Self = Self(0);
    pub(super) const NULL: Self = Self(1);
    pub(super) const BOOLEAN: Self = Self(1 << 1);
    pub(super) const INTEGER: Self = Self(1 << 2);
    /// Numbers that are not integers.
    pub(super) const FRACTION: Self = Self(1 << 3);
    pub(super) const STRING: Self = Self(1 << 4);
    pub(super) const ARRAY: Self = Self(1 << 5);
    pub(super) const OBJECT: Self = Self(1 << 6);
    pub(super) const NUMBER: Self = Self::INTEGER.with(Self::FRACTION);
    pub(super) const ALL: Self = Self((1 << 7) - 1);

    /// The name of each bit.
    const NAMES: [&str; 7] = ["null", "boolean", "integer", "number", "string", "array", "object"];

    pub(super) fn named(name: &str) -> Option<Self> {
        let bit = Self::NAMES.iter().position(|known| *known == name)?;
        Some(if name == "number" { Self::NUMBER } else { Self(1 << bit) })
    }

    pub(super) const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(super) fn within(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub(super) fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    pub(super) fn overlaps(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub(super) fn singles(self) -> impl Iterator<Item = Self> {
        let all = (0..Self::NAMES.len()).map(|bit| Self(1 << bit));
        all.filter(move |single| self.overlaps(*single))
    }

    pub(super) fn describe(self) -> String {
        if self == Self::ALL {
            return "value".to_owned();
        }
        let shown = if self.overlaps(Self::FRACTION) {
            self.without(Self::INTEGER)
        } else {
            self
        };
        let names = shown.singles().map(|single| Self::NAMES[single.0.ilog2() as usize]);
        names.collect::<Vec<_>>().join(" or ")
    }
}

/// A `minimum` or a `maximum`.
#[derive(Clone, Copy, Debug)]
pub(super) struct NumberBound {
    pub(super) value: f64,
    /// The value, if it is an integer. A double cannot tell large integers apart.
    pub(super) integer: Option<i128>,
    pub(super) is_exclusive: bool,
}

/// The bounds of a length or a count.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Count {
    pub(super) min: u64,
    pub(super) max: Option<u64>,
}

/// An entry of `patternProperties`.
pub(super) struct PatternProperty {
    /// `None` if the library lacks a feature of the pattern, which then matches no listed property.
    pub(super) regex: Option<Regex>,
    pub(super) schema: NodeId,
}

/// The default has no constraint but `types`.
#[derive(Default)]
pub(super) struct SchemaNode {
    /// `None` allows all.
    pub(super) types: Option<Types>,
    /// `enum` or `const`: each value in one spelling, and its type.
    pub(super) values: Option<BTreeMap<String, Types>>,
    pub(super) has_default: bool,

    pub(super) minimums: Vec<NumberBound>,
    pub(super) maximums: Vec<NumberBound>,
    pub(super) multiple_of: Option<f64>,

    pub(super) length: Count,
    pub(super) pattern: Option<String>,

    pub(super) item_count: Count,
    pub(super) has_unique_items: bool,
    pub(super) first_items: Vec<NodeId>,
    pub(super) other_items: NodeId,

    pub(super) property_count: Count,
    pub(super) properties: IndexMap<String, NodeId>,
    pub(super) pattern_properties: BTreeMap<String, PatternProperty>,
    pub(super) other_properties: NodeId,
    pub(super) required: BTreeSet<String>,
    pub(super) dependent_required: BTreeMap<String, BTreeSet<String>>,
    pub(super) dependent_schemas: BTreeMap<String, NodeId>,

    /// `allOf` and `$ref`.
    pub(super) all_of: Vec<NodeId>,
    /// `anyOf` or `oneOf`. It is empty if the schema has neither.
    pub(super) any_of: Vec<NodeId>,
    /// Whether `any_of` is a `oneOf`, of which a value satisfies exactly one branch.
    pub(super) is_one_of: bool,
    pub(super) not: Option<NodeId>,
}

impl SchemaNode {
    pub(super) fn types(&self) -> Types {
        self.types.unwrap_or(Types::ALL)
    }

    pub(super) fn item(&self, index: usize) -> NodeId {
        self.first_items.get(index).copied().unwrap_or(self.other_items)
    }

    /// The schema of the properties that match `pattern` and are not listed.
    pub(super) fn properties_like(&self, pattern: &str) -> NodeId {
        (self.pattern_properties.get(pattern)).map_or(self.other_properties, |entry| entry.schema)
    }
}
