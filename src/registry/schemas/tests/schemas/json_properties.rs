//! Verdicts and encoding of random JSON Schemas, judged by the validator `boon`.

use std::collections::BTreeMap;

use boon::{Compiler, Draft, Schemas};
use serde_json::Value;

use crate::{
    json_schema::{encoder, verdict},
    random_json::Generator,
    registry::{Registry, body},
    seeds::seeds,
};

const VERSION_COUNT: usize = 5;
const VALUE_COUNT: usize = 120;
/// Valid values from which on a compatible pair counts as tested.
const VALID_COUNT_MIN: usize = 10;

const KEYWORDS: [&str; 24] = [
    "$ref",
    "additionalItems",
    "additionalProperties",
    "allOf",
    "anyOf",
    "const",
    "contains",
    "dependencies",
    "dependentRequired",
    "dependentSchemas",
    "else",
    "enum",
    "format",
    "maxContains",
    "multipleOf",
    "not",
    "oneOf",
    "pattern",
    "patternProperties",
    "prefixItems",
    "propertyNames",
    "then",
    "unevaluatedItems",
    "unevaluatedProperties",
];

/// Up to draft 7 the siblings of a `$ref` must be ignored, but boon checks a `const` among them.
fn remove_ignored_constants(schema: &mut Value) {
    match schema {
        Value::Object(members) => {
            if members.contains_key("$ref") {
                members.remove("const");
            }
            members.values_mut().for_each(remove_ignored_constants);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_ignored_constants),
        _ => {}
    }
}

/// For each value, whether the schema allows it.
fn judge(schema: &Value, values: &[Value]) -> Vec<bool> {
    let mut schema = schema.clone();
    if schema["$schema"].as_str().is_none_or(|draft| draft.contains("draft-0")) {
        remove_ignored_constants(&mut schema);
    }
    let mut compiler = Compiler::new();
    compiler.set_default_draft(Draft::V7);
    compiler
        .add_resource("test:///", schema.clone())
        .expect("a valid address");
    let mut schemas = Schemas::new();
    let root = (compiler.compile("test:///", &mut schemas)).unwrap_or_else(|error| panic!("{schema}: {error:#}"));
    values
        .iter()
        .map(|value| schemas.validate(value, root).is_ok())
        .collect()
}

struct Version {
    subject: String,
    schema: Value,
    is_valid: Vec<bool>,
}

/// Registers a schema and its changed versions, each in a subject of its own.
fn family(registry: &mut Registry, generator: &mut Generator, values: &[Value]) -> Vec<Version> {
    let mut schemas = vec![generator.document()];
    while schemas.len() < VERSION_COUNT {
        let mut changed = schemas[schemas.len() / 2].clone();
        generator.change(&mut changed);
        if !schemas.contains(&changed) {
            schemas.push(changed);
        }
    }
    let register = |(number, schema): (usize, Value)| {
        let subject = format!("t{number}");
        registry.register(&format!("{subject}-value"), &body("JSON", &schema));
        let is_valid = judge(&schema, values);
        Version {
            subject,
            schema,
            is_valid,
        }
    };
    schemas.into_iter().enumerate().map(register).collect()
}

#[derive(Default, Debug)]
struct Counts {
    pairs: usize,
    /// Pairs for which some value shows that they are incompatible.
    refuted: usize,
    compatible: usize,
    /// Compatible pairs with enough valid values, of which the new schema also refuses some.
    tested: usize,
    tested_by_keyword: BTreeMap<&'static str, usize>,
}

impl Counts {
    fn add_compatible(&mut self, old: &Version, new: &Version) {
        self.compatible += 1;
        if old.is_valid.iter().filter(|is_valid| **is_valid).count() >= VALID_COUNT_MIN && new.is_valid.contains(&false)
        {
            self.tested += 1;
            let text = new.schema.to_string();
            for keyword in KEYWORDS
                .into_iter()
                .filter(|keyword| text.contains(&format!("\"{keyword}\":")))
            {
                *self.tested_by_keyword.entry(keyword).or_default() += 1;
            }
        }
    }
}

#[test]
fn a_compatible_schema_accepts_every_value_of_the_old_one() {
    const SEED_COUNT: u64 = 200;
    let mut counts = Counts::default();
    for seed in seeds(SEED_COUNT) {
        let mut generator = Generator::new(seed);
        let values = Vec::from_iter((0..VALUE_COUNT).map(|_| generator.value(2)));
        let mut registry = Registry::default();
        let versions = family(&mut registry, &mut generator, &values);
        for old in &versions {
            for new in versions.iter().filter(|new| new.subject != old.subject) {
                let refused = (0..VALUE_COUNT).find(|index| old.is_valid[*index] && !new.is_valid[*index]);
                counts.pairs += 1;
                counts.refuted += usize::from(refused.is_some());
                if verdict(&mut registry, &old.subject, &body("JSON", &new.schema)).is_ok() {
                    let refused = refused.map(|index| values[index].to_string());
                    assert_eq!(refused, None, "seed {seed}:\nold {}\nnew {}", old.schema, new.schema);
                    counts.add_compatible(old, new);
                }
            }
            let mut described = old.schema.clone();
            described["description"] = "the same".into();
            assert_eq!(
                verdict(&mut registry, &old.subject, &body("JSON", &described)),
                Ok(()),
                "seed {seed}: {described}"
            );
        }
    }
    println!("{counts:?}");
    if seeds(SEED_COUNT).end - seeds(SEED_COUNT).start >= SEED_COUNT {
        assert!(
            counts.tested > counts.pairs / 5 && counts.refuted > counts.pairs / 6,
            "{counts:?}"
        );
        // A pair that the values do not refute may still be incompatible.
        assert!(
            counts.compatible > (counts.pairs - counts.refuted) * 2 / 3,
            "{counts:?}"
        );
        assert!(
            KEYWORDS
                .iter()
                .all(|keyword| counts.tested_by_keyword.get(keyword) >= Some(&20)),
            "{counts:?}"
        );
    }
}

#[test]
fn encoding_takes_exactly_the_values_that_a_schema_allows() {
    for seed in seeds(80) {
        let mut generator = Generator::new(seed);
        let values = Vec::from_iter((0..VALUE_COUNT).map(|_| generator.value(2)));
        let mut registry = Registry::default();
        for version in family(&mut registry, &mut generator, &values) {
            let encoder = encoder(&mut registry, &version.subject);
            for (value, is_valid) in values.iter().zip(version.is_valid) {
                let encoded = encoder.encode(value.to_string().as_bytes(), None);
                assert_eq!(
                    encoded.is_ok(),
                    is_valid,
                    "seed {seed}: {value} for {}: {encoded:?}",
                    version.schema
                );
            }
        }
    }
}
