//! The routes that list contexts, subjects, versions and schemas. A list has only what the client may
//! describe.

use std::collections::{BTreeMap, BTreeSet};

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
    let mut names: BTreeSet<&str> = all.map(Context::name).collect();
    names.retain(|name| name.starts_with(&request.query.context_prefix));
    Decision::json(&request.query.page(names))
}

pub(super) fn subjects(request: &RegistryRequest<'_>) -> Decision {
    let has_prefix = prefix_filter(request);
    let mut versions = Vec::from_iter(request.store.all_versions());
    versions.retain(|found| has_prefix(&found.name.subject));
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
    let store = request.store;
    let query = request.query;
    let has_prefix = prefix_filter(request);
    let mut aliases: BTreeMap<Subject, Vec<&Subject>> = BTreeMap::new();
    for alias in store.aliases().filter(|alias| query.aliases && has_prefix(alias)) {
        aliases.entry(store.follow_alias(alias)).or_default().push(alias);
    }
    aliases.retain(|subject, _| request.rights.may_describe(subject));
    let mut versions = Vec::from_iter(store.all_versions().filter(|_| query.includes_unassociated()));
    versions.retain(|found| has_prefix(&found.name.subject) || aliases.contains_key(&found.name.subject));
    versions.retain(|found| query.includes(found.version.is_deleted));
    if query.latest_only {
        let of_each_subject = versions.chunk_by(|one, next| one.name.subject == next.name.subject);
        versions = of_each_subject
            .filter_map(|versions| versions.last().copied())
            .collect();
    }
    if let Some(executor) = &query.rule_type {
        versions.retain(|found| {
            let rule_set = found.version.schema.rule_set.as_ref();
            rule_set.is_some_and(|rule_set| rule_set.has_rule_for(executor))
        });
    }
    let mut shown = Vec::new();
    let mut bytes = 0;
    for found in query.page(versions) {
        let aliases = aliases.get(&found.name.subject).map_or(&[][..], Vec::as_slice);
        bytes += aliases
            .iter()
            .map(|alias| alias.context.name().len() + alias.name.len())
            .sum::<usize>();
        let whole = Shown::of(store, found).with_aliases(aliases);
        if query.form == Form::Omitted {
            shown.push(whole.identity_only());
        } else {
            bytes += found.version.schema.weight();
            shown.push(whole);
        }
        if bytes > LISTED_BYTES_MAX {
            let bytes_max = LISTED_BYTES_MAX;
            return Err(Refusal::LongResponse { bytes_max });
        }
    }
    Ok(Decision::json(&shown))
}

pub(super) fn versions(request: &RegistryRequest<'_>, subject: &Subject) -> Result<Decision, Refusal> {
    request.rights.need(Operation::Describe, subject)?;
    let query = request.query;
    // As in Confluent's registry, `deletedAsNegative` alone finds no subject that has only deleted versions.
    request.versions(subject, query.includes(true))?;
    let number = |found: NamedVersion<'_>| match found.version.is_deleted {
        true if query.deleted_as_negative => Some(found.name.number.saturating_neg()),
        is_deleted => (query.deleted_as_negative || query.includes(is_deleted)).then_some(found.name.number),
    };
    let numbers = request.store.versions_of(subject).filter_map(number);
    Ok(Decision::json(&query.page(numbers)))
}

/// Which subjects are listed: without `subjectPrefix`, those of the path's context, or else of all contexts.
fn prefix_filter(request: &RegistryRequest<'_>) -> impl Fn(&Subject) -> bool {
    let given = request.query.subject_prefix.as_deref().unwrap_or(ANY_CONTEXT);
    let unbound = given.strip_prefix(ANY_CONTEXT);
    let prefix = Subject::parse(unbound.unwrap_or(given), &request.context.cloned().unwrap_or_default());
    let is_in_any_context = unbound.is_some() && request.context.is_none();
    move |subject: &Subject| {
        (is_in_any_context || subject.context == prefix.context)
            && subject.name.starts_with(&*prefix.name)
            && request.rights.may_describe(subject)
    }
}
