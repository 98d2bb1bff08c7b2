//! Metrics of the limits that fill up over time.

use millrace_broker::kafka::common::usage::{self, LimitUsage};

use super::{metrics::Reports, page::Page};

/// Adds the limits' metrics, from the shards that have reported.
pub(super) fn add(page: &mut Page, reports: &Reports) {
    let table = usage::fullest(reports.iter().flatten().flat_map(|report| report.limits.clone()));
    let of = |value: fn(&LimitUsage) -> u64| {
        (table.iter()).map(move |row| (vec![("limit", row.name.clone())], value(row) as f64))
    };
    page.gauges(
        "millrace_limit_used",
        "Use of a limit, on the fullest shard if each has its own.",
        None,
        of(|row| row.used),
    );
    page.gauges(
        "millrace_limit_warning",
        "The use from which the limit counts as nearly reached.",
        None,
        of(|row| row.warning),
    );
    page.gauges(
        "millrace_limit_max",
        "The use from which requests may be refused.",
        None,
        of(|row| row.limit),
    );
}
