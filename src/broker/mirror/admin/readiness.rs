//! Whether copies are ready for a switch, by the reports of their leaders.

use crate::mirror::{
    model::{api::TopicEnds, error::MirrorError, stored::Copied},
    shared::reports::Report,
};

/// A source is frozen only if no copy lags by more, since its producers wait from then on.
pub(super) const FREEZE_LAG_MS: u64 = 2_000;

pub(super) type Reports = Vec<(Copied, Vec<Report>)>;

/// Each partition's name and report.
pub(super) fn each(reports: &Reports) -> impl Iterator<Item = (String, &Report)> {
    (reports.iter()).flat_map(|(topic, reports)| (0..).zip(reports).map(|(i, r)| (format!("{}-{i}", topic.name()), r)))
}

pub(super) fn ends_of(reports: &Reports) -> Vec<TopicEnds> {
    let ends = |(topic, reports): &(Copied, Vec<Report>)| TopicEnds {
        name: topic.name().into(),
        end_offsets: reports.iter().map(|report| report.end).collect(),
    };
    reports.iter().map(ends).collect()
}

/// Fails if `obstacle` is true of any partition, for which `reason` is a sentence without its subject.
pub(super) fn check_none(
    reports: &Reports,
    reason: &str,
    obstacle: impl Fn(&Report) -> bool,
) -> Result<(), MirrorError> {
    let found = each(reports).find(|(_, report)| obstacle(report));
    found.map_or(Ok(()), |(partition, _)| {
        Err(MirrorError::not_yet(format!("{partition} {reason}")))
    })
}

pub(super) fn check_settled(reports: &Reports) -> Result<(), MirrorError> {
    check_none(reports, "has records that are not committed yet", |report| {
        !report.is_settled
    })
}

pub(super) fn check_closed(reports: &Reports) -> Result<(), MirrorError> {
    check_settled(reports)?;
    check_none(
        reports,
        "has an open transaction: end it, or wait for its timeout",
        |r| r.has_open_transaction,
    )
}

/// Fails unless every partition is being copied without a fault.
pub(super) fn check_sound(reports: &Reports) -> Result<(), MirrorError> {
    let failed = reports
        .iter()
        .flat_map(|(topic, _)| topic.failed.values().map(|reason| (topic.name(), reason)));
    let mut errors: Vec<MirrorError> = Vec::new();
    for (partition, report) in each(reports) {
        errors.extend(
            report
                .problem
                .clone()
                .map(|problem| MirrorError::from(problem).about(partition)),
        );
    }
    if errors.is_empty() {
        errors.extend(failed.map(|(topic, reason)| MirrorError::not_yet(format!("{topic}: {reason}"))));
    }
    errors.sort_by_key(MirrorError::is_passing);
    errors.into_iter().next().map_or(Ok(()), Err)?;
    check_none(reports, "has not been compared with the source yet", |r| {
        !r.is_checked || r.source_end.is_none()
    })
}

/// Fails unless the copies are sound, and end where the source does.
pub(super) fn check_whole(reports: &Reports, source_ends: &[TopicEnds]) -> Result<(), MirrorError> {
    check_sound(reports)?;
    let ends = ends_of(reports);
    if ends != source_ends {
        let other = ends.iter().zip(source_ends).find(|(ours, theirs)| ours != theirs);
        let topic = other.map_or("a new topic", |(ours, _)| &ours.name);
        return Err(MirrorError::not_yet(format!(
            "the copy of {topic} does not end where the source does yet"
        )));
    }
    check_closed(reports)
}
