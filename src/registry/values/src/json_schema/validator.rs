//! Validates the values that are encoded.

use std::collections::HashMap;

use boon::{Compiler, SchemaIndex, Schemas, SchemeUrlLoader};
use serde_json::{Value, json};

use super::{
    compile::{Options, compile},
    draft::Draft,
    node::{Graph, Label},
    pattern::PatternLimits,
    steps::Steps,
    validate::{Failure, Outcome, validate},
};
use crate::{
    avro::Strictness,
    error::SchemaError,
    misfit::{Misfit, Problem},
    ordered_json::Json,
};

/// Steps of compiling a schema, and of validating a value.
const STEPS_START: usize = 1 << 24;
/// Further steps for each byte of the value.
const STEPS_PER_BYTE: usize = 1_024;

const OPTIONS: Options = Options {
    strictness: Strictness::Stored,
    // As in Confluent's serializer for Java.
    default_draft: Draft::V7,
    pattern_limits: PatternLimits {
        automaton_bytes_max: 64 << 20,
        backtracks_max: 1_000_000,
    },
};

/// A compiled schema.
pub(crate) struct Validator {
    graph: Graph,
    /// For each format and meta-schema that is checked, a schema that has nothing else.
    labels: HashMap<Label, SchemaIndex>,
    label_schemas: Schemas,
}

impl Validator {
    pub(crate) fn of(references: &[(String, String)], root: &str) -> Result<Self, SchemaError> {
        let documents = references
            .iter()
            .map(|(name, text)| Ok((name.as_str(), Json::parse(text)?)));
        let documents: Vec<_> = documents.collect::<Result<_, SchemaError>>()?;
        let graph = compile(&Json::parse(root)?, &documents, OPTIONS, &mut Steps::new(STEPS_START));
        let graph = graph.map_err(SchemaError::invalid)?;

        let mut compiler = Compiler::new();
        compiler.set_default_draft(boon::Draft::V7);
        // The library's own loader reads files.
        compiler.use_loader(Box::new(SchemeUrlLoader::new()));
        let mut labels = HashMap::new();
        let mut label_schemas = Schemas::new();
        for (number, label) in graph.nodes.iter().flat_map(|node| &node.asserts.labels).enumerate() {
            if !label.is_asserted || labels.contains_key(label) {
                continue;
            }
            let address = format!("label:///{number}/");
            (compiler.add_resource(&address, json!({ label.keyword: label.name }))).expect("a valid address");
            match compiler.compile(&address, &mut label_schemas) {
                Ok(index) if !label.name.starts_with('#') => _ = labels.insert(label.clone(), index),
                // The registry accepts every address of that site. Only a value that reaches it is refused.
                _ if label.name.contains("://json-schema.org/") => {}
                _ => {
                    return Err(SchemaError::invalid(format_args!(
                        "`{}` is not among the references",
                        label.name
                    )));
                }
            }
        }
        Ok(Self {
            graph,
            labels,
            label_schemas,
        })
    }

    /// `value_bytes` is the length of the value's text.
    pub(crate) fn check(&self, value: &Json, value_bytes: usize) -> Result<(), Misfit> {
        let mut steps = Steps::new(value_bytes.saturating_mul(STEPS_PER_BYTE).saturating_add(STEPS_START));
        let check_label = |label: &Label, part: &Json| self.check_label(label, part);
        validate(&self.graph, self.graph.root, value, &check_label, &mut steps).map_err(|failure| match failure {
            Failure::Invalid(misfit) | Failure::Undecided(misfit) => misfit,
            Failure::OutOfSteps => Problem::Undecided {
                reason: "that takes too many steps".to_owned(),
            }
            .into(),
        })
    }

    fn check_label(&self, label: &Label, value: &Json) -> Outcome {
        let Label { keyword, name, .. } = label;
        if !label.is_asserted {
            return Ok(());
        }
        let index =
            (self.labels.get(label)).ok_or_else(|| Failure::undecided(format_args!("`{name}` is not known")))?;
        let value: Value = serde_json::from_str(&value.to_string()).map_err(Failure::undecided)?;
        let outcome = self.label_schemas.validate(&value, *index);
        outcome.map_err(|_| Failure::invalid(format_args!("it does not satisfy the `{keyword}` {name}")))
    }
}
