//! The routes that list contexts, subjects, versions and schemas. A list has only what the client may
//! describe.

use std::collections::BTreeSet;

use super::{
    access::Operation,
    error::Refusal,
    query::Form,
    request::RegistryRequest,
    response::{Decision, Shown},
};
use crate::store::{Context, NamedVersion, Subject};

/// Bytes of the schemas in one response.
const LISTED_BYTES_MAX: usize = 32 << 20;
/// The prefix that stands for all contexts.
const ANY_CONTEXT: &str = ":*:";

pub(super) fn contexts(request: &RegistryRequest<'_>) -> Decision {
    let store = request.store;
    let default = Context::default();
    let sees_all = request.rights.need_on_cluster(Operation::Describe).is_ok();
    let is_seen = |found: NamedVersion<'_>| sees_all || request.rights.may_describe(&found.name.subject);
    let filled = store
        .used_contexts()
        .filter(|context| store.within(&context.subject("")).any(is_seen));
    let declared = store.declared_contexts().iter().filter(|_| sees_all);
    let all = filled.chain(declared).chain([&default]);
    let names: BTreeSet<&str> = all.map(Context::name).collect();
    Decision::json(&request.query.page(names))
}

pub(super) fn subjects(request: &RegistryRequest<'_>) -> Decision {
    let versions = versions_with_prefix(request);
    let of_each_subject = versions.chunk_by(|one, next| one.name.subject == next.name.subject);
    let is_listed = |versions: &&[NamedVersion<'_>]| {
        request
            .query
            .includes(versions.iter().all(|found| found.version.is_deleted))
    };
    let names = of_each_subject
        .filter(is_listed)
        .map(|versions| &versions[0].name.subject);
    Decision::json(&request.query.page(names))
}

pub(super) fn schemas(request: &RegistryRequest<'_>) -> Result<Decision, Refusal> {
    let mut versions = versions_with_prefix(request);
    versions.retain(|found| request.query.includes(found.version.is_deleted));
    if request.query.latest_only {
        let of_each_subject = versions.chunk_by(|one, next| one.name.subject == next.name.subject);
        versions = of_each_subject
            .filter_map(|versions| versions.last().copied())
            .collect();
    }
    let page = request.query.page(versions);
    if request.query.form == Form::Omitted {
        return Ok(Decision::json(&Vec::from_iter(
            page.into_iter().map(Shown::identity_of),
        )));
    }
    if page.iter().map(|found| found.version.schema.weight()).sum::<usize>() > LISTED_BYTES_MAX {
        let bytes_max = LISTED_BYTES_MAX;
        return Err(Refusal::LongResponse { bytes_max });
    }
    Ok(Decision::json(&page.into_iter().map(Shown::of).collect::<Vec<_>>()))
}

pub(super) fn versions(request: &RegistryRequest<'_>, subject: &Subject) -> Result<Decision, Refusal> {
    request.rights.need(Operation::Describe, subject)?;
    let query = request.query;
    let versions = request.versions(subject, query.includes(true))?.into_iter().rev();
    let listed = versions.filter(|found| query.includes(found.version.is_deleted));
    Ok(Decision::json(&query.page(listed.map(|found| found.name.number))))
}

/// Without `subjectPrefix`, those of the path's context, or else of all contexts.
fn versions_with_prefix<'a>(request: &RegistryRequest<'a>) -> Vec<NamedVersion<'a>> {
    let given = request.query.subject_prefix.as_deref().unwrap_or(ANY_CONTEXT);
    let unbound = given.strip_prefix(ANY_CONTEXT);
    let prefix = Subject::parse(unbound.unwrap_or(given), &request.context.cloned().unwrap_or_default());
    let is_in_any_context = unbound.is_some() && request.context.is_none();
    let is_listed = |subject: &Subject| {
        (is_in_any_context || subject.context == prefix.context)
            && subject.name.starts_with(&*prefix.name)
            && request.rights.may_describe(subject)
    };
    request
        .store
        .all_versions()
        .filter(|found| is_listed(&found.name.subject))
        .collect()
}
