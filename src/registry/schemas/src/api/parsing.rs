//! Parses a schema together with its references, which are in the store.

use std::collections::{BTreeMap, HashMap};

use sha2::{Digest, Sha256};

use super::error::Refusal;
use crate::{
    formats::{Budget, FormatError, Parsed, Referenced, Strictness},
    limits::{REFERENCES_MAX, SCHEMA_BYTES_MAX},
    store::{Context, NamedVersion, Reference, Schema, Store},
};

pub(super) fn parse(
    store: &Store,
    context: &Context,
    schema: &Schema,
    strictness: Strictness,
    budget: &mut Budget,
) -> Result<Parsed, Refusal> {
    let referenced = referenced(store, context, &schema.references)?;
    Ok(Parsed::parse(
        schema.format,
        &schema.text,
        &referenced,
        strictness,
        budget,
    )?)
}

/// A digest of all that decides how a schema is printed. `None` if those texts are too long to hash at each request.
pub(super) fn digest(
    store: &Store,
    context: &Context,
    schema: &Schema,
    is_normalized: bool,
) -> Result<Option<[u8; 32]>, Refusal> {
    let mut digest = Sha256::new_with_prefix([schema.format as u8, is_normalized.into()]);
    let referenced = referenced(store, context, &schema.references)?;
    let texts = referenced.iter().flat_map(|one| [one.name, one.text]);
    let texts = texts.chain([schema.text.as_str()]);
    if texts.clone().map(str::len).sum::<usize>() > SCHEMA_BYTES_MAX {
        return Ok(None);
    }
    for text in texts {
        digest.update(text.len().to_le_bytes());
        digest.update(text);
    }
    Ok(Some(digest.finalize().into()))
}

/// Whether two orders of references give each name the same text. They may lead to two versions of one name, of which
/// the first counts.
pub(super) fn give_same_texts(
    store: &Store,
    context: &Context,
    one: &[Reference],
    other: &[Reference],
) -> Result<bool, Refusal> {
    Ok(one == other || texts_by_name(store, context, one)? == texts_by_name(store, context, other)?)
}

/// The texts to which the references of a schema of `context` lead, directly or not.
pub(super) fn texts_by_name<'a>(
    store: &'a Store,
    context: &Context,
    references: &'a [Reference],
) -> Result<BTreeMap<&'a str, &'a str>, Refusal> {
    let loaded = referenced(store, context, references)?.into_iter();
    Ok(loaded.map(|Referenced { name, text }| (name, text)).collect())
}

fn referenced<'a>(
    store: &'a Store,
    context: &Context,
    references: &'a [Reference],
) -> Result<Vec<Referenced<'a>>, Refusal> {
    let mut loader = Loader {
        store,
        is_loaded: HashMap::new(),
        loaded: Vec::new(),
    };
    loader.load(references, context)?;
    Ok(loader.loaded)
}

/// An error names the version, unless the request has only run out of steps.
pub(super) fn parse_stored(store: &Store, found: NamedVersion<'_>, budget: &mut Budget) -> Result<Parsed, Refusal> {
    let context = &found.name.subject.context;
    parse(store, context, &found.version.schema, Strictness::Stored, budget).map_err(|refusal| {
        let source = match refusal {
            Refusal::InvalidSchema(FormatError::TooSlow) => return refusal,
            Refusal::InvalidSchema(source) => source,
            other => FormatError::invalid(other),
        };
        let name = found.name.clone();
        Refusal::UnusableVersion { name, source }
    })
}

struct Loader<'a> {
    store: &'a Store,
    /// By name, of which the first use counts. It is false while that schema's references are loaded.
    is_loaded: HashMap<&'a str, bool>,
    /// Each after those that it refers to.
    loaded: Vec<Referenced<'a>>,
}

impl<'a> Loader<'a> {
    /// Each level of the recursion adds a name, so [`REFERENCES_MAX`] bounds it.
    fn load(&mut self, references: &'a [Reference], context: &Context) -> Result<(), Refusal> {
        for reference in references {
            let name = reference.name.as_str();
            let target = reference.target(context);
            match self.is_loaded.get(name) {
                Some(true) => continue,
                Some(false) => return Err(Refusal::ReferenceCycle { target }),
                None if self.is_loaded.len() == REFERENCES_MAX => return Err(Refusal::TooManyReferences),
                None => {}
            }
            let Some(found) = self.store.version(&target) else {
                return Err(Refusal::MissingReference { target });
            };
            let schema = &found.version.schema;
            self.is_loaded.insert(name, false);
            self.load(&schema.references, &target.subject.context)?;
            self.is_loaded.insert(name, true);
            let text = &schema.text;
            self.loaded.push(Referenced { name, text });
        }
        Ok(())
    }
}
