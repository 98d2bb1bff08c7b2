//! `mirror failover`: makes copies writable without their source.

use std::ops::Range;

use millrace_cluster::controller::registry_topic;
use millrace_engine::PartitionKey;

use super::{
    readiness::{FREEZE_LAG_MS, check_closed, check_settled},
    rights,
    switch::{store_switch_offsets, switch_of, wait_for},
};
use crate::{
    mirror::{
        history::aborts,
        model::{
            api::Switch,
            error::MirrorError,
            stored::{Copied, Link, Phase},
        },
        shared::{
            missing::{self, Finding},
            reports::{self, Report},
            state::Mirrors,
        },
    },
    node::services::NodePlatform,
};

/// Makes the copies writable without the source.
pub(super) async fn failover<P: NodePlatform>(mirrors: &Mirrors<P>, name: &str) -> Result<Switch, MirrorError> {
    let mut link = Link::clone(&*mirrors.link(name)?);
    match link.phase {
        Phase::Promoted => return Ok(switch_of(mirrors, (name, None), Vec::new())),
        Phase::Frozen => {
            return Err(MirrorError::in_phase(
                name,
                &link,
                "`millrace mirror delete` makes its topics writable",
            ));
        }
        Phase::FailingOver { has_offsets: true } => {}
        _ => {
            link = mirrors
                .enter(name, &link, Phase::FailingOver { has_offsets: false })
                .await?;
            let next = format!(
                "Repair that or delete the topic, and repeat this; `millrace mirror resume {name}` calls it off"
            );
            let settled = wait_for(mirrors, (name, None), check_settled).await;
            store_switch_offsets(
                mirrors,
                (name, &link),
                &settled.map_err(|error| error.with_note(&next))?,
                None,
            )
            .await?;
            link = mirrors
                .enter(name, &link, Phase::FailingOver { has_offsets: true })
                .await?;
        }
    }
    reports::abort_all(mirrors, name).await?;
    let reports = wait_for(mirrors, (name, None), check_closed).await?;
    rights::settle(mirrors, (name, &link), None, None).await?;
    let findings = reports.iter().flat_map(|(topic, reports)| unreached(topic, reports));
    missing::record(mirrors, (name, &link), findings.collect()).await?;
    let markers = reports.iter().flat_map(|(topic, reports)| markers(topic, reports));
    let stored = mirrors.change_each(name, &link, markers.collect(), |_, image, (key, range)| {
        Ok(Vec::from_iter(aborts::add(image, *key, Range::clone(range))))
    });
    MirrorError::all(&stored.await)?;
    let mut notes = Vec::from_iter(reports.iter().flat_map(|(topic, reports)| losses(topic, reports)));
    if reports
        .iter()
        .any(|(topic, _)| registry_topic::is_managed(&mirrors.context.view().image, topic.name()))
    {
        let skipped = mirrors.change_each(name, &link, vec![mirrors.context.wall_ms()], |_, image, now_ms| {
            Ok(Vec::from_iter(registry_topic::skip_ids(image, *now_ms)))
        });
        MirrorError::all(&skipped.await)?;
        notes.push(registry_topic::SKIPPED_NOTE.into());
    }
    mirrors.enter(name, &link, Phase::Promoted).await?;
    Ok(switch_of(mirrors, (name, None), notes))
}

/// The offsets of the abort markers that the failover has appended.
fn markers(topic: &Copied, reports: &[Report]) -> Vec<(PartitionKey, Range<i64>)> {
    (topic.keys().zip(reports).zip(&topic.switch_offsets))
        .map(|((key, report), switch)| (key, *switch..report.end))
        .filter(|(_, range)| !range.is_empty())
        .collect()
}

/// The offsets beyond the switch that the source was last seen to have.
fn unreached(topic: &Copied, reports: &[Report]) -> Vec<(PartitionKey, Finding)> {
    (topic.keys().zip(reports).zip(&topic.switch_offsets))
        .filter_map(|((key, report), switch)| Some((key, Finding::Unreached(*switch..report.source_end?))))
        .collect()
}

/// What a topic may lack after a failover.
fn losses(topic: &Copied, reports: &[Report]) -> Vec<String> {
    let (name, switched) = (topic.name(), || reports.iter().zip(&topic.switch_offsets));
    let known: i64 = switched()
        .filter_map(|(report, switch)| Some((report.source_end? - switch).max(0)))
        .fold(0, i64::saturating_add);
    let mut notes = vec![
        match reports.iter().map(|report| report.lag_ms).collect::<Option<Vec<_>>>() {
            Some(lags) => format!(
                "{name}: records that are known to be missing: {known}; any of the last {} s may be missing, too",
                lags.into_iter().max().unwrap_or(0).max(FREEZE_LAG_MS).div_ceil(1_000)
            ),
            None => format!("{name}: records that are known to be missing: {known}; more may be missing"),
        },
    ];
    for (index, (report, switch)) in switched()
        .enumerate()
        .filter(|(_, (report, switch))| report.end > **switch)
    {
        let count = report.end - switch;
        notes.push(format!(
            "{name}-{index}: aborted {count} open transactions, which other partitions may have committed"
        ));
    }
    notes
}
