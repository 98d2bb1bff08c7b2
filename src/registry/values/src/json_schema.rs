//! JSON Schema. A value is JSON already, so decoding only checks that and puts it on one line. Only a
//! value that is encoded is validated.

use std::error::Error;

use boon::{CompileError, Compiler, Draft, ErrorKind, InstanceToken, SchemaIndex, Schemas, UrlLoader, ValidationError};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::Value;

use crate::{
    error::{SchemaError, ValueError, quoted},
    json::Json,
    limits::NAME_BYTES_MAX,
    misfit::{Misfit, Problem},
    ordered_json,
};

/// The address of the schema itself, against which relative references are resolved.
const ROOT: &str = "registry:///";

/// A compiled schema.
pub(crate) struct Validator {
    schemas: Schemas,
    root: SchemaIndex,
}

/// The names and contents of a schema's references. It replaces the library's loader, which reads files.
struct References(Vec<(String, Value)>);

impl UrlLoader for References {
    fn load(&self, url: &str) -> Result<Value, Box<dyn Error>> {
        let has_id = |(_, document): &&(String, Value)| document["$id"].as_str().is_some_and(|id| id == url);
        // A relative name is the end of the address, and the longest fits best.
        let has_name = |(name, _): &&(String, Value)| {
            let rest = url.strip_suffix(name.trim_start_matches(['.', '/']).trim_end_matches('#'));
            rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('/'))
        };
        let named = self.0.iter().filter(has_name).max_by_key(|(name, _)| name.len());
        let (_, document) = (named.or_else(|| self.0.iter().find(has_id))).ok_or("it is not among the references")?;
        Ok(document.clone())
    }
}

impl Validator {
    pub(crate) fn of(references: &[(String, String)], root: &str) -> Result<Self, SchemaError> {
        let parse = |text: &str| {
            let without_comments = ordered_json::Json::parse(text)?.to_string();
            serde_json::from_str::<Value>(&without_comments).map_err(SchemaError::invalid)
        };
        let documents = references.iter().map(|(name, text)| Ok((name.clone(), parse(text)?)));
        let documents = documents.collect::<Result<_, SchemaError>>()?;
        let mut compiler = Compiler::new();
        // As in Confluent's serializers.
        compiler.set_default_draft(Draft::V7);
        compiler.use_loader(Box::new(References(documents)));
        let mut schemas = Schemas::new();
        let invalid = |error: CompileError| SchemaError::invalid(format!("{error:#}").replace('\n', " "));
        compiler.add_resource(ROOT, parse(root)?).map_err(invalid)?;
        let root = compiler.compile(ROOT, &mut schemas).map_err(invalid)?;
        Ok(Self { schemas, root })
    }

    pub(crate) fn check(&self, value: &Value) -> Result<(), Misfit> {
        self.schemas.validate(value, self.root).map_err(|error| misfit(&error))
    }
}

/// The first cause. Of alternatives it is the one that has followed the value furthest.
fn misfit(error: &ValidationError<'_, '_>) -> Misfit {
    let causes = error.causes.iter().map(misfit);
    let cause = match error.kind {
        ErrorKind::AnyOf | ErrorKind::OneOf(None) => causes.rev().max_by_key(|cause| cause.path.len()),
        ErrorKind::Group | ErrorKind::Schema { .. } | ErrorKind::Reference { .. } | ErrorKind::AllOf => {
            causes.into_iter().next()
        }
        _ => None,
    };
    cause.unwrap_or_else(|| {
        let reason = quoted(&error.kind);
        let steps = error.instance_location.tokens.iter().rev();
        steps.fold(Problem::Invalid { reason }.into(), |misfit: Misfit, step| match step {
            InstanceToken::Prop(name) => misfit.in_member(name),
            InstanceToken::Item(index) => misfit.in_item(*index),
        })
    })
}

/// The schema's title, or an empty text.
pub(crate) fn title(schema: &str) -> String {
    #[derive(Deserialize)]
    struct Titled {
        title: String,
    }
    let title = serde_json::from_str(schema).map_or_else(|_| String::new(), |schema: Titled| schema.title);
    title[..title.floor_char_boundary(NAME_BYTES_MAX)].to_owned()
}

/// Copies the value without the white space between its tokens, so numbers keep their digits.
pub(crate) fn write(bytes: &[u8], json: &mut Json<'_>) -> Result<(), ValueError> {
    let text = str::from_utf8(bytes).map_err(ValueError::mismatch)?;
    // serde_json skips a value without recursion.
    serde_json::from_str::<IgnoredAny>(text).map_err(ValueError::mismatch)?;
    let (mut is_in_string, mut is_escaped) = (false, false);
    for &byte in bytes {
        match byte {
            b' ' | b'\t' | b'\n' | b'\r' if !is_in_string => {}
            b'{' | b'[' if !is_in_string => json.open(byte)?,
            b'}' | b']' if !is_in_string => json.close(byte)?,
            _ => json.raw(&[byte])?,
        }
        is_in_string ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
    }
    Ok(())
}
