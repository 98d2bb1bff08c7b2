//! Metrics of the built-in schema registry.

use std::sync::atomic::{AtomicU64, Ordering};

use millrace_broker::kafka::schemas::mailbox::Counters;
use prometheus_client::registry::Unit;

use super::{metrics::one, page::Page};

pub(super) fn add(page: &mut Page, counters: &Counters) {
    let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed) as f64;
    let outcomes = ["served", "refused", "unavailable"]
        .into_iter()
        .zip(&counters.responses);
    page.counters(
        "millrace_registry_requests",
        "Requests to the schema registry, by their outcome.",
        None,
        outcomes.map(|(outcome, count)| (vec![("outcome", outcome.to_owned())], read(count))),
    );
    page.gauges(
        "millrace_registry_versions",
        "Versions of all subjects, with the softly deleted ones.",
        None,
        one(read(&counters.versions)),
    );
    page.gauges(
        "millrace_registry_stored",
        "Estimated memory of the schema registry's versions and settings.",
        Some(Unit::Bytes),
        one(read(&counters.stored_bytes)),
    );
    page.gauges(
        "millrace_registry_skipped_records",
        "Records of _schemas that the registry cannot read.",
        None,
        one(read(&counters.skipped_records)),
    );
    page.gauges(
        "millrace_registry_current",
        "1 if the registry's last attempt to read _schemas to its end has succeeded.",
        None,
        one(f64::from(counters.is_current.load(Ordering::Relaxed))),
    );
}
