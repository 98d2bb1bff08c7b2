//! What the metadata says of a restore. It is kept among the configuration entries, under names that no
//! topic can have, and stays after the restore.

use millrace_cluster::metadata::{ConfigResource, Image, MetadataRecord};
use serde::Serialize;

use super::{
    api::{Origin, Report, State, Topic},
    error::RestoreError,
};
use crate::remote::names;

/// The entry about the store that has the [`Origin`].
const ORIGIN: &str = "origin";

/// Its entries map the name of each topic that was restored to its [`Topic`].
fn topics_resource() -> ConfigResource {
    ConfigResource::Topic("tiering/restored".into())
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("reports are JSON")
}

/// `None` unless a restore has begun.
pub(super) fn origin(image: &Image) -> Option<Origin> {
    serde_json::from_str(names::entry(image, ORIGIN)?).ok()
}

pub(super) fn set_origin(origin: &Origin) -> MetadataRecord {
    names::set_entry(ORIGIN, Some(json(origin)))
}

/// Whether a restore has begun, and is not complete.
pub(super) fn is_running(image: &Image) -> bool {
    names::entry(image, names::RESTORING).is_some()
}

/// Fails if the restore is from another cluster than `wanted`.
pub(super) fn check_source(origin: &Origin, wanted: Option<&str>) -> Result<(), RestoreError> {
    let source_id = origin.cluster_id.clone();
    match wanted {
        Some(wanted) if wanted != source_id => Err(RestoreError::OtherSource { source_id }),
        _ => Ok(()),
    }
}

/// Whether a topic was restored. It may have been deleted since.
pub(super) fn has_topic(image: &Image, name: &str) -> bool {
    image.config(&topics_resource(), name).is_some()
}

pub(super) fn set_topic(topic: &Topic) -> MetadataRecord {
    MetadataRecord::Config {
        resource: topics_resource(),
        name: topic.name.clone(),
        value: Some(json(topic)),
    }
}

/// The topics as they were restored, by name.
pub(super) fn topics(image: &Image) -> Vec<Topic> {
    let resource = topics_resource();
    (image
        .configs(&resource)
        .filter_map(|(_, json)| serde_json::from_str(json).ok()))
    .collect()
}

pub(super) fn report(image: &Image) -> Result<Report, RestoreError> {
    let state = match names::entry(image, names::OWNS_ANCESTORS) {
        _ if is_running(image) => State::Restoring,
        Some(_) => State::TakenOver,
        None => State::Restored,
    };
    let (origin, topics) = (origin(image).ok_or(RestoreError::Incomplete)?, topics(image));
    Ok(Report { state, origin, topics })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lines of `RESOURCE NAME VALUE`, as feature level 12 stores them.
    const GOLDEN: &str = include_str!("../golden/restore_12.txt");

    #[test]
    fn the_entries_of_level_12_are_read() {
        let record = |line: &str| {
            let [resource, name, value] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else {
                panic!("{line}");
            };
            MetadataRecord::Config {
                resource: ConfigResource::Topic(resource.into()),
                name: name.into(),
                value: Some(value.into()),
            }
        };
        let records: Vec<_> = GOLDEN.lines().map(record).collect();
        let report = report(&Image::default().apply(&records)).expect("a restore has begun");
        assert_eq!(report.state, State::Restoring);
        assert_eq!([set_origin(&report.origin), set_topic(&report.topics[0])], records[1..]);
    }
}
