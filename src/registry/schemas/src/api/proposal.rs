//! A schema that a client has sent, and how it relates to the versions of a subject.

use std::cell::OnceCell;

use indexmap::IndexSet;
use md5::{Digest, Md5};
use serde::{Deserialize, de::IgnoredAny};

use super::{
    access::Operation,
    error::Refusal,
    parsing::{digest, give_same_texts, parse, parse_stored},
    references::need_one_text_per_name,
    request::RegistryRequest,
    route::Chosen,
};
use crate::{
    formats::{Budget, Format, FormatError, Incompatibility, Parsed, Strictness},
    limits::{REFERENCE_NAME_BYTES_MAX, REFERENCES_MAX, SCHEMA_BYTES_MAX, STEPS_MAX},
    store::{
        Config, Context, Layered, Metadata, NamedVersion, Reference, RuleSet, Schema, Subject, optional_number,
        or_default,
    },
};

/// The version that stands for the latest in a reference.
const LATEST: i32 = -1;

/// The body of a registration, a lookup or a check.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Body {
    #[serde(default, deserialize_with = "or_default")]
    pub(super) schema: String,
    #[serde(default, deserialize_with = "or_default")]
    schema_type: String,
    #[serde(default, deserialize_with = "or_default")]
    references: Vec<Reference>,
    metadata: Option<Metadata>,
    rule_set: Option<RuleSet>,
    #[serde(default, deserialize_with = "optional_number")]
    pub(super) id: Option<i32>,
    #[serde(default, deserialize_with = "optional_number")]
    pub(super) version: Option<i32>,
    pub(super) guid: Option<String>,
    #[serde(default, deserialize_with = "or_default")]
    schema_tags_to_add: Vec<IgnoredAny>,
    #[serde(default, deserialize_with = "or_default")]
    schema_tags_to_remove: Vec<IgnoredAny>,
}

impl Body {
    /// Tags may be what makes a client encrypt a field, so they are not dropped in silence.
    fn need_no_tags(&self) -> Result<(), Refusal> {
        let lists = [
            ("schemaTagsToAdd", &self.schema_tags_to_add),
            ("schemaTagsToRemove", &self.schema_tags_to_remove),
        ];
        match lists.into_iter().find(|(_, tags)| !tags.is_empty()) {
            Some((name, _)) => Err(Refusal::UnsupportedPart { name }),
            None => Ok(()),
        }
    }

    fn format(&self) -> Result<Format, FormatError> {
        match self.schema_type.to_ascii_uppercase().as_str() {
            "" | "AVRO" => Ok(Format::Avro),
            "JSON" => Ok(Format::Json),
            "PROTOBUF" => Ok(Format::Protobuf),
            other => Err(FormatError::invalid(format_args!(
                "`{other}` is not a schemaType; use AVRO, JSON or PROTOBUF"
            ))),
        }
    }
}

pub(super) struct Proposal {
    pub(super) config: Config,
    /// The printed text, with the metadata and rules of the request.
    pub(super) schema: Schema,
    /// The client's own text, whose lines an error names.
    sent_text: String,
    context: Context,
    /// A schema that the subject has already is not parsed.
    parsed: OnceCell<Parsed>,
    is_normalized: bool,
    has_metadata: bool,
    has_rule_set: bool,
}

impl Proposal {
    /// Reads the schema by the lenient rules, so that a client finds what another registry has stored.
    pub(super) fn new(request: &mut RegistryRequest<'_>, subject: &Subject, body: &Body) -> Result<Self, Refusal> {
        body.need_no_tags()?;
        let mut schema = Schema {
            format: body.format()?,
            text: body.schema.clone(),
            references: resolve_references(request, subject, &body.references)?,
            metadata: body.metadata.clone().map(Box::new),
            rule_set: body.rule_set.clone().map(Box::new),
        };
        if schema.text.trim().is_empty() {
            // A request may change only the metadata or the rules.
            let is_amendment = body.metadata.is_some() || body.rule_set.is_some();
            let latest = request.newest_first(subject, false).next().filter(|_| is_amendment);
            let latest = &latest
                .ok_or(FormatError::invalid(
                    "`schema` is missing or empty; send the text as a string in it",
                ))?
                .version
                .schema;
            schema.format = latest.format;
            schema.text.clone_from(&latest.text);
            schema.references.clone_from(&latest.references);
        }
        if schema.text.len() > SCHEMA_BYTES_MAX {
            return Err(FormatError::TooLong.into());
        }
        let config = request.store.config(subject);
        let is_normalized = request.query.normalize || config.normalize == Some(true);
        let context = subject.context.clone();
        if is_normalized {
            let sorted = normalized(&schema.references);
            if give_same_texts(request.store, &context, &schema.references, &sorted)? {
                schema.references = sorted;
            }
        }
        let sent_text = schema.text.clone();
        let sent = digest(request.store, &context, &schema, is_normalized)?;
        let versions = || request.store.versions_of(subject).rev().map(|found| found.version);
        let parsed = match sent.and_then(|sent| versions().find(|version| version.sent_as.get() == Some(&sent))) {
            Some(known) => {
                schema.text.clone_from(&known.schema.text);
                OnceCell::new()
            }
            None => {
                let budget = &mut request.budget;
                let parsed = parse(request.store, &context, &schema, Strictness::Stored, budget)?;
                schema.text = parsed.print(is_normalized, budget)?;
                if let Some((same, sent)) = versions().find(|version| version.schema.text == schema.text).zip(sent) {
                    same.sent_as.get_or_init(|| sent);
                }
                parsed.into()
            }
        };
        Ok(Self {
            config,
            schema,
            sent_text,
            context,
            parsed,
            is_normalized,
            has_metadata: body.metadata.is_some(),
            has_rule_set: body.rule_set.is_some(),
        })
    }

    /// Checks the printed text, which is what later requests will parse.
    pub(super) fn check_strictly(&mut self, request: &mut RegistryRequest<'_>) -> Result<(), Refusal> {
        let is_long = |reference: &Reference| reference.name.len() > REFERENCE_NAME_BYTES_MAX;
        if self.schema.references.iter().any(is_long) {
            return Err(Refusal::LongReference);
        }
        // Only in Avro do the bytes of a value depend on the version of its type.
        if self.schema.format == Format::Avro {
            need_one_text_per_name(request, &self.schema.references, &self.context)?;
        }
        let parsed = self.parse(request, Strictness::New);
        let is_invalid = matches!(parsed, Err(Refusal::InvalidSchema(FormatError::Invalid { .. })));
        if is_invalid || self.schema.format.is_compiled(&self.sent_text) {
            let sent = Schema {
                text: self.sent_text.clone(),
                ..self.schema.clone()
            };
            let of_sent = parse(
                request.store,
                &self.context,
                &sent,
                Strictness::New,
                &mut request.budget,
            );
            if let Err(refusal @ Refusal::InvalidSchema(FormatError::Invalid { .. })) = of_sent {
                return Err(refusal);
            }
        }
        self.parsed = parsed?.into();
        Ok(())
    }

    fn parse(&self, request: &mut RegistryRequest<'_>, strictness: Strictness) -> Result<Parsed, Refusal> {
        parse(
            request.store,
            &self.context,
            &self.schema,
            strictness,
            &mut request.budget,
        )
    }

    fn parsed(&self, request: &mut RegistryRequest<'_>) -> Result<&Parsed, Refusal> {
        if let Some(parsed) = self.parsed.get() {
            return Ok(parsed);
        }
        let parsed = self.parse(request, Strictness::Stored)?;
        Ok(self.parsed.get_or_init(|| parsed))
    }

    /// The schema as a new version: with the metadata and rules of the `latest` one if the request has
    /// none, and between the defaults and the overrides of the settings.
    pub(super) fn completed(&self, latest: Option<NamedVersion<'_>>) -> Schema {
        let latest = latest.map(|found| &*found.version.schema);
        let source = |is_given| if is_given { Some(&self.schema) } else { latest };
        let metadata = source(self.has_metadata).and_then(|schema| schema.metadata.as_deref());
        let rule_set = source(self.has_rule_set).and_then(|schema| schema.rule_set.as_deref());
        let config = &self.config;
        let metadata = [
            config.default_metadata.as_ref(),
            metadata,
            config.override_metadata.as_ref(),
        ];
        let rule_set = [
            config.default_rule_set.as_ref(),
            rule_set,
            config.override_rule_set.as_ref(),
        ];
        Schema {
            metadata: Metadata::merge(metadata).map(Box::new),
            rule_set: RuleSet::merge(rule_set).map(Box::new),
            ..self.schema.clone()
        }
    }

    /// Whether a version has the metadata and rules that the request gives, if it gives any.
    pub(super) fn accepts_contract_of(&self, stored: &Schema) -> bool {
        (!self.has_metadata || stored.has_metadata_of(&self.schema))
            && (!self.has_rule_set || stored.has_rules_of(&self.schema))
    }

    /// The first of `versions` that has this schema's text, or else another spelling of it. A schema without references
    /// also finds a version that has some: Java's generated classes send all their types written out.
    pub(super) fn find_among<'a>(
        &self,
        request: &mut RegistryRequest<'a>,
        mut versions: Vec<NamedVersion<'a>>,
    ) -> Result<Option<NamedVersion<'a>>, Refusal> {
        let references = &self.schema.references;
        // A response may have added their contexts to the references that a client sends back.
        let are_sent = |stored: &[Reference]| {
            let is_same = |(one, other): (&Reference, &Reference)| {
                one.name == other.name && one.target(&self.context) == other.target(&self.context)
            };
            stored.len() == references.len() && stored.iter().zip(references).all(is_same)
        };
        let has_references = |stored: &Schema| {
            are_sent(&stored.references) || self.is_normalized && are_sent(&normalized(&stored.references))
        };
        versions.retain(|found| {
            let stored = &found.version.schema;
            stored.format == self.schema.format && (references.is_empty() || has_references(stored))
        });
        let identical = versions.iter().find(|found| {
            let stored = &found.version.schema;
            stored.text == self.schema.text && stored.references == *references
        });
        if identical.is_some() || versions.is_empty() {
            return Ok(identical.copied());
        }
        let parsed = self.parsed(request)?;
        if let Some(found) = self.find_spelling_among(request, parsed, &versions)? {
            return Ok(Some(found));
        }
        match parsed.abridged(&mut request.budget)? {
            Some(abridged) => self.find_spelling_among(request, &abridged, &versions),
            None => Ok(None),
        }
    }

    fn find_spelling_among<'a>(
        &self,
        request: &mut RegistryRequest<'a>,
        parsed: &Parsed,
        versions: &[NamedVersion<'a>],
    ) -> Result<Option<NamedVersion<'a>>, Refusal> {
        let digest = md5_of(&parsed.normal_form(true, &mut request.budget)?);
        for &found in versions {
            if normalized_digest(request, found)? == Some(digest) {
                let stored = parse_stored(request.store, found, &mut request.budget)?;
                if parsed.finds(&stored, self.is_normalized, &mut request.budget)? {
                    return Ok(Some(found));
                }
            }
        }
        Ok(None)
    }

    /// Why the subject's level forbids `completed` after `earlier`, which runs from the latest version
    /// to the oldest. Only the latest incompatible version is explained.
    pub(super) fn incompatibilities<'a>(
        &self,
        request: &mut RegistryRequest<'a>,
        completed: &Schema,
        earlier: impl Iterator<Item = NamedVersion<'a>>,
    ) -> Result<Vec<String>, Refusal> {
        let level = self.config.level.unwrap_or_default();
        // The versions without the property are a group of their own.
        let is_in_group = |schema: &Schema| {
            let property = self.config.compatibility_group.as_ref();
            property.is_none_or(|property| schema.property(property) == completed.property(property))
        };
        let compared = earlier.filter(|found| is_in_group(&found.version.schema));
        let compared_count = match level {
            _ if level.is_transitive() => usize::MAX,
            _ => usize::from(level.is_backward() || level.is_forward()),
        };
        let (parsed, mut reasons) = (self.parsed(request)?, Vec::new());
        for found in compared.take(compared_count) {
            let budget = &mut request.budget;
            let old = parse_stored(request.store, found, budget)?;
            let number = found.name.number;
            if level.is_backward() {
                let explain = |reason| format!("The new schema cannot read data of version {number}: {reason}.");
                reasons.extend(parsed.breaks_reading(&old, budget)?.into_iter().map(explain));
            }
            if level.is_forward() {
                let explain = |Incompatibility { cause, .. }| {
                    format!("Version {number} cannot read data of the new schema: {cause}; keep that as it is there.")
                };
                reasons.extend(old.breaks_reading(parsed, budget)?.into_iter().map(explain));
            }
            if !reasons.is_empty() {
                break;
            }
        }
        Ok(reasons)
    }
}

/// The result names numbers. A reference gives access to its target, so the client must have that
/// access already.
fn resolve_references(
    request: &RegistryRequest<'_>,
    subject: &Subject,
    given: &[Reference],
) -> Result<Vec<Reference>, Refusal> {
    if given.len() > REFERENCES_MAX {
        return Err(Refusal::TooManyReferences);
    }
    let mut references = given.to_vec();
    for reference in &mut references {
        let mut target = reference.target(&subject.context);
        if reference.version == LATEST {
            request.rights.need(Operation::Describe, &target.subject)?;
            let latest = request.choose(&target.subject, Chosen::Latest, false);
            target.number = latest.map_or(1, |latest| latest.name.number);
        }
        request.rights.need_to_read(&target)?;
        if request.store.version(&target).is_none() {
            return Err(Refusal::MissingReference { target });
        }
        reference.version = target.number;
    }
    Ok(references)
}

/// In the order of Confluent's normalization, and each once. If two have one name, their order says which counts.
fn normalized(references: &[Reference]) -> Vec<Reference> {
    let mut sorted = Vec::from_iter(IndexSet::<&Reference>::from_iter(references).into_iter().cloned());
    let names = IndexSet::<&String>::from_iter(references.iter().map(|reference| &reference.name));
    if names.len() == sorted.len() {
        sorted.sort_by(|one, other| one.subject.cmp(&other.subject).then(one.version.cmp(&other.version)));
    }
    sorted
}

/// Each version is parsed for this only once, with a budget of its own. If a subject has too many for one request,
/// the client's next attempt goes on with the others.
fn normalized_digest(request: &mut RegistryRequest<'_>, found: NamedVersion<'_>) -> Result<Option<[u8; 16]>, Refusal> {
    let known = &found.version.normalized_digest;
    if known.get().is_none() && request.preparation_steps >= STEPS_MAX {
        return Err(Refusal::Preparing);
    }
    let mut budget = Budget::new();
    let digest = *known.get_or_init(|| {
        let parsed = parse_stored(request.store, found, &mut budget).ok()?;
        Some(md5_of(&parsed.normal_form(true, &mut budget).ok()?))
    });
    request.preparation_steps += budget.spent();
    Ok(digest)
}

fn md5_of(text: &str) -> [u8; 16] {
    Md5::digest(text).into()
}
