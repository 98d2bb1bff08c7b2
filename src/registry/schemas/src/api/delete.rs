//! The routes that delete. A soft deletion hides a version from its subject, and only a permanent one
//! after it makes the id unknown.

use std::collections::BTreeSet;

use super::{
    access::Operation,
    error::Refusal,
    request::RegistryRequest,
    response::{Decision, Response},
    route::Chosen,
};
use crate::store::{Context, Key, NamedVersion, Record, Store, Subject};

pub(super) fn subject(request: &RegistryRequest<'_>, subject: &Subject) -> Result<Decision, Refusal> {
    request.rights.need(Operation::Delete, subject)?;
    let store = request.store;
    let mut deleted = request.versions(subject, true)?;
    request.need_writable(subject)?;
    let last = deleted[0].name;
    let is_live = deleted.iter().any(|found| !found.version.is_deleted);
    let subject = subject.clone();
    let mut records = Vec::new();
    match (request.query.permanent, is_live) {
        (true, true) => return Err(Refusal::SubjectNotDeleted { subject }),
        (false, false) => return Err(Refusal::SubjectDeleted { subject }),
        (true, false) => {
            let keys = deleted.iter().rev().map(|found| Key::Schema(found.name.clone()));
            let keys = keys.chain([Key::DeleteSubject(subject.clone())]);
            records.extend(keys.flat_map(|key| store.tombstones(&key)));
            records.extend(repeated_ids_again(store, &deleted));
            records.extend(tombstones_of_settings(store, &subject));
        }
        (false, true) => {
            deleted.retain(|found| !found.version.is_deleted);
            records.push(Record::of_deletion(last));
        }
    }
    for found in &deleted {
        need_unreferenced(request, *found, |referrer| referrer.name.subject == subject)?;
    }
    let numbers: Vec<i32> = deleted.iter().rev().map(|found| found.name.number).collect();
    Ok(Decision::json(&numbers).after(records))
}

pub(super) fn version(request: &RegistryRequest<'_>, subject: &Subject, chosen: Chosen) -> Result<Decision, Refusal> {
    request.rights.need(Operation::Delete, subject)?;
    let store = request.store;
    let is_permanent = request.query.permanent;
    let found = request.choose(subject, chosen, is_permanent || matches!(chosen, Chosen::Number(_)))?;
    request.need_writable(subject)?;
    let name = found.name.clone();
    let mut records = match (is_permanent, found.version.is_deleted) {
        (true, false) => return Err(Refusal::VersionNotDeleted { name }),
        (false, true) => return Err(Refusal::VersionDeleted { name }),
        (true, true) => store.tombstones(&Key::Schema(name)),
        (false, false) => vec![Record::of_version(
            &name,
            found.version,
            true,
            store.highest_id(&subject.context),
        )],
    };
    need_unreferenced(request, found, |referrer| referrer.name == found.name)?;
    records.extend(repeated_ids_again(store, &[found]));
    if is_permanent && store.versions_of(subject).nth(1).is_none() {
        records.extend(tombstones_of_settings(store, subject));
    }
    Ok(Decision::json(&found.name.number).after(records))
}

/// A subject's settings go with its last version.
fn tombstones_of_settings(store: &Store, subject: &Subject) -> Vec<Record> {
    let config = store.own_config(subject).map(|_| Key::Config(subject.clone()));
    let mode = store.own_mode(subject).map(|_| Key::Mode(subject.clone()));
    let keys = config.into_iter().chain(mode);
    keys.flat_map(|key| store.tombstones(&key)).collect()
}

/// The records of the versions that repeat an id of `changed`, which are of one subject. Compaction drops the earlier
/// records of `changed`, so without these a later schema would come first in the log, and take the id.
fn repeated_ids_again(store: &Store, changed: &[NamedVersion<'_>]) -> Vec<Record> {
    let context = &changed[0].name.subject.context;
    let names = BTreeSet::from_iter(changed.iter().map(|found| found.name));
    let ids = BTreeSet::from_iter(changed.iter().map(|found| found.version.id));
    let repeating = ids.into_iter().flat_map(|id| store.repeating_id(context, id));
    let highest_id = store.highest_id(context);
    repeating
        .filter(|found| !names.contains(found.name))
        .map(|found| Record::of_version(found.name, found.version, found.version.is_deleted, highest_id))
        .collect()
}

/// A softly deleted schema is still served by its id, so its references must stay too.
fn need_unreferenced(
    request: &RegistryRequest<'_>,
    found: NamedVersion<'_>,
    is_deleted_too: impl Fn(&NamedVersion<'_>) -> bool,
) -> Result<(), Refusal> {
    let mut referrers = request
        .store
        .referring_to(found.name)
        .filter(|referrer| !is_deleted_too(referrer));
    match referrers.find(|referrer| request.query.permanent || !referrer.version.is_deleted) {
        Some(referrer) => Err(Refusal::Referenced {
            name: found.name.clone(),
            referrer_id: referrer.version.id,
        }),
        None => Ok(()),
    }
}

pub(super) fn context(request: &RegistryRequest<'_>, context: &Context) -> Result<Decision, Refusal> {
    request.rights.need_on_cluster(Operation::AlterConfigs)?;
    let store = request.store;
    if store.within(&context.subject("")).next().is_some() {
        return Err(Refusal::ContextNotEmpty);
    }
    let mut decision = Decision::from(Response {
        status: 204,
        body: String::new(),
    });
    if store.declared_contexts().contains(context) {
        decision.records = store.tombstones(&Key::Context(context.clone()));
    }
    Ok(decision)
}
