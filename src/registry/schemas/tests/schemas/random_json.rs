//! Random JSON Schemas and values. Both draw on a few names and scalars, so that they often meet.

use fastrand::Rng;
use serde_json::{Map, Value, json};

const DRAFTS: [(u32, &str); 5] = [
    (4, "http://json-schema.org/draft-04/schema#"),
    (6, "http://json-schema.org/draft-06/schema#"),
    (7, "http://json-schema.org/draft-07/schema#"),
    (2019, "https://json-schema.org/draft/2019-09/schema"),
    (2020, "https://json-schema.org/draft/2020-12/schema"),
];
const NAMES: [&str; 4] = ["a", "b", "ab", "c"];
const STRINGS: [&str; 7] = ["", "a", "b", "ab", "abc", "2027-01-08", "10.0.0.1"];
const PATTERNS: [&str; 5] = ["^a", "^b", "b$", "^ab?$", "^a|c"];
const TYPES: [&str; 7] = ["null", "boolean", "integer", "number", "string", "array", "object"];

/// Each family of schemas has keywords of one theme, beside those that combine schemas.
const THEMES: [&[&str]; 6] = [
    &[
        "minimum",
        "maximum",
        "exclusiveMinimum",
        "exclusiveMaximum",
        "multipleOf",
        "enum",
        "const",
        "type",
    ],
    &["minLength", "maxLength", "pattern", "format", "enum", "const", "type"],
    &[
        "items",
        "prefixItems",
        "additionalItems",
        "contains",
        "minContains",
        "maxContains",
        "minItems",
        "maxItems",
        "uniqueItems",
    ],
    &[
        "items",
        "prefixItems",
        "contains",
        "unevaluatedItems",
        "unevaluatedItems",
        "minItems",
        "minContains",
        "maxContains",
    ],
    &[
        "properties",
        "properties",
        "required",
        "patternProperties",
        "additionalProperties",
        "propertyNames",
        "minProperties",
        "maxProperties",
        "dependencies",
        "dependentRequired",
        "dependentSchemas",
    ],
    &[
        "properties",
        "properties",
        "required",
        "patternProperties",
        "unevaluatedProperties",
        "unevaluatedProperties",
        "dependentSchemas",
    ],
];
const COMBINING: [&str; 8] = ["allOf", "anyOf", "oneOf", "oneOf", "not", "if", "if", "then"];

pub(crate) struct Generator {
    rng: Rng,
    draft: u32,
    theme: usize,
}

impl Generator {
    pub(crate) fn new(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let theme = rng.usize(..THEMES.len());
        let has_unevaluated = THEMES[theme].iter().any(|keyword| keyword.starts_with("unevaluated"));
        let (draft, _) = DRAFTS[rng.usize(if has_unevaluated { 3 } else { 0 }..DRAFTS.len())];
        Self { rng, draft, theme }
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.rng.usize(..all.len())].clone()
    }

    fn several<T>(&mut self, count_max: usize, mut one: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.rng.usize(1..=count_max)).map(|_| one(self)).collect()
    }

    fn distinct(&mut self, count_max: usize, one: impl FnMut(&mut Self) -> Value) -> Value {
        let mut all = self.several(count_max, one);
        all.sort_by_key(Value::to_string);
        all.dedup();
        all.into()
    }

    /// The numbers are exact as doubles, with which the judge calculates.
    fn number(&mut self) -> Value {
        self.pick(&[
            json!(-1),
            json!(0),
            json!(1),
            json!(2),
            json!(4),
            json!(0.5),
            json!(1.5),
        ])
    }

    fn scalar(&mut self) -> Value {
        match self.rng.u8(..8) {
            0 => Value::Null,
            1 => self.rng.bool().into(),
            2..5 => self.number(),
            _ => self.pick(&STRINGS).into(),
        }
    }

    /// Mostly of the kind that the theme is about.
    pub(crate) fn value(&mut self, depth: u8) -> Value {
        let theme = if self.rng.u8(..8) == 0 {
            self.rng.usize(..THEMES.len())
        } else {
            self.theme
        };
        let count = self.rng.usize(..4);
        let part = |generator: &mut Self| match generator.rng.u8(..4) {
            0 if depth > 0 => generator.value(depth - 1),
            _ => generator.scalar(),
        };
        match theme {
            0 | 1 => self.scalar(),
            2 | 3 => (0..count).map(|_| part(self)).collect(),
            _ => (0..count).map(|_| (self.pick(&NAMES), part(self))).collect(),
        }
    }

    /// A schema with one definition, which `$ref` names.
    pub(crate) fn document(&mut self) -> Value {
        let mut document = self.schema(2);
        self.add_keyword(&mut document, 2);
        document["definitions"] = json!({ "shared": self.schema(1) });
        if let Some((_, address)) = DRAFTS.iter().find(|(draft, _)| *draft == self.draft)
            && (self.draft != 7 || self.rng.bool())
        {
            document["$schema"] = json!(address);
        }
        document
    }

    fn schema(&mut self, depth: u8) -> Value {
        let mut schema = json!({});
        for _ in 0..self.rng.u8(1..=depth + 1) {
            self.add_keyword(&mut schema, depth);
        }
        schema
    }

    /// The schema of a property or an item.
    fn part(&mut self, depth: u8) -> Value {
        match self.rng.u8(..12) {
            0..4 => json!({ "type": self.types() }),
            4..6 => json!({ "enum": self.distinct(3, Self::scalar) }),
            6 => json!({}),
            7 if self.draft > 4 => json!(false),
            8 => json!({ "$ref": self.pick(&["#", "#/definitions/shared"]) }),
            9 if depth > 0 => self.schema(depth - 1),
            _ => json!({ "type": "string" }),
        }
    }

    fn types(&mut self) -> Value {
        self.distinct(3, |generator| generator.pick(&TYPES).into())
    }

    fn names(&mut self) -> Value {
        self.distinct(2, |generator| generator.pick(&NAMES).into())
    }

    fn named(&mut self, names: &[&str], mut one: impl FnMut(&mut Self) -> Value) -> Value {
        let entries = self.several(2, |generator| (generator.pick(names), one(generator)));
        entries.into_iter().collect()
    }

    fn add_keyword(&mut self, schema: &mut Value, depth: u8) {
        let keyword = match self.rng.u8(..10) {
            0..3 if depth > 0 => self.pick(&COMBINING),
            // Only the top has that depth, so the definition does not apply itself.
            4 if depth == 2 && self.rng.bool() => "$ref",
            3 => "type",
            _ => self.pick(THEMES[self.theme]),
        };
        let inner = depth.saturating_sub(1);
        // These keywords matter mostly beside another.
        match keyword {
            "minContains" | "maxContains" if schema.get("contains").is_none() => schema["contains"] = self.part(0),
            "patternProperties" if self.rng.bool() => schema["additionalProperties"] = self.part(0),
            _ => {}
        }
        schema[keyword] = match keyword {
            "type" if self.rng.bool() => ["number", "string", "array", "array", "object", "object"][self.theme].into(),
            "type" => self.types(),
            "enum" => self.distinct(4, Self::scalar),
            "const" => self.scalar(),
            "exclusiveMinimum" | "exclusiveMaximum" if self.draft == 4 => {
                schema[keyword.replace("exclusiveM", "m")] = self.number();
                self.rng.bool().into()
            }
            "minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum" => self.number(),
            "multipleOf" => self.pick(&[json!(0.5), json!(1), json!(2), json!(4)]),
            "pattern" => self.pick(&PATTERNS).into(),
            "format" => self.pick(&["date", "ipv4", "colour"]).into(),
            "uniqueItems" => self.rng.bool().into(),
            "required" => self.names(),
            "properties" => self.named(&NAMES, |generator| generator.part(depth)),
            "patternProperties" => self.named(&PATTERNS, |generator| generator.part(depth)),
            "propertyNames" => {
                let choices = [
                    json!({ "maxLength": 1 }),
                    json!({ "pattern": self.pick(&PATTERNS) }),
                    json!({ "enum": self.names() }),
                ];
                self.pick(&choices)
            }
            "dependentRequired" => self.named(&NAMES, Self::names),
            "dependencies" if self.rng.bool() => self.named(&NAMES, Self::names),
            "dependencies" | "dependentSchemas" if depth == 0 => json!({}),
            "dependencies" | "dependentSchemas" => self.named(&NAMES, |generator| generator.schema(inner)),
            "prefixItems" => self.several(2, |generator| generator.part(depth)).into(),
            "items" if self.draft < 2020 && self.rng.bool() => {
                self.several(2, |generator| generator.part(depth)).into()
            }
            "additionalItems" | "additionalProperties" | "unevaluatedItems" | "unevaluatedProperties"
                if self.rng.bool() =>
            {
                json!(false)
            }
            "items"
            | "contains"
            | "additionalItems"
            | "additionalProperties"
            | "unevaluatedItems"
            | "unevaluatedProperties" => self.part(depth),
            "allOf" | "anyOf" | "oneOf" => self.several(3, |generator| generator.schema(inner)).into(),
            "if" => {
                let branch = self.pick(&["then", "else"]);
                schema[branch] = self.schema(inner);
                self.schema(inner)
            }
            "not" | "then" => self.schema(inner),
            "$ref" => "#/definitions/shared".into(),
            _ => self.rng.u8(..4).into(),
        };
    }

    /// Makes one small change somewhere in the document.
    pub(crate) fn change(&mut self, document: &mut Value) {
        if self.rng.u8(..30) == 0 && (6..2020).contains(&self.draft) && document.get("$schema").is_some() {
            // These drafts take the same spellings.
            document["$schema"] = self.pick(&DRAFTS[1..4]).1.into();
            return;
        }
        let mut places = Vec::new();
        collect_places(document, String::new(), &mut places);
        let schema = document.pointer_mut(&self.pick(&places)).expect("a place");
        let keywords = Vec::from_iter(
            members(schema)
                .keys()
                .filter(|name| !["definitions", "$schema"].contains(&name.as_str()))
                .cloned(),
        );
        if keywords.is_empty() || self.rng.u8(..3) == 0 {
            return self.add_keyword(schema, 1);
        }
        let keyword = self.pick(&keywords);
        match &mut schema[&keyword] {
            Value::Array(branches) if keyword.ends_with("Of") && self.rng.bool() => branches.push(self.schema(0)),
            Value::Array(entries) if entries.len() > 1 && self.rng.bool() => {
                _ = entries.remove(self.rng.usize(..entries.len()))
            }
            Value::Object(properties) if keyword == "properties" => {
                _ = properties.insert(self.pick(&NAMES).into(), self.part(0))
            }
            Value::Object(patterns) if keyword == "patternProperties" && self.rng.bool() => {
                _ = patterns.insert(self.pick(&PATTERNS).into(), self.part(0))
            }
            Value::Number(count) if count.is_u64() && self.rng.bool() => {
                *count = (count.as_u64().expect("a count") + 1).into()
            }
            _ if self.draft == 4 && keyword.ends_with("imum") => {}
            _ => _ = schema.as_object_mut().expect("an object").remove(&keyword),
        }
    }
}

fn members(schema: &Value) -> &Map<String, Value> {
    schema.as_object().expect("an object")
}

/// The pointers to all schemas that are objects.
fn collect_places(schema: &Value, pointer: String, places: &mut Vec<String>) {
    let Some(keywords) = schema.as_object() else { return };
    for (keyword, value) in keywords {
        let is_named = keyword.starts_with("dependen")
            || ["properties", "patternProperties", "definitions"].contains(&keyword.as_str());
        let mut visit = |inner, step: &str| collect_places(inner, format!("{pointer}/{keyword}{step}"), places);
        match value {
            Value::Object(named) if is_named => {
                named.iter().for_each(|(name, inner)| visit(inner, &format!("/{name}")))
            }
            Value::Array(listed) => {
                (listed.iter().enumerate()).for_each(|(index, inner)| visit(inner, &format!("/{index}")))
            }
            inner => visit(inner, ""),
        }
    }
    places.push(pointer);
}
