//! The configuration entries of an image, and their size: settings, and the text of [`rows`].

use std::{collections::BTreeMap, sync::Arc};

use imbl::OrdMap;
use uuid::Uuid;

use super::{
    record::{ConfigResource, MetadataRecord},
    rows,
};

/// Bytes of a configuration entry, about.
#[must_use]
pub fn entry_bytes(name: &str, value: &str) -> usize {
    64 + name.len() + value.len()
}

/// Configuration values by name.
pub type Entries = BTreeMap<String, String>;

impl ConfigResource {
    /// Bytes that each of its entries counts beside [`entry_bytes`]. Groups, unlike topics and
    /// brokers, have no other limit: clients choose their number and the length of their ids.
    pub(crate) fn bytes_per_entry(&self) -> usize {
        match self {
            Self::Group(id) => 512 + id.len(),
            Self::Topic(_) | Self::Broker(_) => 0,
        }
    }
}

/// All entries. No map in it is empty.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct Configs {
    /// Those of topics and brokers.
    of_others: OrdMap<Arc<ConfigResource>, Arc<Entries>>,
    /// It is a separate map so that a heartbeat finds its entry without an allocation.
    pub(super) of_groups: OrdMap<Arc<str>, Arc<Entries>>,
    /// Bytes of all settings, about.
    pub(super) setting_bytes: usize,
    /// Bytes of all rows, about.
    pub(super) row_bytes: usize,
}

impl Configs {
    pub(super) fn entries(&self, resource: &ConfigResource) -> Option<&Arc<Entries>> {
        match resource {
            ConfigResource::Group(id) => self.of_groups.get(id.as_str()),
            ConfigResource::Topic(_) | ConfigResource::Broker(_) => self.of_others.get(resource),
        }
    }

    /// The sum that the entries of a resource count towards.
    fn bytes(&mut self, resource: &ConfigResource) -> &mut usize {
        match rows::name_of(resource) {
            Some(_) => &mut self.row_bytes,
            None => &mut self.setting_bytes,
        }
    }

    pub(super) fn remove(&mut self, resource: &ConfigResource) {
        let entries = self.of_others.remove(resource).unwrap_or_default();
        *self.bytes(resource) -= entries
            .iter()
            .map(|(name, value)| entry_bytes(name, value))
            .sum::<usize>();
    }

    pub(super) fn remove_rows_of(&mut self, topic: &Uuid) {
        for prefix in rows::prefixes_of(topic) {
            let later = self.of_others.range(Arc::new(ConfigResource::Topic(prefix.clone()))..);
            let has_prefix =
                |resource: &Arc<ConfigResource>| rows::name_of(resource).is_some_and(|n| n.starts_with(&prefix));
            let found = Vec::from_iter(later.map(|(resource, _)| Arc::clone(resource)).take_while(has_prefix));
            found.iter().for_each(|resource| self.remove(resource));
        }
    }

    pub(super) fn set(&mut self, resource: &ConfigResource, name: &str, value: Option<&String>) {
        let bytes = |value: &str| entry_bytes(name, value) + resource.bytes_per_entry();
        // The entries leave the image, so that only the first record of a change copies them.
        let entries = match resource {
            ConfigResource::Group(id) => self.of_groups.remove(id.as_str()),
            ConfigResource::Topic(_) | ConfigResource::Broker(_) => self.of_others.remove(resource),
        };
        let mut entries = entries.unwrap_or_default();
        let before = match value {
            Some(value) => {
                *self.bytes(resource) += bytes(value);
                Arc::make_mut(&mut entries).insert(name.to_owned(), value.clone())
            }
            None => Arc::make_mut(&mut entries).remove(name),
        };
        *self.bytes(resource) -= before.map_or(0, |value| bytes(&value));
        match resource {
            _ if entries.is_empty() => None,
            ConfigResource::Group(id) => self.of_groups.insert(id.as_str().into(), entries),
            _ => self.of_others.insert(Arc::new(resource.clone()), entries),
        };
    }

    pub(super) fn snapshot(&self) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        let of_groups = (self.of_groups.iter()).map(|(id, all)| (ConfigResource::Group(id.to_string()), all));
        let of_others = (self.of_others.iter()).map(|(resource, all)| (ConfigResource::clone(resource), all));
        for (resource, entries) in of_others.chain(of_groups) {
            for (name, value) in entries.iter() {
                records.push(MetadataRecord::Config {
                    resource: resource.clone(),
                    name: name.clone(),
                    value: Some(value.clone()),
                });
            }
        }
        records
    }
}
