//! Reads a schema and its imports into descriptors. Imports come from the schema's references and
//! from built-in files, never from the disk.

use std::{collections::HashSet, fmt::Display};

use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_values::{ProtobufTokens, measure_descriptor};
use prost::Message;

use super::{
    adapt::{Adapted, adapt},
    built_in,
    descriptor::{File, ProtoFile},
    spelling::{Origin, Spelling},
};
use crate::{
    formats::{
        error::{FormatError, refuse},
        work::{Budget, Referenced},
    },
    limits::{FULL_NAME_BYTES_MAX, PROTOBUF_TOKENS_MAX},
};

/// Neither protox nor prost-reflect reads editions, nor does the parser in Confluent's registry and Java clients.
const EDITIONS_REFUSAL: &str = "Protobuf's editions are not supported; begin the file with `syntax = \"proto3\";`, \
    remove its `features` options, and write `optional` before each field that must track its presence";
/// The steps of loading a built-in file.
const BUILT_IN_STEPS: usize = 200;
/// The parser copies the options of an `extensions` statement for each of its ranges.
const COPIED_TOKENS_MAX: usize = 100_000;
/// Bytes of a long token that count as one more.
const TOKEN_BYTES: usize = 32;

pub(super) struct ParsedText {
    pub(super) file: File,
    pub(super) spelling: Spelling,
}

/// Every text has a space or a `;`, which Base64 does not.
pub(crate) fn is_descriptor(text: &str) -> bool {
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte);
    !text.trim().is_empty() && text.trim().bytes().all(is_base64)
}

/// The first source is `file`. An import that cannot be found has no source.
pub(super) fn load(
    file: File,
    references: &[Referenced<'_>],
    budget: &mut Budget,
) -> Result<Vec<ProtoFile>, FormatError> {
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
            Some(reference) => Some(parse_reference(reference, budget)?),
            None => {
                budget.spend(BUILT_IN_STEPS)?;
                built_in::file(&path)
            }
        };
        if let Some(file) = file {
            waiting.extend(file.imports.iter().cloned());
            sources.push(ProtoFile { path, file });
        }
    }
    Ok(sources)
}

fn parse_reference(reference: &Referenced<'_>, budget: &mut Budget) -> Result<File, FormatError> {
    let parsed = if is_descriptor(reference.text) {
        parse_descriptor(reference.text)
    } else {
        parse_text(reference.text, Origin::File, budget).map(|parsed| parsed.file)
    };
    parsed.map_err(|error| match error {
        FormatError::Invalid { reason } => {
            FormatError::invalid(format_args!("in the reference `{}`: {reason}", reference.name))
        }
        limit => limit,
    })
}

pub(super) fn parse_descriptor(text: &str) -> Result<File, FormatError> {
    let malformed = |cause: &dyn Display| {
        FormatError::invalid(format_args!(
            "it is neither a .proto file nor a descriptor in Base64: {cause}"
        ))
    };
    let encoded = BASE64_STANDARD.decode(text.trim()).map_err(|error| malformed(&error))?;
    measure_descriptor(&encoded).map_err(|error| malformed(&error))?;
    let file = File::decode(encoded.as_slice()).map_err(|error| malformed(&error))?;
    match file.syntax.as_str() {
        "" | "proto2" | "proto3" => Ok(file),
        "editions" => refuse!("{EDITIONS_REFUSAL}"),
        other => refuse!("the syntax `{other}` is not supported; use proto2 or proto3"),
    }
}

pub(super) fn parse_text(text: &str, origin: Origin, budget: &mut Budget) -> Result<ParsedText, FormatError> {
    let mut spelling = Spelling {
        text: text.trim_start_matches('\u{feff}').to_owned(),
        origin,
        spans: Vec::new(),
    };
    budget.spend(measure(&spelling)?)?;
    let adapted = adapt(&spelling)?;
    let mut parsed = protox_parse::parse("", &adapted.text).map_err(|error| explain(&error, &adapted, &spelling))?;
    spelling.spans = adapted.original_spans(parsed.source_code_info.take().unwrap_or_default().location);
    if ProtobufTokens(text).next() == Some("syntax") {
        parsed.syntax.get_or_insert_with(|| "proto2".to_owned());
    }
    let file = File::from(parsed);
    Ok(ParsedText { file, spelling })
}

fn explain(error: &protox_parse::ParseError, adapted: &Adapted, spelling: &Spelling) -> FormatError {
    let Some(span) = error.span() else {
        return spelling.refusal_at(spelling.text.trim_end().len(), error);
    };
    let offset = adapted.original_offset(span.start);
    let found = adapted.text.get(span.start..).and_then(|rest| rest.chars().next());
    match error.to_string().as_str() {
        // protox-parse 0.10 has this message for an import too.
        "invalid group name" if matches!(found, Some('"' | '\'')) => spelling.refusal_at(
            offset,
            "an import needs a relative path without backslashes, `.` or `..`",
        ),
        "invalid token" if let Some(found) = found => {
            let reason = format!("{found:?} can stand only in a string or a comment; remove it, or write it in ASCII");
            spelling.refusal_at(offset, reason)
        }
        message => spelling.refusal_at(offset, message),
    }
}

/// Bounds what the parser will take, and returns the number of tokens. The parser copies the name of
/// an `extend` for each of its fields, and options for each range of `extensions`.
fn measure(spelling: &Spelling) -> Result<usize, FormatError> {
    let mut token_count = 0;
    let mut previous = "";
    let mut name_bytes = 0;
    let mut ranges = ExtensionRanges::default();
    let mut tokens = ProtobufTokens(&spelling.text);
    while let Some(token) = tokens.next() {
        let offset = spelling.text.len() - tokens.0.len() - token.len();
        let refusal = |reason: &dyn Display| spelling.refusal_at(offset, reason);
        token_count += 1;
        if token_count > PROTOBUF_TOKENS_MAX {
            return Err(FormatError::TooMany {
                count_max: PROTOBUF_TOKENS_MAX,
                elements: "words and signs",
            });
        }
        if token_count == 1 && token == "edition" {
            return Err(refusal(&EDITIONS_REFUSAL));
        }
        // After either of these, the parser would see other tokens than this function does.
        if token == "#" {
            return Err(refusal(&"a comment begins with `#`; begin it with `//`"));
        }
        if token.contains('\n') {
            return Err(refusal(&"a string does not end on its line; add its closing quote"));
        }
        let continues_name = token == "." || previous == ".";
        name_bytes = token.len() + if continues_name { name_bytes } else { 0 };
        if name_bytes > FULL_NAME_BYTES_MAX && !token.starts_with(['"', '\'']) {
            let reason = format!("a name has more than {FULL_NAME_BYTES_MAX} bytes; shorten it");
            return Err(refusal(&reason));
        }
        ranges.read(token).map_err(|error| refusal(&error))?;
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
