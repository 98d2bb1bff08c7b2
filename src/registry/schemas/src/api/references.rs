//! Where a client that fetches a schema's references gets other types than the registry means. Its records would be
//! written or read with those.

use std::collections::{BTreeSet, HashMap};

use super::{error::Refusal, parsing::give_same_texts, request::RegistryRequest};
use crate::store::{Context, Reference, Store, Subject, VersionName};

/// The subject that a request for this version gets. An alias does not hide a version that schemas refer to.
pub(super) fn subject_for(store: &Store, name: &VersionName) -> Subject {
    match store.referring_to(name).next() {
        Some(_) => name.subject.clone(),
        None => store.follow_alias(&name.subject),
    }
}

/// A reference that a client follows to another version.
pub(super) struct Detour {
    pub(super) meant: VersionName,
    pub(super) reached: VersionName,
}

/// The first detour, if a client that looks for the references of a schema of `context` in `searched` gets other texts.
pub(super) fn detour(
    request: &RegistryRequest<'_>,
    references: &[Reference],
    context: &Context,
    searched: &Context,
) -> Option<Detour> {
    let mut followed = references.to_vec();
    let mut first = None;
    for reference in &mut followed {
        let meant = reference.target(context);
        let reached = request.existing_namesake(&subject_for(request.store, &reference.target(searched)));
        if reached != meant.subject {
            reference.subject = reached.with_context();
            let reached = reached.version(reference.version);
            first.get_or_insert(Detour { meant, reached });
        }
    }
    first.filter(|_| !give_same_texts(request.store, context, references, &followed).unwrap_or(false))
}

/// Refuses references that lead to two texts for one name. Of those, Java's client takes the first, and Python's the last.
pub(super) fn need_one_text_per_name(
    request: &mut RegistryRequest<'_>,
    references: &[Reference],
    context: &Context,
) -> Result<(), Refusal> {
    let store = request.store;
    let mut waiting = Vec::from_iter(references.iter().map(|reference| (reference, context)));
    let mut by_name = HashMap::new();
    let mut seen = BTreeSet::new();
    while let Some((reference, context)) = waiting.pop() {
        request.budget.spend(1)?;
        let target = reference.target(context);
        let found = store.version(&target).ok_or(Refusal::MissingReference { target })?;
        if !seen.insert((&reference.name, found.name)) {
            continue;
        }
        let first = by_name.entry(&reference.name).or_insert(found);
        if first.version.schema.text != found.version.schema.text {
            return Err(Refusal::TwoReferences {
                one: found.name.clone(),
                other: first.name.clone(),
            });
        }
        let nested = found.version.schema.references.iter();
        waiting.extend(nested.map(|reference| (reference, &found.name.subject.context)));
    }
    Ok(())
}
