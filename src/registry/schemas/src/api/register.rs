//! The routes that take a schema: registration, import, lookup and the check of compatibility.

use std::collections::BTreeMap;

use md5::{Digest, Md5};
use serde_json::json;
use uuid::Uuid;

use super::{
    access::Operation,
    error::Refusal,
    parsing::texts_by_name,
    proposal::{Body, Proposal},
    read::show,
    references::{Detour, detour},
    request::RegistryRequest,
    response::Decision,
    route::Chosen,
};
use crate::{
    formats::FormatError,
    limits::{CONTEXTS_MAX, CONTEXTS_OF_ANYONE_MAX, SCHEMA_BYTES_MAX, VERSIONS_MAX},
    store::{Context, Guids, Mode, NamedVersion, Record, Schema, Store, Subject, Version, VersionName},
};

/// A schema that the subject has already changes nothing, so a client can repeat the call. `named` is the context in
/// which the client has named the subject, or an alias of it.
pub(super) fn register(
    request: &mut RegistryRequest<'_>,
    subject: &Subject,
    named: &Context,
) -> Result<Decision, Refusal> {
    request.rights.need(Operation::Write, subject)?;
    let body: Body = request.parse_body()?;
    let mut proposal = Proposal::new(request, subject, &body)?;
    let is_importing = request.store.mode(subject) == Mode::Import;
    if is_importing && let Some(id) = body.id.filter(|id| *id >= 0) {
        return import(request, subject, id, &body, proposal);
    }
    let given_id = body.id.filter(|id| *id > 0);
    let given_number = body.version.filter(|number| *number > 0);
    let mut schema = proposal.completed(request.newest_first(subject, false).next());
    let mut versions: Vec<NamedVersion<'_>> = request.newest_first(subject, false).collect();
    versions.retain(|found| given_id.is_none_or(|id| id == found.version.id));
    versions.retain(|found| given_number.is_none_or(|number| number == found.name.number));
    if let Some(found) = find_registered(request, &proposal, &schema, versions)? {
        return show(request, found);
    }
    request.need_writable(subject)?;
    let subject = subject.clone();
    match (is_importing, given_id) {
        (true, _) => return Err(Refusal::ImportWithoutId { subject }),
        (false, Some(_)) => return Err(Refusal::NotImporting { subject }),
        (false, None) => {}
    }
    let next = next_version(request, &subject)?;
    if given_number.is_some_and(|number| number != next.number) {
        return Err(Refusal::NotNextVersion { next });
    }
    proposal.check_strictly(request)?;
    if let Some(Detour { meant, reached }) = detour(request, &schema.references, &subject.context, named) {
        return Err(Refusal::AliasedReference { meant, reached });
    }
    let earlier = request.newest_first(&subject, false);
    let reasons = proposal.incompatibilities(request, &schema, earlier)?;
    if !reasons.is_empty() {
        return Err(Refusal::Incompatible { subject, reasons });
    }
    if let Some(metadata) = &mut schema.metadata {
        metadata.renumber(next.number);
    }
    let version = identify(request, &subject, schema)?;
    add(request, &next, &version)
}

/// The version that has the schema as it was sent, or else as it would be stored now.
fn find_registered<'a>(
    request: &mut RegistryRequest<'a>,
    proposal: &Proposal,
    completed: &Schema,
    versions: Vec<NamedVersion<'a>>,
) -> Result<Option<NamedVersion<'a>>, Refusal> {
    for sought in [completed, &proposal.schema] {
        let mut candidates = versions.clone();
        candidates.retain(|found| found.version.schema.has_contract_of(sought));
        // Versions that another registry has stored may differ only in how they spell their contracts.
        candidates.sort_by_cached_key(|found| {
            let stored = &found.version.schema;
            found.version.is_deleted || stored.metadata != sought.metadata || stored.rule_set != sought.rule_set
        });
        if let Some(found) = proposal.find_among(request, candidates)? {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

fn next_version(request: &RegistryRequest<'_>, subject: &Subject) -> Result<VersionName, Refusal> {
    let number = request.store.last_number(subject).max(0).checked_add(1);
    number
        .map(|number| subject.version(number))
        .ok_or(Refusal::NumbersUsedUp {
            numbers: "version numbers",
            scope: "subject",
        })
}

/// Gives the schema the id that it has in the subject's context, or else the next one.
fn identify(request: &RegistryRequest<'_>, subject: &Subject, schema: Schema) -> Result<Version, Refusal> {
    let mut version = Version::new(0, schema);
    let is_usable =
        |found: &NamedVersion<'_>| found.name.subject.context == subject.context && !found.version.repeats_id;
    let same = with_schema_of(request.store, &version).find(is_usable);
    if let Some(same) = same {
        version.adopt(same.version);
        version.id = same.version.id;
        return Ok(version);
    }
    let mut version = with_own_guid(request.store, &subject.context, version, None);
    let id = request.store.highest_id(&subject.context).checked_add(1);
    let id = id.map(|id| id.max(request.store.standing().id_min));
    version.id = id.ok_or(Refusal::NumbersUsedUp {
        numbers: "ids",
        scope: "context",
    })?;
    Ok(version)
}

/// The stored versions that have the schema of `new`, whose GUIDs are still the derived ones.
fn with_schema_of<'a>(store: &'a Store, new: &Version) -> impl Iterator<Item = NamedVersion<'a>> {
    let guid = new.guids.current;
    store.with_guid(guid).filter(move |found| {
        let stored = &found.version.schema;
        stored.is_like(&new.schema) && Guids::derived_from(stored).current == guid
    })
}

/// Two schemas can derive the same GUID: if their references mean other schemas in their contexts, or by a collision.
/// The later one then gets another, which its record states. `former` is the GUID that an imported version has had.
fn with_own_guid(store: &Store, context: &Context, mut version: Version, former: Option<Uuid>) -> Version {
    let texts_in = |context| texts_by_name(store, context, &version.schema.references).unwrap_or_default();
    let texts = texts_in(context);
    let mut verdicts = BTreeMap::new();
    let (same, others): (Vec<_>, Vec<_>) = with_schema_of(store, &version).partition(|found| {
        let context = &found.name.subject.context;
        *verdicts.entry(context).or_insert_with(|| texts_in(context) == texts)
    });
    let own = version.guids.with_referenced(&texts);
    let has_derived = |found: &NamedVersion<'_>| found.version.guids.both().contains(&version.guids.current);
    if others.iter().any(has_derived) || former == Some(own.current) {
        version.guids = own;
    } else if let Some(same) = same.first() {
        version.adopt(same.version);
        return version;
    }
    let is_taken = |guid| {
        store
            .with_guid(guid)
            .any(|found| !found.version.schema.is_like(&version.schema))
    };
    let mut guid = version.guids.current;
    if is_taken(guid) || is_taken(version.guids.early) {
        while is_taken(guid) {
            guid = Uuid::from_bytes(Md5::digest(guid).into());
        }
        version.guids = Guids::stated(guid);
    }
    version
}

/// Stores the schema under the id and the version that it had in another registry.
fn import(
    request: &mut RegistryRequest<'_>,
    subject: &Subject,
    id: i32,
    body: &Body,
    proposal: Proposal,
) -> Result<Decision, Refusal> {
    // Ids are shared by all subjects of a context, and records of other topics may name this one.
    request.rights.need_on_cluster(Operation::AlterConfigs)?;
    let mut schema = proposal.schema.clone();
    if !request.query.normalize && !body.schema.trim().is_empty() && schema.format.is_imported_verbatim(&body.schema) {
        schema.text.clone_from(&body.schema);
    }
    let former = body.guid.as_deref().and_then(|guid| guid.parse().ok());
    let mut version = with_own_guid(request.store, &subject.context, Version::new(id, schema), former);
    if let Some(holder) = request.store.with_id(&subject.context, id).next() {
        let held = &holder.version.schema;
        if !held.has_contract_of(&version.schema) || proposal.find_among(request, vec![holder])?.is_none() {
            return Err(Refusal::IdTaken { id });
        }
        version.adopt(holder.version);
    }
    let mut live = request.newest_first(subject, false);
    let name = match body.version.filter(|number| *number > 0) {
        Some(number) => subject.version(number),
        None => match live.find(|found| found.version.id == id) {
            Some(found) => found.name.clone(),
            None => next_version(request, subject)?,
        },
    };
    match request.store.version(&name) {
        Some(found) if found.version.id == id && !found.version.is_deleted => show(request, found),
        Some(found) if found.version.id != id => Err(Refusal::VersionTaken { name }),
        None if request.store.is_unreadable(&name) => Err(Refusal::VersionTaken { name }),
        _ => add(request, &name, &version),
    }
}

fn add(request: &mut RegistryRequest<'_>, name: &VersionName, version: &Version) -> Result<Decision, Refusal> {
    let store = request.store;
    let subject = &name.subject;
    let context = &subject.context;
    // The factor leaves room for the metadata and the rules of the longest text.
    if version.schema.text.len() > SCHEMA_BYTES_MAX || version.schema.weight() > 2 * SCHEMA_BYTES_MAX {
        return Err(FormatError::TooLong.into());
    }
    request.need_room(subject, version.weight(subject))?;
    if store.versions_of(subject).count() >= VERSIONS_MAX {
        let subject = subject.clone();
        return Err(Refusal::TooManyVersions { subject });
    }
    match store.used_contexts().len() {
        _ if store.used_contexts().any(|used| used == context) => {}
        CONTEXTS_MAX.. => return Err(Refusal::TooManyContexts),
        CONTEXTS_OF_ANYONE_MAX.. => request.rights.need_on_cluster(Operation::AlterConfigs)?,
        _ => {}
    }
    let mut records = Vec::new();
    if !context.is_default() && !store.declared_contexts().contains(context) {
        records.push(Record::of_context(context));
    }
    records.push(Record::of_version(name, version, false, store.highest_id(context)));
    Ok(show(request, NamedVersion { name, version })?.after(records))
}

pub(super) fn look_up(request: &mut RegistryRequest<'_>, subject: &Subject) -> Result<Decision, Refusal> {
    request.rights.need(Operation::Describe, subject)?;
    let subject = &request.existing_namesake(subject);
    let mut versions = request.versions(subject, request.query.deleted)?;
    versions.sort_by_key(|found| found.version.is_deleted);
    let body: Body = request.parse_body()?;
    let proposal = Proposal::new(request, subject, &body)?;
    let completed = proposal.completed(request.newest_first(subject, false).next());
    let mut found = find_registered(request, &proposal, &completed, versions.clone())?;
    if found.is_none() {
        versions.retain(|found| proposal.accepts_contract_of(&found.version.schema));
        found = proposal.find_among(request, versions)?;
    }
    let sought = format!("the subject `{subject}` has no version with this schema");
    show(request, found.ok_or(Refusal::NoSchema { sought })?)
}

/// Without `chosen`, the level says which versions count.
pub(super) fn check(
    request: &mut RegistryRequest<'_>,
    subject: &Subject,
    chosen: Option<Chosen>,
) -> Result<Decision, Refusal> {
    request.rights.need(Operation::Describe, subject)?;
    let earlier: Vec<NamedVersion<'_>> = match chosen {
        None => request.newest_first(subject, false).collect(),
        Some(Chosen::Latest) => request.newest_first(subject, false).take(1).collect(),
        Some(number) => vec![request.choose(subject, number, false)?],
    };
    let reasons = match reasons_against(request, subject, earlier) {
        Err(refusal @ Refusal::InvalidSchema(_)) if request.query.verbose => vec![refusal.to_string()],
        other => other?,
    };
    let mut verdict = json!({ "is_compatible": reasons.is_empty() });
    if request.query.verbose {
        verdict["messages"] = reasons.into();
    }
    Ok(Decision::json(&verdict))
}

fn reasons_against<'a>(
    request: &mut RegistryRequest<'a>,
    subject: &Subject,
    earlier: Vec<NamedVersion<'a>>,
) -> Result<Vec<String>, Refusal> {
    let body: Body = request.parse_body()?;
    let mut proposal = Proposal::new(request, subject, &body)?;
    proposal.check_strictly(request)?;
    let completed = proposal.completed(request.newest_first(subject, false).next());
    proposal.incompatibilities(request, &completed, earlier.into_iter())
}
