//! The drafts of JSON Schema, and which keywords they have.

use crate::ordered_json::Json;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Draft {
    V4,
    V6,
    V7,
    V2019,
    V2020,
}

impl Draft {
    /// The one that `$schema` names.
    pub(super) fn named_by(schema: &Json) -> Option<Self> {
        let address = schema.as_object()?.get("$schema")?.as_str()?;
        let drafts = [
            ("/draft-04/", Self::V4),
            ("/draft-06/", Self::V6),
            ("/draft-07/", Self::V7),
            ("/draft/2019-09/", Self::V2019),
            ("/draft/2020-12/", Self::V2020),
        ];
        (drafts.into_iter()).find_map(|(name, draft)| address.contains(name).then_some(draft))
    }

    /// The first draft in which a keyword constrains values, if any does. Later drafts are read with
    /// the keywords that they have dropped, such as `dependencies`, as most validators do.
    pub(super) fn first_with(keyword: &str) -> Option<Self> {
        Some(match keyword {
            "$ref"
            | "type"
            | "enum"
            | "format"
            | "minimum"
            | "maximum"
            | "exclusiveMinimum"
            | "exclusiveMaximum"
            | "multipleOf"
            | "minLength"
            | "maxLength"
            | "pattern"
            | "minItems"
            | "maxItems"
            | "uniqueItems"
            | "items"
            | "additionalItems"
            | "minProperties"
            | "maxProperties"
            | "properties"
            | "patternProperties"
            | "additionalProperties"
            | "required"
            | "dependencies"
            | "allOf"
            | "anyOf"
            | "oneOf"
            | "not" => Self::V4,
            "const" | "contains" | "propertyNames" => Self::V6,
            "if" | "contentEncoding" | "contentMediaType" => Self::V7,
            "$recursiveRef"
            | "dependentRequired"
            | "dependentSchemas"
            | "minContains"
            | "maxContains"
            | "unevaluatedItems"
            | "unevaluatedProperties"
            | "contentSchema" => Self::V2019,
            "$dynamicRef" | "prefixItems" => Self::V2020,
            _ => return None,
        })
    }

    /// Up to draft 7, a `$ref` replaces the other keywords of its object.
    pub(super) fn ignores_siblings_of_references(self) -> bool {
        self <= Self::V7
    }
}
