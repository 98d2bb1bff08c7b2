//! A schema in a file, as a request to the registry.

use std::{
    io::{self, Read},
    path::PathBuf,
};

use clap::ValueEnum;
use millrace_broker::kafka::schemas::mailbox::{ApiRequest, subject_path};
use millrace_client::requests::{ClientError, terminal::escaped};
use millrace_net::text;
use millrace_values::avro;
use serde::Serialize;
use serde_json::json;

/// Bytes that are read of the file. A schema of the registry's 1 MiB fits in UTF-16.
const FILE_BYTES_MAX: u64 = 2 << 20;

#[derive(Clone, Copy, ValueEnum, Serialize)]
#[serde(rename_all = "UPPERCASE")]
enum Format {
    Avro,
    Protobuf,
    Json,
}

#[derive(Clone, Serialize)]
struct Reference {
    name: String,
    subject: String,
    version: i32,
}

#[derive(clap::Args)]
pub(super) struct Proposal {
    /// The subject, such as orders-value for the values of the topic orders.
    pub(super) subject: String,
    /// The file with the schema, or - for standard input.
    file: PathBuf,
    /// The schema's format [default: by the file's extension, which is .avsc, .proto or .json].
    #[arg(long, value_enum, ignore_case = true)]
    format: Option<Format>,
    /// A schema that this one imports or uses by NAME. Without a version it is the latest. Can be given more than once.
    #[arg(long = "reference", value_name = "NAME=SUBJECT[@VERSION]", value_parser = reference)]
    references: Vec<Reference>,
    /// Sort what has no meaningful order, so that other spellings get the same id.
    #[arg(long)]
    normalize: bool,
}

fn reference(text: &str) -> Result<Reference, String> {
    let (name, target) = text
        .rsplit_once('=')
        .ok_or("write NAME=SUBJECT, as in money.proto=money")?;
    let numbered = target
        .rsplit_once('@')
        .and_then(|(subject, version)| Some((subject, version.parse().ok()?)));
    // The registry's number for the latest version.
    let (subject, version) = numbered.unwrap_or((target, -1));
    Ok(Reference {
        name: name.into(),
        subject: subject.into(),
        version,
    })
}

impl Proposal {
    /// A POST to the subject's versions below `route`.
    pub(super) fn request(&self, route: &str) -> Result<ApiRequest, ClientError> {
        let schema = self.read()?;
        let body = json!({ "schemaType": self.format_of(&schema)?, "schema": schema, "references": self.references });
        let subject = subject_path(&self.subject);
        Ok(ApiRequest {
            method: "POST".into(),
            target: format!("{route}{subject}/versions?verbose=true&normalize={}", self.normalize),
            body: body.to_string(),
        })
    }

    fn refused(&self, reason: impl std::fmt::Display) -> ClientError {
        ClientError::Refused(format!("{}: {reason}", escaped(&self.file.to_string_lossy())))
    }

    fn read(&self) -> Result<String, ClientError> {
        let source: Box<dyn Read> = if self.file.as_os_str() == "-" {
            Box::new(io::stdin())
        } else {
            Box::new(std::fs::File::open(&self.file).map_err(|error| self.refused(error))?)
        };
        let mut bytes = Vec::new();
        source
            .take(FILE_BYTES_MAX + 1)
            .read_to_end(&mut bytes)
            .map_err(|error| self.refused(error))?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(self.refused("a schema may have at most 1 MiB; move parts of it into references"));
        }
        let schema = text::decode(&bytes).map_err(|error| self.refused(error))?;
        if schema.trim().is_empty() {
            return Err(self.refused("the file is empty"));
        }
        Ok(schema)
    }

    fn format_of(&self, schema: &str) -> Result<Format, ClientError> {
        if let Some(format) = self.format {
            return Ok(format);
        }
        let json: serde_json::Value = serde_json::from_str(schema).unwrap_or_default();
        match self.file.extension().unwrap_or_default().to_ascii_lowercase().to_str() {
            Some("avsc" | "avro") => Ok(Format::Avro),
            Some("proto") => Ok(Format::Protobuf),
            Some("json") if json["schema"].is_string() => {
                Err(self.refused("this is a request for the registry's API; give a file with only the schema"))
            }
            // Avro's schemas are often saved as .json too.
            Some("json") if avro::is_evident(schema) => Ok(Format::Avro),
            Some("json") => Ok(Format::Json),
            _ => Err(self.refused("the name does not show the format; add --format avro, protobuf or json")),
        }
    }
}
