//! The constraints of a JSON Schema, in one form for all drafts.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{number::Number, pattern::Pattern};
use crate::ordered_json::Json;

/// An index of [`Graph::nodes`].
pub type NodeId = usize;

/// The schema `true`.
pub const ANYTHING: NodeId = 0;
/// The schema `false`.
pub const NOTHING: NodeId = 1;

pub struct Graph {
    pub nodes: Vec<SchemaNode>,
    pub root: NodeId,
    /// Whether some keywords were left out that would count if a missing `$schema` meant 2020-12.
    pub depends_on_default_draft: bool,
    /// Whether any node has `unevaluatedProperties` or `unevaluatedItems`.
    pub(super) has_unevaluated: bool,
}

/// A set of JSON's types.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Types(u8);

impl Types {
    pub const NONE: Self = Self(0);
    pub const NULL: Self = Self(1);
    pub const BOOLEAN: Self = Self(1 << 1);
    pub const INTEGER: Self = Self(1 << 2);
    /// Numbers that are not integers.
    pub const FRACTION: Self = Self(1 << 3);
    pub const STRING: Self = Self(1 << 4);
    pub const ARRAY: Self = Self(1 << 5);
    pub const OBJECT: Self = Self(1 << 6);
    pub const NUMBER: Self = Self::INTEGER.with(Self::FRACTION);
    pub const ALL: Self = Self((1 << 7) - 1);

    /// The name of each bit.
    const NAMES: [&str; 7] = ["null", "boolean", "integer", "number", "string", "array", "object"];

    pub(super) fn named(name: &str) -> Option<Self> {
        let bit = Self::NAMES.iter().position(|known| *known == name)?;
        Some(if name == "number" { Self::NUMBER } else { Self(1 << bit) })
    }

    pub fn of(value: &Json) -> Self {
        match value {
            Json::Null => Self::NULL,
            Json::Bool(_) => Self::BOOLEAN,
            Json::Number(text) if Number::parse(text).is_integer() => Self::INTEGER,
            Json::Number(_) => Self::FRACTION,
            Json::String(_) => Self::STRING,
            Json::Array(_) => Self::ARRAY,
            Json::Object(_) => Self::OBJECT,
        }
    }

    pub const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub fn within(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    pub fn overlaps(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub fn singles(self) -> impl Iterator<Item = Self> {
        let all = (0..Self::NAMES.len()).map(|bit| Self(1 << bit));
        all.filter(move |single| self.overlaps(*single))
    }

    pub fn describe(self) -> String {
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

impl Default for Types {
    fn default() -> Self {
        Self::ALL
    }
}

/// A `minimum` or a `maximum`.
#[derive(PartialEq, Eq, Hash, Debug)]
pub struct NumberBound {
    pub value: Number,
    pub is_exclusive: bool,
    /// How the allowed numbers compare with `value`.
    pub inward: Ordering,
}

impl NumberBound {
    pub fn keyword(&self) -> &'static str {
        match (self.inward, self.is_exclusive) {
            (Ordering::Less, false) => "maximum",
            (Ordering::Less, true) => "exclusiveMaximum",
            (_, false) => "minimum",
            (_, true) => "exclusiveMinimum",
        }
    }

    pub fn allows(&self, number: &Number) -> bool {
        let order = number.cmp(&self.value);
        order == self.inward || order.is_eq() && !self.is_exclusive
    }
}

/// The bounds of a length or a count. The default allows all.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Count {
    pub min: u64,
    pub max: u64,
}

impl Default for Count {
    fn default() -> Self {
        Self { min: 0, max: u64::MAX }
    }
}

/// A constraint of which only the name is known. Validators differ in which of them they check.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Label {
    pub keyword: &'static str,
    pub name: String,
    /// The types that it constrains.
    pub types: Types,
    /// Whether its draft expects validators to check it.
    pub is_asserted: bool,
}

/// The keywords that contain no schema. The default allows all.
#[derive(Default, PartialEq, Eq, Hash)]
pub struct Assertions {
    /// Those that `type`, `enum` and `const` all allow.
    pub types: Types,
    /// `enum` and `const`, each value in its [one spelling](spelling).
    pub values: Option<BTreeSet<String>>,
    pub labels: Vec<Label>,

    pub bounds: Vec<NumberBound>,
    pub multiple_of: Option<Number>,

    pub length: Count,
    pub pattern: Option<Arc<Pattern>>,

    pub item_count: Count,
    pub has_unique_items: bool,

    pub property_count: Count,
    pub required: BTreeSet<String>,
}

/// Keywords by which the schemas that hold depend on the value.
pub enum Choice {
    AnyOf(Vec<NodeId>),
    OneOf(Vec<NodeId>),
    /// `if`, or a dependency, whose test is that a property is present.
    Condition {
        /// The keyword that `then` comes from.
        keyword: &'static str,
        test: NodeId,
        then: NodeId,
        otherwise: NodeId,
    },
}

#[derive(Clone, Copy)]
pub struct Contains {
    pub schema: NodeId,
    pub count: Count,
    /// Whether `unevaluatedItems` leaves out the items that satisfy `schema`, as from 2020-12 on.
    pub evaluates: bool,
}

/// The default allows all. A choice and a `contains` each have a node of their own, in `all_of`.
///
/// An absent schema differs from `true` in that it leaves properties or items unevaluated.
#[derive(Default)]
pub struct SchemaNode {
    pub asserts: Assertions,
    /// The bytes of the keywords that `asserts` come from, as a measure of work.
    pub asserted_bytes: usize,

    pub first_items: Vec<NodeId>,
    pub other_items: Option<NodeId>,
    pub unevaluated_items: Option<NodeId>,
    pub contains: Option<Contains>,

    pub properties: BTreeMap<String, NodeId>,
    /// In the order of their texts.
    pub pattern_properties: Vec<(Arc<Pattern>, NodeId)>,
    pub other_properties: Option<NodeId>,
    pub unevaluated_properties: Option<NodeId>,
    pub property_names: Option<NodeId>,

    /// `allOf` and `$ref`.
    pub all_of: Vec<NodeId>,
    pub choice: Option<Choice>,
    pub not: Option<NodeId>,
}

impl SchemaNode {
    pub fn item(&self, index: usize) -> Option<NodeId> {
        self.first_items.get(index).copied().or(self.other_items)
    }

    /// The branches of its `anyOf` or `oneOf`.
    pub fn alternatives(&self) -> &[NodeId] {
        match &self.choice {
            Some(Choice::AnyOf(branches) | Choice::OneOf(branches)) => branches,
            _ => &[],
        }
    }

    /// All schemas of its choice.
    pub fn branches(&self) -> Vec<NodeId> {
        match &self.choice {
            Some(Choice::Condition {
                test, then, otherwise, ..
            }) => vec![*test, *then, *otherwise],
            _ => self.alternatives().to_vec(),
        }
    }
}

/// A text that equal values share: `1.0` is `1`, and the order of members does not count.
pub(super) fn spelling(value: &Json) -> String {
    let mut value = value.clone();
    value.sort();
    value.respell_numbers(|text| Number::parse(text).to_string());
    value.to_string()
}
