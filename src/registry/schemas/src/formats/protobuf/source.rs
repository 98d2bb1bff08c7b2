//! Reads a schema and its imports into descriptors. Imports come from the schema's references and
//! from built-in files, never from the disk.

use std::{collections::HashSet, sync::LazyLock};

use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_values::{ProtobufTokens, built_in_file, measure_descriptor};
use prost::Message;
use prost_types::FileDescriptorProto;

use super::descriptor::File;
use crate::{
    formats::{
        error::{FormatError, refuse},
        work::{Budget, Referenced},
    },
    limits::{FULL_NAME_BYTES_MAX, PROTOBUF_TOKENS_MAX},
};

/// It defines the options, so every schema needs it.
const DESCRIPTOR_PATH: &str = "google/protobuf/descriptor.proto";
/// The steps of loading a built-in file.
const BUILT_IN_STEPS: usize = 200;
/// The parser copies the options of an `extensions` statement for each of its ranges.
const COPIED_TOKENS_MAX: usize = 100_000;
/// Bytes of a long token that count as one more.
const TOKEN_BYTES: usize = 32;

/// The options with which Confluent's clients tag fields.
const META_PATH: &str = "confluent/meta.proto";
const META: &str = r#"syntax = "proto3"; package confluent; import "google/protobuf/descriptor.proto";
    message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; }
    extend google.protobuf.FileOptions { Meta file_meta = 1088; }
    extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
    extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
    extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
    extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }"#;

static DESCRIPTOR_FILE: LazyLock<File> =
    LazyLock::new(|| convert(built_in_file(DESCRIPTOR_PATH).expect("the file is built in")));

pub(super) struct ProtoFile {
    /// Empty for the schema's own file.
    pub(super) path: String,
    pub(super) file: File,
}

/// The definitions of options, which are there whether or not a schema imports them.
pub(super) fn descriptor_file() -> &'static File {
    &DESCRIPTOR_FILE
}

/// Every text has a space or a `;`, which Base64 does not.
pub(crate) fn is_descriptor(text: &str) -> bool {
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte);
    !text.trim().is_empty() && text.trim().bytes().all(is_base64)
}

/// The first source is the schema's own. An import that cannot be found has no source.
pub(super) fn load(
    text: &str,
    references: &[Referenced<'_>],
    budget: &mut Budget,
) -> Result<Vec<ProtoFile>, FormatError> {
    let file = parse(text, budget)?;
    let mut waiting = file.imports.clone();
    let mut seen = HashSet::new();
    let path = String::new();
    let mut sources = vec![ProtoFile { path, file }];
    while let Some(path) = waiting.pop() {
        budget.spend(1 + references.len())?;
        if !seen.insert(path.clone()) {
            continue;
        }
        let file = match references.iter().find(|reference| reference.name == path) {
            Some(reference) => Some(parse(reference.text, budget)?),
            None => built_in(&path, budget)?,
        };
        if let Some(file) = file {
            waiting.extend(file.imports.iter().cloned());
            sources.push(ProtoFile { path, file });
        }
    }
    Ok(sources)
}

fn built_in(path: &str, budget: &mut Budget) -> Result<Option<File>, FormatError> {
    budget.spend(BUILT_IN_STEPS)?;
    match path {
        META_PATH => parse_text(META, budget).map(Some),
        DESCRIPTOR_PATH => Ok(Some(DESCRIPTOR_FILE.clone())),
        _ => Ok(built_in_file(path).map(convert)),
    }
}

fn parse(text: &str, budget: &mut Budget) -> Result<File, FormatError> {
    if !is_descriptor(text) {
        return parse_text(text, budget);
    }
    let malformed = |cause: &dyn std::fmt::Display| {
        FormatError::invalid(format_args!(
            "it is neither a .proto file nor a descriptor in Base64: {cause}"
        ))
    };
    let encoded = BASE64_STANDARD.decode(text.trim()).map_err(|error| malformed(&error))?;
    measure_descriptor(&encoded).map_err(|error| malformed(&error))?;
    let file = File::decode(encoded.as_slice()).map_err(|error| malformed(&error))?;
    if !["", "proto2", "proto3"].contains(&file.syntax.as_str()) {
        refuse!("the syntax `{}` is not supported; use proto2 or proto3", file.syntax);
    }
    Ok(file)
}

pub(super) fn parse_text(text: &str, budget: &mut Budget) -> Result<File, FormatError> {
    let text = text.trim_start_matches('\u{feff}');
    budget.spend(measure(text)?)?;
    let parsed = protox_parse::parse("schema", text).map_err(|error| explain(&error, text))?;
    Ok(convert(parsed))
}

fn explain(error: &protox_parse::ParseError, text: &str) -> FormatError {
    // The parser's `Debug` is its message after the name, line and column.
    let message = format!("{error:?}");
    let is_in_string = error
        .span()
        .and_then(|span| text.get(span))
        .is_some_and(|found| found.starts_with(['"', '\'']));
    match message.strip_suffix("invalid group name") {
        // protox-parse 0.10 has this message for an import too.
        Some(place) if is_in_string => FormatError::invalid(format_args!(
            "{place}an import needs a relative path without backslashes, `.` or `..`"
        )),
        _ => FormatError::invalid(message),
    }
}

fn convert(mut file: FileDescriptorProto) -> File {
    file.source_code_info = None;
    File::decode(file.encode_to_vec().as_slice()).expect("both types describe one message, of at most 32 levels")
}

/// Bounds what the parser will take, and returns the number of tokens. The parser copies the name of
/// an `extend` for each of its fields, and options for each range of `extensions`.
fn measure(text: &str) -> Result<usize, FormatError> {
    let mut token_count = 0;
    let mut previous = "";
    let mut name_bytes = 0;
    let mut ranges = ExtensionRanges::default();
    for token in ProtobufTokens(text) {
        token_count += 1;
        if token_count > PROTOBUF_TOKENS_MAX {
            return Err(FormatError::TooMany {
                count_max: PROTOBUF_TOKENS_MAX,
                elements: "words and signs",
            });
        }
        if token_count == 1 && token == "edition" {
            refuse!("Protobuf editions are not supported; use proto2 or proto3");
        }
        // After either of these, the parser would see other tokens than this function does.
        if token == "#" {
            refuse!("a comment begins with `#`; begin it with `//`");
        }
        if token.contains('\n') {
            refuse!(
                "a string does not end on its line: {}",
                token.lines().next().unwrap_or_default()
            );
        }
        let continues_name = token == "." || previous == ".";
        name_bytes = token.len() + if continues_name { name_bytes } else { 0 };
        if name_bytes > FULL_NAME_BYTES_MAX && !token.starts_with(['"', '\'']) {
            refuse!("a name has more than {FULL_NAME_BYTES_MAX} bytes; shorten it");
        }
        ranges.read(token)?;
        previous = token;
    }
    Ok(token_count)
}

/// Bounds the copies of the options of `extensions` statements. A value in those options may have any
/// brackets, so all the rest of the text counts as options.
#[derive(Default)]
struct ExtensionRanges {
    /// The commas since `extensions`, while only ranges have followed.
    commas: Option<usize>,
    /// Of each further token.
    copies: usize,
    copied_tokens: usize,
}

impl ExtensionRanges {
    fn read(&mut self, token: &str) -> Result<(), FormatError> {
        match token {
            "extensions" => self.commas = Some(0),
            "," => self.commas = self.commas.map(|commas| commas + 1),
            "[" => self.copies += self.commas.take().unwrap_or(0),
            ";" | "{" | "}" | "=" | ":" | "]" => self.commas = None,
            _ => {}
        }
        self.copied_tokens += self.copies * (1 + token.len() / TOKEN_BYTES);
        if self.copied_tokens > COPIED_TOKENS_MAX {
            refuse!("an `extensions` statement has several ranges and options; write one statement for each range");
        }
        Ok(())
    }
}
