//! The state of a registry, which is the result of the records of `_schemas`.
//!
//! Invariants:
//! - Records are applied in the order of their offsets.
//! - The indexes have exactly the entries of the stored versions.
//! - A context's highest id never falls, and is at least the id of each of its versions.
//! - The versions that an id names without a subject have one text, and refer to the same versions.
//! - A log gives the same state before and after compaction, if its tombstones are kept. The exception is an id that
//!   another registry has given out twice, if that registry has then rewritten or removed the earlier version.

mod contract;
mod guid;
mod index;
mod lenient;
mod records;
mod schema;
mod settings;
mod subject;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use uuid::Uuid;

use self::index::Index;
pub use self::records::{HIGHEST_ID_HEADER, Record, SkippedRecord};
pub(crate) use self::{
    contract::{Layered, Metadata, RuleSet},
    guid::Guids,
    lenient::{optional_number, or_default},
    records::Key,
    schema::{Reference, Schema, Version},
    settings::{Config, Mode},
    subject::{Context, Subject, VersionName},
};

/// Estimated bytes of a setting's place in its map.
const SETTING_BYTES: usize = 600;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct IdInContext {
    id: i32,
    context: Context,
}

/// A version and its name.
#[derive(Clone, Copy)]
pub(crate) struct NamedVersion<'a> {
    pub(crate) name: &'a VersionName,
    pub(crate) version: &'a Version,
}

/// What the cluster knows of the log, beside its records.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Standing {
    /// The lowest id of a new schema. Lower ones may have belonged to records that the log has lost.
    pub id_min: i32,
    /// The log follows that of another registry, which may have more.
    pub is_copy: bool,
    /// The feature level is below 25, so responses name schemas by the GUIDs that all nodes know.
    pub has_early_guids: bool,
}

/// All subjects, versions and settings, as of one offset of the log.
#[derive(Default, Debug)]
pub struct Store {
    log_end: i64,
    standing: Standing,
    versions: BTreeMap<VersionName, Version>,
    /// Versions whose values only another registry can read. Their keys are not written over.
    unreadable: BTreeSet<VersionName>,
    by_id: Index<IdInContext>,
    /// The versions that [repeat an id](Version::repeats_id), which `by_id` lacks.
    by_repeated_id: Index<IdInContext>,
    by_guid: Index<Uuid>,
    by_reference: Index<VersionName>,
    highest_ids: BTreeMap<Context, i32>,
    /// The contexts that have a record of their own.
    contexts: BTreeSet<Context>,
    configs: BTreeMap<Subject, Config>,
    modes: BTreeMap<Subject, Mode>,
    /// How other registries have spelled a key. Compaction needs a tombstone for each spelling.
    other_spellings: BTreeMap<Key, BTreeSet<Vec<u8>>>,
    stored_bytes: usize,
}

impl Store {
    /// The offset of the next record. A [`Decision`](crate::Decision)'s records may be appended only
    /// there.
    #[must_use]
    pub fn log_end(&self) -> i64 {
        self.log_end
    }

    /// Estimated bytes of memory, to which [`STORED_BYTES_MAX`](crate::limits::STORED_BYTES_MAX) applies.
    #[must_use]
    pub fn stored_bytes(&self) -> usize {
        self.stored_bytes
    }

    /// As it was last set.
    #[must_use]
    pub fn standing(&self) -> Standing {
        self.standing
    }

    /// It holds for the next decisions.
    pub fn set_standing(&mut self, standing: Standing) {
        self.standing = standing;
    }

    /// With the softly deleted ones.
    #[must_use]
    pub fn version_count(&self) -> usize {
        self.versions.len()
    }

    /// Notes that the log has no further record below `offset`.
    ///
    /// # Panics
    /// If `offset` is below [`Self::log_end`].
    pub(crate) fn advance_to(&mut self, offset: i64) {
        assert!(offset >= self.log_end, "offset {offset} after {}", self.log_end);
        self.log_end = offset;
    }

    /// Applies a committed record.
    ///
    /// # Errors
    /// [`SkippedRecord`] if the record cannot be read, or repeats an id. The store has moved past it.
    ///
    /// # Panics
    /// If `offset` is below [`Self::log_end`].
    pub fn apply(&mut self, offset: i64, record: &Record) -> Result<(), SkippedRecord> {
        self.advance_to(offset);
        self.log_end += 1;
        let read = Key::read(&record.key)?;
        let value = record.value.as_deref();
        self.note_spelling(&read.key, record);
        // A tombstone repeats the key that it removes, and so has that key's offset.
        if value.is_some() && read.intended_offset.is_some_and(|intended| intended != offset) {
            return Ok(());
        }
        match read.key {
            Key::Schema(name) => {
                let ids = record.highest_id.into_iter().chain(value.and_then(records::read_id));
                ids.for_each(|id| self.raise_highest_id(&name.subject.context, id));
                self.set_version(name, record)
            }
            Key::Config(subject) => self.set_config(subject, value),
            Key::Mode(subject) => self.set_mode(subject, value),
            Key::Context(context) if value.is_some() => Ok(_ = self.contexts.insert(context)),
            Key::Context(context) => Ok(_ = self.contexts.remove(&context)),
            Key::DeleteSubject(subject) => value.map_or(Ok(()), |value| self.delete_softly(&subject, value)),
            Key::ClearSubject(subject) if value.is_some() => {
                self.clear(&subject);
                Ok(())
            }
            Key::ClearSubject(_) | Key::Noop => Ok(()),
        }
    }

    fn note_spelling(&mut self, key: &Key, record: &Record) {
        if *key == Key::Noop || record.key == key.to_bytes() {
            return;
        }
        let spellings = self.other_spellings.entry(key.clone()).or_default();
        if record.value.is_some() {
            spellings.insert(record.key.clone());
        } else {
            spellings.remove(&record.key);
        }
        if spellings.is_empty() {
            self.other_spellings.remove(key);
        }
    }

    fn raise_highest_id(&mut self, context: &Context, id: i32) {
        let highest = self.highest_ids.entry(context.clone()).or_default();
        *highest = id.max(*highest);
    }

    fn set_version(&mut self, name: VersionName, record: &Record) -> Result<(), SkippedRecord> {
        self.remove_version(&name);
        let Some(value) = &record.value else { return Ok(()) };
        let mut version = records::read_version(value).inspect_err(|_| _ = self.unreadable.insert(name.clone()))?;
        assert!(version.id <= self.highest_id(&name.subject.context), "{name}");
        if let Some(equal) = self.with_guid(version.guids.current).next()
            && equal.version.schema == version.schema
        {
            version.schema = equal.version.schema.clone();
        }
        let holder = self.with_id(&name.subject.context, version.id).next();
        let holder = holder.filter(|holder| !holder.version.schema.means(&version.schema, &name.subject.context));
        version.repeats_id = holder.is_some();
        // Confluent's registry ignores such a record. Here it stays readable, since records and references may name
        // it. A record of this registry's own, which has the highest id, counts as it was confirmed.
        let is_foreign = record.highest_id.is_none();
        let skipped = holder.filter(|_| is_foreign).map(|holder| SkippedRecord::RepeatedId {
            id: version.id,
            version: name.to_string(),
            holder: holder.name.to_string(),
        });
        version.is_deleted |= skipped.is_some();
        self.index(&name, &version, true);
        self.stored_bytes += version.weight(&name.subject);
        self.versions.insert(name, version);
        skipped.map_or(Ok(()), Err)
    }

    fn remove_version(&mut self, name: &VersionName) {
        self.unreadable.remove(name);
        if let Some(version) = self.versions.remove(name) {
            self.index(name, &version, false);
            self.stored_bytes -= version.weight(&name.subject);
        }
    }

    fn index(&mut self, name: &VersionName, version: &Version, is_present: bool) {
        let context = &name.subject.context;
        let id = IdInContext {
            id: version.id,
            context: context.clone(),
        };
        if version.repeats_id {
            self.by_repeated_id.set(id, name, is_present);
        } else {
            self.by_id.set(id, name, is_present);
        }
        // A GUID that a record states may differ from those that a registration derives.
        for guids in [version.guids, Guids::derived_from(&version.schema)] {
            for guid in guids.both() {
                self.by_guid.set(guid, name, is_present);
            }
        }
        for reference in &version.schema.references {
            self.by_reference.set(reference.target(context), name, is_present);
        }
    }

    fn set_config(&mut self, subject: Subject, value: Option<&[u8]>) -> Result<(), SkippedRecord> {
        let weight = |config: &Config| SETTING_BYTES + subject.name.len() + config.weight();
        self.stored_bytes -= self.configs.remove(&subject).as_ref().map_or(0, weight);
        if let Some(config) = value.map(records::read_value).transpose()? {
            self.stored_bytes += weight(&config);
            self.configs.insert(subject, config);
        }
        Ok(())
    }

    fn set_mode(&mut self, subject: Subject, value: Option<&[u8]>) -> Result<(), SkippedRecord> {
        let weight = SETTING_BYTES + subject.name.len();
        self.stored_bytes -= self.modes.remove(&subject).map_or(0, |_| weight);
        if let Some(mode) = value.map(records::read_mode).transpose()? {
            self.stored_bytes += weight;
            self.modes.insert(subject, mode);
        }
        Ok(())
    }

    fn delete_softly(&mut self, subject: &Subject, value: &[u8]) -> Result<(), SkippedRecord> {
        let last = records::read_last_deleted(value)?;
        let deleted = self
            .versions
            .range_mut(subject.version(i32::MIN)..=subject.version(last));
        deleted.for_each(|(_, version)| version.is_deleted = true);
        Ok(())
    }

    fn clear(&mut self, scope: &Subject) {
        let deleted = self.within(scope).filter(|found| found.version.is_deleted);
        let names: Vec<VersionName> = deleted.map(|found| found.name.clone()).collect();
        names.iter().for_each(|name| self.remove_version(name));
    }
}

/// Queries. Each includes the softly deleted versions.
impl Store {
    pub(crate) fn version(&self, name: &VersionName) -> Option<NamedVersion<'_>> {
        let (name, version) = self.versions.get_key_value(name)?;
        Some(NamedVersion { name, version })
    }

    pub(crate) fn all_versions(&self) -> impl Iterator<Item = NamedVersion<'_>> {
        self.versions
            .iter()
            .map(|(name, version)| NamedVersion { name, version })
    }

    pub(crate) fn versions_of(&self, subject: &Subject) -> impl DoubleEndedIterator<Item = NamedVersion<'_>> + use<'_> {
        let versions = self.versions.range(all_numbers(subject));
        versions.map(|(name, version)| NamedVersion { name, version })
    }

    /// The versions of a subject, or of all subjects of a context.
    pub(crate) fn within(&self, scope: &Subject) -> impl Iterator<Item = NamedVersion<'_>> {
        let is_within =
            move |subject: &Subject| subject == scope || scope.is_context() && subject.context == scope.context;
        let versions = self.versions.range(scope.version(i32::MIN)..);
        let versions = versions.take_while(move |(name, _)| is_within(&name.subject));
        versions.map(|(name, version)| NamedVersion { name, version })
    }

    pub(crate) fn with_id(&self, context: &Context, id: i32) -> impl Iterator<Item = NamedVersion<'_>> + use<'_> {
        let context = context.clone();
        self.by_id
            .get(IdInContext { id, context })
            .map(|name| self.indexed(name))
    }

    /// Those that have the id after another schema.
    pub(crate) fn repeating_id(&self, context: &Context, id: i32) -> impl Iterator<Item = NamedVersion<'_>> + use<'_> {
        let context = context.clone();
        let names = self.by_repeated_id.get(IdInContext { id, context });
        names.map(|name| self.indexed(name))
    }

    /// Those that the id names together with their subjects.
    pub(crate) fn carrying_id(&self, context: &Context, id: i32) -> impl Iterator<Item = NamedVersion<'_>> + use<'_> {
        self.with_id(context, id).chain(self.repeating_id(context, id))
    }

    /// The GUID by which responses name the version.
    pub(crate) fn guid_of(&self, version: &Version) -> Uuid {
        if self.standing.has_early_guids {
            version.guids.early
        } else {
            version.guids.current
        }
    }

    /// Those that have the GUID, or would derive it.
    pub(crate) fn with_guid(&self, guid: Uuid) -> impl Iterator<Item = NamedVersion<'_>> {
        self.by_guid.get(guid).map(|name| self.indexed(name))
    }

    /// Those that have the GUID, and then those that have had it early. Without any, those that would derive it,
    /// unless they have references: the GUID may be that of a removed version, whose references meant other schemas.
    pub(crate) fn named_by_guid(&self, guid: Uuid) -> impl Iterator<Item = NamedVersion<'_>> {
        let has_it = move |found: &NamedVersion<'_>| found.version.guids.both().contains(&guid);
        let is_current = move |found: &NamedVersion<'_>| found.version.guids.current == guid;
        let is_held = self.with_guid(guid).any(|found| has_it(&found));
        let stands_in = move |found: &NamedVersion<'_>| !is_held && found.version.schema.references.is_empty();
        let is_other = move |found: &NamedVersion<'_>| !is_current(found) && (has_it(found) || stands_in(found));
        let current = self.with_guid(guid).filter(is_current);
        current.chain(self.with_guid(guid).filter(is_other))
    }

    pub(crate) fn referring_to(&self, target: &VersionName) -> impl Iterator<Item = NamedVersion<'_>> + use<'_> {
        self.by_reference.get(target.clone()).map(|name| self.indexed(name))
    }

    fn indexed(&self, name: &VersionName) -> NamedVersion<'_> {
        self.version(name).expect("an index names only stored versions")
    }

    pub(crate) fn is_unreadable(&self, name: &VersionName) -> bool {
        self.unreadable.contains(name)
    }

    /// Zero if the subject has no version.
    pub(crate) fn last_number(&self, subject: &Subject) -> i32 {
        let readable = self.versions_of(subject).next_back().map(|found| found.name);
        let unreadable = self.unreadable.range(all_numbers(subject)).next_back();
        readable.max(unreadable).map_or(0, |name| name.number)
    }

    /// Zero if the context has never had a schema.
    pub(crate) fn highest_id(&self, context: &Context) -> i32 {
        self.highest_ids.get(context).copied().unwrap_or(0)
    }

    /// Those that have ever had a schema.
    pub(crate) fn used_contexts(&self) -> impl ExactSizeIterator<Item = &Context> {
        self.highest_ids.keys()
    }

    pub(crate) fn declared_contexts(&self) -> &BTreeSet<Context> {
        &self.contexts
    }

    pub(crate) fn own_config(&self, subject: &Subject) -> Option<&Config> {
        self.configs.get(subject)
    }

    /// The subject to which requests for `subject` go. An alias of an alias is not followed.
    pub(crate) fn follow_alias(&self, subject: &Subject) -> Subject {
        let alias = self.own_config(subject).and_then(|config| config.alias.as_deref());
        let target = alias.map(|alias| Subject::parse(alias, &subject.context));
        target
            .filter(|target| !target.is_context())
            .unwrap_or_else(|| subject.clone())
    }

    /// The subjects that are aliases.
    pub(crate) fn aliases(&self) -> impl Iterator<Item = &Subject> {
        self.configs
            .keys()
            .filter(|subject| self.follow_alias(subject) != **subject)
    }

    /// With what the subject inherits from its context, and that from the global one.
    pub(crate) fn config(&self, subject: &Subject) -> Config {
        let own = |subject: &Subject| self.own_config(subject).cloned().unwrap_or_default();
        let mut inherited = own(&subject.context.subject("")).or(own(&Context::global().subject("")));
        inherited.alias = None;
        inherited.level.get_or_insert_default();
        own(subject).or(inherited)
    }

    pub(crate) fn subjects_with_modes(&self) -> impl Iterator<Item = &Subject> {
        self.modes.keys()
    }

    pub(crate) fn own_mode(&self, subject: &Subject) -> Option<Mode> {
        self.modes.get(subject).copied()
    }

    pub(crate) fn mode(&self, subject: &Subject) -> Mode {
        let of_context = self.own_mode(&subject.context.subject(""));
        let of_registry = self.own_mode(&Context::default().subject(""));
        let of_all = self.own_mode(&Context::global().subject(""));
        if [of_context, of_registry, of_all].contains(&Some(Mode::ReadOnlyOverride)) {
            return Mode::ReadOnlyOverride;
        }
        self.own_mode(subject).or(of_context).or(of_all).unwrap_or_default()
    }

    /// One for each spelling of the key.
    pub(crate) fn tombstones(&self, key: &Key) -> Vec<Record> {
        let highest_id = match key {
            Key::Schema(name) => Some(self.highest_id(&name.subject.context)),
            _ => None,
        };
        let others = self.other_spellings.get(key).into_iter().flatten().cloned();
        let spellings = others.chain([key.to_bytes()]);
        spellings.map(|key| Record::new(key, None, highest_id)).collect()
    }
}

fn all_numbers(subject: &Subject) -> RangeInclusive<VersionName> {
    subject.version(i32::MIN)..=subject.version(i32::MAX)
}
