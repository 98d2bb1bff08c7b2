//! What the metadata says of a restore. Those rows stay after it.

use std::collections::BTreeMap;

use millrace_cluster::metadata::{Image, MetadataRecord, rows};

use super::{
    api::{Origin, Report, RestoreState, RestoredTopic},
    error::RestoreError,
};

/// `None` unless a restore has begun.
pub(super) fn origin(image: &Image) -> Option<Origin> {
    image.row(&rows::ORIGIN)
}

/// Whether a restore has begun, and is not complete.
pub(super) fn is_running(image: &Image) -> bool {
    image.has_row(&rows::RESTORING)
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
    image.has_row(&rows::RESTORED.at(name))
}

/// The key of the row that has a wide topic's partitions from `first` on. No topic's name has a slash.
fn further_key(name: &str, first: usize) -> String {
    format!("{name}/{first}")
}

pub(super) fn has_further_row(image: &Image, name: &str, first: usize) -> bool {
    image.has_row(&rows::RESTORED.at(further_key(name, first)))
}

/// The record of such a row, from feature level 20 on. It counts once the topic has the row of its own name.
pub(super) fn further_row(part: &RestoredTopic, first: usize) -> MetadataRecord {
    rows::RESTORED.at(further_key(&part.name, first)).set(part)
}

/// The topics as they were restored, by name.
pub(super) fn topics(image: &Image) -> Vec<RestoredTopic> {
    let (own, further): (Vec<_>, _) =
        (image.rows(&rows::RESTORED).into_iter()).partition(|(key, _)| !key.contains('/'));
    let mut further = BTreeMap::from_iter(further);
    let whole = |(name, mut topic): (String, RestoredTopic)| {
        while let Some(part) = further.remove(&further_key(&name, topic.partitions.len())) {
            topic.partitions.extend(part.partitions);
        }
        topic
    };
    own.into_iter().map(whole).collect()
}

pub(super) fn report(image: &Image) -> Result<Report, RestoreError> {
    let state = match image.has_row(&rows::OWNS_ANCESTORS) {
        _ if is_running(image) => RestoreState::Restoring,
        true => RestoreState::TakenOver,
        false => RestoreState::Restored,
    };
    let (origin, topics) = (origin(image).ok_or(RestoreError::Incomplete)?, topics(image));
    Ok(Report { state, origin, topics })
}

#[cfg(test)]
mod tests {
    use millrace_cluster::metadata::ConfigResource;

    use super::*;

    /// Lines of `RESOURCE NAME VALUE`, as feature level 12 stores them.
    const GOLDEN: &str = include_str!("../golden/restore_12.txt");

    fn records(golden: &str) -> Vec<MetadataRecord> {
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
        golden.lines().map(record).collect()
    }

    #[test]
    fn the_further_rows_of_level_20_are_read_and_written() {
        let records = records(include_str!("../golden/restored_20.txt"));
        let image = Image::default().apply(&records);
        let [topic] = &topics(&image)[..] else {
            panic!("the rows are of one topic");
        };
        let ends = Vec::from_iter(topic.partitions.iter().map(|partition| partition.end_offset));
        assert_eq!(ends, [5, 0, 7, 1]);
        let part = image.row(&rows::RESTORED.at("orders/2")).expect("it is stored");
        assert_eq!(further_row(&part, 2), records[1]);
    }

    #[test]
    fn the_entries_of_level_12_are_read() {
        let records = records(GOLDEN);
        let report = report(&Image::default().apply(&records)).expect("a restore has begun");
        assert_eq!(report.state, RestoreState::Restoring);
        assert_eq!(
            [
                rows::ORIGIN.set(&report.origin),
                rows::RESTORED.at("orders").set(&report.topics[0])
            ],
            records[1..]
        );
    }
}
