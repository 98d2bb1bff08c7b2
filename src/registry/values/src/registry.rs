//! The requests for a schema and its references in the REST API of Confluent's registry.

use std::collections::HashMap;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use crate::{
    avro,
    decoder::{Decoder, Format},
    error::{SchemaError, SchemaMemory, quoted},
    frame::SchemaId,
    json_schema,
    limits::{NAME_BYTES_MAX, REFERENCES_MAX, SCHEMA_BYTES_MAX},
    protobuf,
    subject::Subject,
};

/// What is escaped in a segment of a path.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

#[derive(Deserialize)]
struct Response {
    schema: String,
    /// Avro if it is absent.
    #[serde(rename = "schemaType")]
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    /// With its context, as in `:.test:orders-value`, if the request has named a subject.
    subject: Option<String>,
}

#[derive(Deserialize)]
struct Reference {
    /// The name of an Avro type, or the path of a Protobuf import.
    name: String,
    subject: String,
    version: i32,
}

/// Gets a schema and its references from the context in which `subject` has this id, and prepares
/// them for decoding. `get` returns the body of a successful GET request for a path below the
/// registry's address, such as `/schemas/ids/7`, or `None` for HTTP status 404.
///
/// # Errors
/// [`SchemaError`] if a request fails, or the schema is invalid or exceeds a limit.
pub fn load(
    subject: Option<&Subject>,
    id: SchemaId,
    get: impl FnMut(&str) -> Result<Option<Vec<u8>>, String>,
) -> Result<Decoder, SchemaError> {
    let mut loading = Loading {
        get,
        bytes: 0,
        is_loaded: HashMap::new(),
        references: Vec::new(),
    };
    let (path, subject) = match id {
        SchemaId::Number(number) => (format!("/schemas/ids/{number}"), subject),
        SchemaId::Guid(guid) => (format!("/schemas/guids/{guid}"), None),
    };
    let query = subject.map(|subject| format!("{path}?subject={}", utf8_percent_encode(subject.name(), ESCAPED)));
    let root = match query.map(|query| loading.find(&query)).transpose()?.flatten() {
        Some(root) => root,
        // The subject may be named after the record's type, or after the topic that it was copied from.
        None => loading.request(&path)?,
    };
    let context = context_of(root.subject.as_deref().unwrap_or_default());
    let (references, mut memory) = (root.references.unwrap_or_default(), SchemaMemory::default());
    let format = match root.schema_type.as_deref().unwrap_or("AVRO") {
        "AVRO" => {
            loading.follow(references, context)?;
            let texts = loading.references.iter().map(|(_, text)| text.as_str());
            Format::Avro(avro::Table::of(texts, &root.schema, &mut memory)?)
        }
        "PROTOBUF" => {
            loading.follow(references, context)?;
            Format::Protobuf(protobuf::Schema::parse(&loading.references, &root.schema, &mut memory)?)
        }
        "JSON" => Format::Json {
            title: json_schema::title(&root.schema),
        },
        other => return Err(SchemaError::invalid(format_args!("its type {other} is not supported"))),
    };
    Ok(Decoder {
        format,
        weight: memory.0,
    })
}

/// The `:.test:` of `:.test:orders-value`. It is empty if the subject names no context.
fn context_of(subject: &str) -> &str {
    let end = subject.strip_prefix(":.").and_then(|rest| rest.find(':'));
    end.map_or("", |end| &subject[..end + ":.:".len()])
}

struct Loading<G> {
    get: G,
    /// The bytes of all responses so far.
    bytes: usize,
    /// By name. It is false while the references of that reference are loaded.
    is_loaded: HashMap<String, bool>,
    /// Names and texts, each after those that it refers to.
    references: Vec<(String, String)>,
}

impl<G: FnMut(&str) -> Result<Option<Vec<u8>>, String>> Loading<G> {
    fn request(&mut self, path: &str) -> Result<Response, SchemaError> {
        self.find(path)?.ok_or_else(|| SchemaError::Request {
            reason: quoted(format_args!("the registry has no {path}")),
        })
    }

    fn find(&mut self, path: &str) -> Result<Option<Response>, SchemaError> {
        let body = (self.get)(path).map_err(|reason| SchemaError::Request { reason: quoted(reason) })?;
        let Some(body) = body else { return Ok(None) };
        self.bytes += body.len();
        if self.bytes > SCHEMA_BYTES_MAX {
            return Err(SchemaError::TooLong);
        }
        serde_json::from_slice(&body)
            .map(Some)
            .map_err(|error| SchemaError::Response { reason: quoted(error) })
    }

    /// Each level of the recursion adds a name, so [`REFERENCES_MAX`] bounds it.
    fn follow(&mut self, references: Vec<Reference>, context: &str) -> Result<(), SchemaError> {
        for Reference { name, subject, version } in references {
            // A reference that names no context is in that of the schema which has it.
            let subject = match context_of(&subject) {
                "" => format!("{context}{subject}"),
                _ => subject,
            };
            match self.is_loaded.get(&name) {
                Some(true) => continue,
                Some(false) => return Err(SchemaError::Cycle),
                None if self.is_loaded.len() >= REFERENCES_MAX => return Err(SchemaError::TooManyReferences),
                None if name.len().max(subject.len()) > NAME_BYTES_MAX => return Err(SchemaError::LongName),
                None => {}
            }
            // A server or proxy that decodes the path first would leave the registry's routes.
            if subject.split(['/', '\\']).any(|segment| matches!(segment, "." | "..")) {
                return Err(SchemaError::invalid(format_args!("{subject:?} is not a subject")));
            }
            self.is_loaded.insert(name.clone(), false);
            let segment = utf8_percent_encode(&subject, ESCAPED);
            // Records outlive the soft deletion of a version that their schema refers to.
            let response = self.request(&format!("/subjects/{segment}/versions/{version}?deleted=true"))?;
            self.follow(response.references.unwrap_or_default(), context_of(&subject))?;
            self.is_loaded.insert(name.clone(), true);
            self.references.push((name, response.schema));
        }
        Ok(())
    }
}
