//! The requests for a schema and its references in the REST API of Confluent's registry.

use std::collections::HashMap;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, de::DeserializeOwned};

use crate::{
    avro,
    decoder::{Decoder, Format},
    encoder::{Encoder, Writer},
    error::{SchemaError, SchemaMemory, quoted},
    frame::SchemaId,
    json_schema,
    limits::{REFERENCE_NAME_BYTES_MAX, REFERENCES_MAX, RESPONSES_BYTES_MAX, SCHEMA_BYTES_MAX},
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
    /// Only a version of a subject has these two.
    id: Option<u32>,
    version: Option<i32>,
    #[serde(rename = "ruleSet", default)]
    rule_set: serde_json::Value,
}

impl Response {
    fn format(&self) -> Result<SchemaFormat, SchemaError> {
        match self.schema_type.as_deref().unwrap_or("AVRO") {
            "AVRO" => Ok(SchemaFormat::Avro),
            "PROTOBUF" => Ok(SchemaFormat::Protobuf),
            "JSON" => Ok(SchemaFormat::Json),
            other => Err(SchemaError::invalid(format_args!("its type {other} is not supported"))),
        }
    }

    /// Whether a serializer would run a rule for each record.
    fn has_rules(&self) -> bool {
        let lists = ["domainRules", "encodingRules"].map(|name| self.rule_set[name].as_array());
        let mut rules = lists.into_iter().flatten().flatten();
        rules.any(|rule| rule["disabled"] != true && rule["mode"] != "READ")
    }
}

enum SchemaFormat {
    Avro,
    Protobuf,
    Json,
}

#[derive(Clone, Deserialize)]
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
    let mut loading = Loading::new(get);
    let root = loading.by_id(subject, id)?;
    let mut memory = SchemaMemory::default();
    let format = match root.format()? {
        SchemaFormat::Avro => {
            let schema = avro::stored(loading.references_of(&root)?, &root.schema, &mut memory)?;
            Format::Avro(avro::Table::of(&schema))
        }
        SchemaFormat::Protobuf => {
            let references = loading.references_of(&root)?;
            Format::Protobuf(protobuf::Schema::parse(references, &root.schema, &mut memory)?)
        }
        SchemaFormat::Json => Format::Json {
            title: json_schema::title(&root.schema),
        },
    };
    Ok(Decoder {
        format,
        weight: memory.0,
    })
}

/// As [`load`], for encoding. Without an id it gets the latest version of `subject`.
///
/// # Errors
/// As [`load`].
pub fn load_encoder(
    subject: &Subject,
    id: Option<SchemaId>,
    get: impl FnMut(&str) -> Result<Option<Vec<u8>>, String>,
) -> Result<Encoder, SchemaError> {
    let mut loading = Loading::new(get);
    let (id, root) = match id {
        Some(id) => (id, loading.by_id(Some(subject), id)?),
        None => loading.latest(subject)?,
    };
    if root.has_rules() {
        return Err(SchemaError::HasRules);
    }
    let references = loading.references_of(&root)?;
    let mut memory = SchemaMemory::default();
    let (format, writer) = match root.format()? {
        SchemaFormat::Avro => {
            let schema = avro::stored(references, &root.schema, &mut memory)?;
            (Format::Avro(avro::Table::of(&schema)), Writer::Avro(schema))
        }
        SchemaFormat::Protobuf => {
            let schema = protobuf::Schema::parse(references, &root.schema, &mut memory)?;
            let writer = Writer::Protobuf(schema.messages());
            (Format::Protobuf(schema), writer)
        }
        SchemaFormat::Json => {
            let title = json_schema::title(&root.schema);
            let validator = json_schema::Validator::of(references, &root.schema)?;
            (Format::Json { title }, Writer::Json(validator))
        }
    };
    let weight = memory.0;
    let decoder = Decoder { format, weight };
    Ok(Encoder { id, writer, decoder })
}

/// The `:.test:` of `:.test:orders-value`. It is empty if the subject names no context.
fn context_of(subject: &str) -> &str {
    let end = subject.strip_prefix(":.").and_then(|rest| rest.find(':'));
    end.map_or("", |end| &subject[..end + ":.:".len()])
}

/// The `orders-value` of `:.test:orders-value`.
fn name_of(subject: &str) -> &str {
    &subject[context_of(subject).len()..]
}

struct Loading<G> {
    get: G,
    /// The bytes of all responses so far.
    bytes: usize,
    /// The bytes of the schemas in them.
    text_bytes: usize,
    /// By name. It is false while the references of that reference are loaded.
    is_loaded: HashMap<String, bool>,
    /// Names and texts, each after those that it refers to.
    references: Vec<(String, String)>,
}

impl<G: FnMut(&str) -> Result<Option<Vec<u8>>, String>> Loading<G> {
    fn new(get: G) -> Self {
        Self {
            get,
            bytes: 0,
            text_bytes: 0,
            is_loaded: HashMap::new(),
            references: Vec::new(),
        }
    }

    fn by_id(&mut self, subject: Option<&Subject>, id: SchemaId) -> Result<Response, SchemaError> {
        let path = match id {
            SchemaId::Number(number) => format!("/schemas/ids/{number}"),
            SchemaId::Guid(guid) => format!("/schemas/guids/{guid}"),
        };
        let query = subject.map(|subject| format!("{path}?subject={}", utf8_percent_encode(subject.name(), ESCAPED)));
        match query.map(|query| self.find(&query)).transpose()?.flatten() {
            Some(root) => Ok(root),
            // The subject may be named after the record's type, or after the topic that it was copied from.
            None => self.request(&path),
        }
    }

    fn latest(&mut self, subject: &Subject) -> Result<(SchemaId, Response), SchemaError> {
        let segment = utf8_percent_encode(subject.name(), ESCAPED);
        let found = self.find(&format!("/subjects/{segment}/versions/latest"))?;
        let version = found.ok_or_else(|| SchemaError::NoSubject {
            subject: subject.name().to_owned(),
        })?;
        let id = version.id.ok_or_else(|| SchemaError::Response {
            reason: "it lacks the id".to_owned(),
        })?;
        Ok((SchemaId::Number(id), version))
    }

    /// The names and texts of all that a schema refers to.
    fn references_of(&mut self, root: &Response) -> Result<&[(String, String)], SchemaError> {
        let context = context_of(root.subject.as_deref().unwrap_or_default());
        self.follow(root.references.clone().unwrap_or_default(), context)?;
        Ok(&self.references)
    }

    fn request(&mut self, path: &str) -> Result<Response, SchemaError> {
        self.find(path)?.ok_or_else(|| SchemaError::Request {
            reason: quoted(format_args!("the registry has no {path}")),
        })
    }

    fn find(&mut self, path: &str) -> Result<Option<Response>, SchemaError> {
        self.json(path)?.map(|response| self.counted(response)).transpose()
    }

    fn json<T: DeserializeOwned>(&mut self, path: &str) -> Result<Option<T>, SchemaError> {
        let body = (self.get)(path).map_err(|reason| SchemaError::Request { reason: quoted(reason) })?;
        let Some(body) = body else { return Ok(None) };
        self.bytes += body.len();
        if self.bytes > RESPONSES_BYTES_MAX {
            return Err(SchemaError::TooLong);
        }
        let parsed = serde_json::from_slice(&body).map_err(|error| SchemaError::Response { reason: quoted(error) })?;
        Ok(Some(parsed))
    }

    fn counted(&mut self, response: Response) -> Result<Response, SchemaError> {
        self.text_bytes += response.schema.len();
        if self.text_bytes > SCHEMA_BYTES_MAX {
            return Err(SchemaError::TooLong);
        }
        Ok(response)
    }

    /// Also one that is softly deleted, since records outlive that.
    fn version(&mut self, subject: &str, version: i32) -> Result<Response, SchemaError> {
        let escaped = utf8_percent_encode(subject, ESCAPED);
        if !subject.split(['/', '\\']).any(|segment| matches!(segment, "." | "..")) {
            return self.request(&format!("/subjects/{escaped}/versions/{version}?deleted=true"));
        }
        // With `../a.json` in the path, a server or proxy that decodes it first would leave the registry's routes.
        let listed: Option<Vec<Response>> = self.json(&format!("/schemas?subjectPrefix={escaped}&deleted=true"))?;
        let found = listed.into_iter().flatten().find(|found| {
            found.version == Some(version) && found.subject.as_deref().map(name_of) == Some(name_of(subject))
        });
        self.counted(found.ok_or_else(|| SchemaError::Request {
            reason: quoted(format_args!("the registry has no version {version} of {subject}")),
        })?)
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
                None if name.len().max(subject.len()) > REFERENCE_NAME_BYTES_MAX => return Err(SchemaError::LongName),
                None => {}
            }
            self.is_loaded.insert(name.clone(), false);
            let response = self.version(&subject, version)?;
            self.follow(response.references.unwrap_or_default(), context_of(&subject))?;
            self.is_loaded.insert(name.clone(), true);
            self.references.push((name, response.schema));
        }
        Ok(())
    }
}
