//! Finds the records of a tiered partition that are in the object store and not in the data folder.

use millrace_cluster::metadata::tier::{Catalog, Role};
use serde::Serialize;

/// Partitions that the note names. The JSON output has all.
const NAMED_MAX: usize = 10;

/// Offsets that only the store has.
#[derive(Serialize, Clone, Copy, Debug)]
pub(super) struct OnlyInStore {
    from: i64,
    until: i64,
}

impl OnlyInStore {
    /// `local_start` is the first offset that was read, if there is any.
    pub(super) fn of(catalog: &Catalog, local_start: Option<i64>) -> Option<Self> {
        let (from, end) = (catalog.start.0, catalog.end.0);
        let until = local_start.map_or(end, |start| start.min(end));
        (catalog.role == Role::Tier && catalog.has_records() && from < until).then_some(Self { from, until })
    }
}

/// The note about these partitions, if there are any.
pub(super) fn describe<'a>(mut all: impl Iterator<Item = (&'a str, OnlyInStore)>) -> Option<String> {
    let name = |(partition, OnlyInStore { from, until })| format!("{partition} from offset {from} until {until}");
    let mut named = (all.by_ref().take(NAMED_MAX).map(name)).reduce(|a, b| format!("{a}, {b}"))?;
    if let others @ 1.. = all.count() {
        named += &format!(", and {others} more that --output json lists");
    }
    Some(format!(
        "left out: records that only the object store has, which `millrace consume` reads from a running cluster: \
         {named}"
    ))
}
