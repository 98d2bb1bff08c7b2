//! What all routes share while they decide one request.

use std::fmt::Display;

use millrace_wire::text;
use serde::de::DeserializeOwned;

use super::{access::Rights, error::Refusal, query::Query, route::Chosen};
use crate::{
    formats::Budget,
    limits::{NAME_BYTES_MAX, STORED_BYTES_MAX, SUBJECT_BYTES_MAX},
    store::{Context, Mode, NamedVersion, Store, Subject},
};

pub(super) struct RegistryRequest<'a> {
    pub(super) store: &'a Store,
    pub(super) rights: Rights<'a>,
    /// That of the path's prefix.
    pub(super) context: Option<&'a Context>,
    pub(super) query: &'a Query,
    pub(super) body: &'a [u8],
    pub(super) budget: Budget,
    /// Steps of preparing stored versions for their first comparison of texts.
    pub(super) preparation_steps: usize,
}

impl<'a> RegistryRequest<'a> {
    pub(super) fn parse_body<T: DeserializeOwned>(&self) -> Result<T, Refusal> {
        let malformed = |error: &dyn Display| Refusal::Malformed {
            reason: format!("in its body, {error}"),
        };
        let body = text::decode(self.body).map_err(|error| malformed(&error))?;
        serde_json::from_str(&body).map_err(|error| malformed(&error))
    }

    /// The subject, and then its namesakes in other contexts unless the request has named a context.
    /// Clients that know no contexts can thus read what an import has put into one.
    pub(super) fn namesakes(&self, subject: &Subject) -> impl Iterator<Item = Subject> {
        let is_open = subject.context.is_default() && self.context.is_none();
        let others = self
            .store
            .used_contexts()
            .filter(move |context| is_open && !context.is_default());
        std::iter::once(subject.clone()).chain(others.map(|context| context.subject(&subject.name)))
    }

    /// The first of the [namesakes](Self::namesakes) that has a version.
    pub(super) fn existing_namesake(&self, subject: &Subject) -> Subject {
        let exists = |subject: &Subject| self.store.versions_of(subject).next().is_some();
        self.namesakes(subject).find(exists).unwrap_or_else(|| subject.clone())
    }

    /// From the latest to the oldest. A subject without any is an error.
    pub(super) fn versions(&self, subject: &Subject, with_deleted: bool) -> Result<Vec<NamedVersion<'a>>, Refusal> {
        let versions: Vec<NamedVersion<'a>> = self.newest_first(subject, with_deleted).collect();
        if versions.is_empty() {
            let subject = subject.clone();
            return Err(Refusal::NoSubject { subject });
        }
        Ok(versions)
    }

    pub(super) fn newest_first(
        &self,
        subject: &Subject,
        with_deleted: bool,
    ) -> impl Iterator<Item = NamedVersion<'a>> + use<'a> {
        let versions = self.store.versions_of(subject).rev();
        versions.filter(move |found| with_deleted || !found.version.is_deleted)
    }

    pub(super) fn choose(
        &self,
        subject: &Subject,
        chosen: Chosen,
        with_deleted: bool,
    ) -> Result<NamedVersion<'a>, Refusal> {
        let latest = self.newest_first(subject, with_deleted).next();
        let latest = latest.ok_or_else(|| Refusal::NoSubject {
            subject: subject.clone(),
        })?;
        let Chosen::Number(number) = chosen else {
            return Ok(latest);
        };
        let name = subject.version(number);
        let found = self.store.version(&name);
        found
            .filter(|found| with_deleted || !found.version.is_deleted)
            .ok_or(Refusal::NoVersion { name })
    }

    pub(super) fn need_writable(&self, subject: &Subject) -> Result<(), Refusal> {
        match self.store.mode(subject) {
            Mode::ReadWrite | Mode::Import => Ok(()),
            Mode::ReadOnly | Mode::ReadOnlyOverride => Err(Refusal::ReadOnly {
                subject: subject.clone(),
            }),
        }
    }

    /// Checks that the registry can take `bytes` more, and that `subject` is fit to be stored.
    pub(super) fn need_room(&self, subject: &Subject, bytes: usize) -> Result<(), Refusal> {
        let context = subject.context.name();
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        let is_valid = subject.name.len() <= SUBJECT_BYTES_MAX
            && !subject.name.contains(char::is_control)
            && !subject.name.starts_with(":*:")
            && context.len() <= NAME_BYTES_MAX
            && context.chars().all(is_plain);
        let is_new = self.store.versions_of(subject).next().is_none();
        if is_new && !is_valid {
            return Err(Refusal::InvalidSubject);
        }
        if is_new && subject.context == *Context::global() && !subject.is_context() {
            return Err(Refusal::GlobalSubject);
        }
        if self.store.stored_bytes() + bytes > STORED_BYTES_MAX {
            return Err(Refusal::Full);
        }
        Ok(())
    }
}
