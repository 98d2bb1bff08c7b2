//! The routes that return one schema, or what belongs to it.

use std::{borrow::Cow, cell::LazyCell, collections::BTreeSet};

use millrace_values::SchemaId;
use serde_json::json;
use uuid::Uuid;

use super::{
    access::Operation,
    error::Refusal,
    parsing::parse_stored,
    query::Form,
    references::detour,
    request::RegistryRequest,
    response::{Decision, Shown},
    route::{Chosen, IdRoute},
};
use crate::{
    formats::Format,
    store::{Context, NamedVersion, Store, Subject},
};

pub(super) fn show(request: &mut RegistryRequest<'_>, found: NamedVersion<'_>) -> Result<Decision, Refusal> {
    show_for(request, found, &found.name.subject)
}

/// `named` is the subject of the request, which may be a namesake in another context.
fn show_for(request: &mut RegistryRequest<'_>, found: NamedVersion<'_>, named: &Subject) -> Result<Decision, Refusal> {
    let text = text_of(request, found)?;
    Ok(Decision::json(&shown(request, found, &text, Some(&named.context))))
}

/// With what the parameters ask for. A client looks for references in the context of its URL or in the one that it has
/// `named`. They name their own unless the version is in both. A copy needs them as they are stored, for its GUID.
fn shown<'a>(
    request: &RegistryRequest<'_>,
    found: NamedVersion<'a>,
    text: &'a str,
    named: Option<&Context>,
) -> Shown<'a> {
    let context = &found.name.subject.context;
    let max_id = request.query.fetch_max_id.then(|| request.store.highest_id(context));
    let shown = Shown::of(request.store, found).with_text(text).with_max_id(max_id);
    let is_in_url = request.context.is_none_or(|of_url| of_url == context);
    // Python's client looks only in that of its URL.
    let misleads = || detour(request, &found.version.schema.references, context, &Context::default()).is_some();
    let is_expected = || named == Some(context) && (request.context.is_some() || !misleads());
    let is_plain = context.is_default() || !request.query.qualifies_references && is_expected();
    if is_in_url && is_plain {
        shown
    } else {
        shown.with_qualified_references(context)
    }
}

/// In the form that `format` asks for.
fn text_of<'a>(request: &mut RegistryRequest<'_>, found: NamedVersion<'a>) -> Result<Cow<'a, str>, Refusal> {
    let schema = &found.version.schema;
    if request.query.form == Form::Indented {
        return Ok(schema.format.indent(&schema.text, &mut request.budget)?.into());
    }
    if request.query.form == Form::Serialized && schema.format == Format::Protobuf {
        let parsed = parse_stored(request.store, found, &mut request.budget)?;
        if let Some(descriptor) = parsed.serialize(&mut request.budget)? {
            return Ok(descriptor.into());
        }
    }
    if request.query.form == Form::Resolved && schema.format == Format::Avro {
        let parsed = parse_stored(request.store, found, &mut request.budget)?;
        if let Some(resolved) = parsed.resolve()? {
            return Ok(resolved.into());
        }
    }
    Ok(schema.text.as_str().into())
}

pub(super) fn version(
    request: &mut RegistryRequest<'_>,
    subject: &Subject,
    chosen: Chosen,
) -> Result<Decision, Refusal> {
    let found = readable_version(request, subject, chosen)?;
    show_for(request, found, subject)
}

pub(super) fn text(request: &mut RegistryRequest<'_>, subject: &Subject, chosen: Chosen) -> Result<Decision, Refusal> {
    let found = readable_version(request, subject, chosen)?;
    Ok(Decision::text(text_of(request, found)?.into_owned()))
}

fn readable_version<'a>(
    request: &RegistryRequest<'a>,
    subject: &Subject,
    chosen: Chosen,
) -> Result<NamedVersion<'a>, Refusal> {
    let subject = &request.existing_namesake(subject);
    match chosen {
        Chosen::Latest => request.rights.need(Operation::Describe, subject)?,
        Chosen::Number(number) => request.rights.need_to_read(&subject.version(number))?,
    }
    request.choose(subject, chosen, request.query.deleted)
}

/// The ids of the schemas that refer to a version.
pub(super) fn referrers(request: &RegistryRequest<'_>, subject: &Subject, chosen: Chosen) -> Result<Decision, Refusal> {
    request.rights.need(Operation::Describe, subject)?;
    let target = request.choose(subject, chosen, true)?;
    let referrers = request.store.referring_to(target.name);
    let referrers = referrers.filter(|found| request.query.includes(found.version.is_deleted));
    let ids: BTreeSet<i32> = referrers.map(|found| found.version.id).collect();
    Ok(Decision::json(&request.query.page(ids)))
}

/// The latest version whose metadata has all properties of the query.
pub(super) fn with_metadata(request: &mut RegistryRequest<'_>, subject: &Subject) -> Result<Decision, Refusal> {
    request.rights.need(Operation::Describe, subject)?;
    let query = request.query;
    if query.keys.len() != query.values.len() {
        let reason = "each `key` needs one `value`".to_owned();
        return Err(Refusal::Malformed { reason });
    }
    let has_properties = |found: &NamedVersion<'_>| {
        let mut sought = query.keys.iter().zip(&query.values);
        sought.all(|(key, value)| found.version.schema.property(key) == Some(value.as_str()))
    };
    let found = request
        .versions(subject, query.deleted)?
        .into_iter()
        .find(has_properties);
    let sought = format!("no version of `{subject}` has these properties");
    show(request, found.ok_or(Refusal::NoSchema { sought })?)
}

/// The subject that the query names, after its alias is followed. Without one, it is the request's context.
fn queried_subject(request: &RegistryRequest<'_>) -> Subject {
    let context = request.context.cloned().unwrap_or_default();
    let named = Subject::parse(request.query.subject.as_deref().unwrap_or_default(), &context);
    request.store.follow_alias(&named)
}

/// The first version that `find` gives for the subject or a namesake. A context has none.
fn find_in_namesakes<'a>(
    request: &RegistryRequest<'_>,
    named: &Subject,
    find: impl Fn(Subject) -> Option<NamedVersion<'a>>,
) -> Option<NamedVersion<'a>> {
    let mut subjects = request.namesakes(named).take_while(|subject| !subject.is_context());
    subjects.find_map(find)
}

pub(super) fn by_id(request: &mut RegistryRequest<'_>, id: i32, route: IdRoute) -> Result<Decision, Refusal> {
    let store = request.store;
    let named = queried_subject(request);
    let of_subject = find_in_namesakes(request, &named, |subject| {
        store
            .carrying_id(&subject.context, id)
            .find(|found| found.name.subject == subject)
    });
    let context = of_subject.map_or(&named.context, |found| &found.name.subject.context);
    let readable = first_readable(request, of_subject.into_iter().chain(store.with_id(context, id)))?;
    let found = readable.ok_or_else(|| unknown(store, format!("the id {id}"), id > store.highest_id(context)))?;
    let query = request.query;
    let rights = request.rights;
    let listed = store
        .with_id(context, id)
        .filter(|found| query.includes(found.version.is_deleted));
    let names = listed
        .map(|found| found.name)
        .filter(|name| rights.may_describe(&name.subject));
    let mut decision = match route {
        IdRoute::Subjects => {
            let subjects: BTreeSet<&Subject> = names.map(|name| &name.subject).collect();
            return Ok(Decision::json(&request.query.page(subjects)));
        }
        IdRoute::Versions => {
            let versions = names.map(|name| json!({ "subject": name.subject, "version": name.number }));
            return Ok(Decision::json(&request.query.page(versions)));
        }
        IdRoute::Text => Decision::text(text_of(request, found)?.into_owned()),
        IdRoute::Schema if of_subject.is_some_and(|own| own.name == found.name) => show_for(request, found, &named)?,
        IdRoute::Schema => show_schema(request, found, Some(&named.context))?,
    };
    // A newer state might have the id under the named subject, in another context.
    decision.holds_if_behind = (named.is_context() || found.name.subject == named) && !query.fetch_max_id;
    Ok(decision)
}

/// Equal texts with equal references have one GUID, although the references may mean other schemas in each context. So
/// the request's subject and context choose among them, as for an id.
pub(super) fn by_guid(request: &mut RegistryRequest<'_>, guid: Uuid) -> Result<Decision, Refusal> {
    let store = request.store;
    let named = queried_subject(request);
    let all = || store.named_by_guid(guid);
    // Thousands of subjects may share a GUID, so they are scanned once, not for each context.
    let same_name = LazyCell::new(|| Vec::from_iter(all().filter(|found| found.name.subject.name == named.name)));
    let of_subject = find_in_namesakes(request, &named, |subject| {
        same_name.iter().copied().find(|found| found.name.subject == subject)
    });
    let of_context = all().filter(|found| found.name.subject.context == named.context);
    let found = first_readable(request, of_subject.into_iter().chain(of_context).chain(all()))?;
    let found = found.ok_or_else(|| unknown_guid(request.store, guid))?;
    // A GUID names no context.
    let mut decision = show_schema(request, found, None)?;
    let context = &found.name.subject.context;
    let is_wanted = found.name.subject == named || named.is_context() && *context == named.context;
    decision.holds_if_behind = is_wanted || found.version.schema.references.is_empty();
    Ok(decision)
}

pub(super) fn ids_of_guid(request: &RegistryRequest<'_>, guid: Uuid) -> Result<Decision, Refusal> {
    first_readable(request, request.store.named_by_guid(guid))?.ok_or_else(|| unknown_guid(request.store, guid))?;
    let mut ids = Vec::new();
    for found in request.store.named_by_guid(guid) {
        if request.rights.may_describe(&found.name.subject) {
            ids.push(json!({ "context": found.name.subject.context.name(), "id": found.version.id }));
        }
    }
    ids.dedup();
    Ok(Decision::json(&ids))
}

/// As in a lookup by id, `subject` may be an alias, and its namesakes in other contexts count.
pub(crate) fn has_version(store: &Store, subject: &str, id: SchemaId) -> bool {
    let named = store.follow_alias(&Context::default().subject(subject));
    let is_meant = |found: NamedVersion<'_>| {
        let subject = &found.name.subject;
        subject.name == named.name && (named.context.is_default() || subject.context == named.context)
    };
    match id {
        SchemaId::Number(id) => i32::try_from(id).is_ok_and(|id| {
            store
                .used_contexts()
                .any(|context| store.carrying_id(context, id).any(is_meant))
        }),
        SchemaId::Guid(guid) => store.named_by_guid(guid).any(is_meant),
    }
}

fn unknown_guid(store: &Store, guid: Uuid) -> Refusal {
    unknown(store, format!("the GUID {guid}"), true)
}

/// A mirror may copy a record before its schema.
fn unknown(store: &Store, sought: String, may_be_new: bool) -> Refusal {
    if may_be_new && store.standing().is_copy {
        return Refusal::NotCopiedYet { sought };
    }
    let sought = format!("{sought} is unknown");
    Refusal::NoSchema { sought }
}

fn show_schema(
    request: &mut RegistryRequest<'_>,
    found: NamedVersion<'_>,
    named: Option<&Context>,
) -> Result<Decision, Refusal> {
    let text = text_of(request, found)?;
    Ok(Decision::json(&shown(request, found, &text, named).schema_only()))
}

/// `None` if there are no versions. The refusal does not name them.
fn first_readable<'a>(
    request: &RegistryRequest<'_>,
    versions: impl Iterator<Item = NamedVersion<'a>>,
) -> Result<Option<NamedVersion<'a>>, Refusal> {
    let mut versions = versions.peekable();
    if versions.peek().is_none() {
        return Ok(None);
    }
    let readable = versions.find(|found| request.rights.need_to_read(found.name).is_ok());
    readable.map(Some).ok_or_else(|| Refusal::Denied {
        needed: "Describe on a topic that uses the schema".to_owned(),
    })
}
