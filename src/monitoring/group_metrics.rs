//! Metrics of consumer groups: a total for each one that lags, and single offsets as far as there is
//! room.
//!
//! A coordinator knows where a partition ends only if it has a replica. So each leader also asks for the
//! groups' lag in its own partitions, and `scripts/observability/alerts.yml` adds those up.

use prometheus_client::registry::Unit;

use super::{
    group_report::{Commit, GroupReport, Groups, LedLags, Standing},
    metrics::one,
    page::{Labels, Page},
    report::CoordinatorReport,
};

/// Groups without lag that have a sample, the first ones by id.
const CAUGHT_UP_MAX: usize = 10_000;

/// Adds the metrics. `groups` is `None` if the first shard has not reported them in time.
pub(super) fn add(page: &mut Page, known: &CoordinatorReport, groups: Option<&Groups>) {
    let left_out = match groups {
        Some(groups) => {
            commits(page, groups);
            totals(page, &groups.all)
        }
        None => known.groups.values().sum(),
    };
    page.gauges(
        "millrace_groups_without_metrics",
        "Consumer groups without a total: those without lag beyond 10,000, or all if they took too long to report.",
        None,
        one(left_out as f64),
    );
}

/// Returns the number of groups that are left out.
fn totals(page: &mut Page, all: &[GroupReport]) -> usize {
    let may_lag = |group: &&GroupReport| group.lag > 0 || group.offsets_without_lag > 0;
    let (mut shown, caught_up): (Vec<_>, Vec<_>) = all.iter().partition(may_lag);
    shown.extend(caught_up.into_iter().take(CAUGHT_UP_MAX));
    let labels = |group: &GroupReport| vec![("group", group.id.to_string())];
    page.gauges(
        "millrace_group_total_lag",
        "A group's lag in the partitions with a replica on this broker. Assigned ones without a commit count in full.",
        None,
        shown.iter().map(|group| (labels(group), group.lag as f64)),
    );
    let in_part = shown.iter().filter(|group| group.offsets_without_lag > 0);
    page.gauges(
        "millrace_group_offsets_without_lag",
        "Partitions that a group's total lacks, because they have no replica on this broker.",
        None,
        in_part.map(|group| (labels(group), group.offsets_without_lag as f64)),
    );
    streams_groups(page, &shown);
    all.len() - shown.len()
}

fn streams_groups(page: &mut Page, groups: &[&GroupReport]) {
    let labels = |group: &GroupReport, name, value: &str| vec![("group", group.id.to_string()), (name, value.into())];
    let with_tasks = groups.iter().filter_map(|group| Some((*group, group.tasks?)));
    let tasks = with_tasks.flat_map(|(group, tasks)| {
        [
            ("active", tasks.active),
            ("standby", tasks.standby),
            ("waiting", tasks.waiting),
        ]
        .map(|(role, count)| (labels(group, "role", role), count as f64))
    });
    page.gauges(
        "millrace_streams_group_tasks",
        "A streams group's tasks by role: active, standby, or waiting for a member.",
        None,
        tasks,
    );
    page.gauges(
        "millrace_streams_group_not_ready",
        "1 for a streams group without tasks, by reason: missing_sources, wrong_partitions or missing_internal_topics.",
        None,
        (groups.iter()).filter_map(|group| Some((labels(group, "reason", group.not_ready?), 1.0))),
    );
}

fn commits(page: &mut Page, groups: &Groups) {
    let labels = |commit: &Commit| -> Labels {
        vec![
            ("topic", commit.topic.clone()),
            ("partition", commit.partition.to_string()),
            ("group", commit.group.to_string()),
        ]
    };
    page.gauges(
        "millrace_group_committed_offset",
        "Offset that a consumer group has committed, or the start offset of a share group.",
        None,
        groups.commits.iter().map(|c| (labels(c), c.offset.0 as f64)),
    );
    page.gauges(
        "millrace_group_lag",
        "Records behind the committed offset, of partitions with a replica on this broker.",
        None,
        groups.commits.iter().filter_map(|c| Some((labels(c), c.lag? as f64))),
    );
    let all: usize = groups.all.iter().map(|group| group.offsets).sum();
    page.gauges(
        "millrace_group_offsets_without_metrics",
        "Committed offsets that have no samples of their own, because there are more than 5,000.",
        None,
        one(all.saturating_sub(groups.commits.len()) as f64),
    );
}

/// Adds the groups' lag in the partitions that this broker leads.
pub(super) fn add_led_lags(page: &mut Page, lags: &LedLags) {
    page.gauges(
        "millrace_group_led_lag",
        "A group's lag in the partitions that this broker leads, unless it is 0. The sum over all brokers is complete.",
        None,
        (lags.iter()).map(|(group, lag)| (vec![("group", group.to_string())], *lag as f64)),
    );
}

/// Adds what only a survey of the groups' partitions shows, and the rebalances.
pub(super) fn add_standings(page: &mut Page, groups: &[Standing]) {
    let labels = |group: &Standing| vec![("group", group.id.to_string())];
    page.gauges(
        "millrace_group_lag_age",
        "Time since the append of a group's oldest unread record. Without an offset, only records since its last rebalance count.",
        Some(Unit::Seconds),
        (groups.iter()).filter_map(|group| Some((labels(group), group.age_ms? as f64 / 1_000.0))),
    );
    let overtaken = groups.iter().filter(|group| group.deleted > 0);
    page.gauges(
        "millrace_group_deleted_offsets",
        "Offsets that were deleted before a group had read them, unless there are none.",
        None,
        overtaken.map(|group| (labels(group), group.deleted as f64)),
    );
    let rebalanced = groups.iter().filter(|group| group.rebalances > 0);
    page.counters(
        "millrace_group_rebalances",
        "Rebalances that a group has begun under this coordinator.",
        None,
        rebalanced.map(|group| (labels(group), group.rebalances as f64)),
    );
}
