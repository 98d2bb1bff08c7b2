//! Metrics of clients, by their user.

use millrace_broker::kafka::service::activity::{Counts, users::UserTotals};
use prometheus_client::registry::Unit;

use super::page::Page;

/// The label of all users beyond the limit. Every principal has a colon, so none is called this.
const OTHERS: &str = "others";

pub(super) fn add(page: &mut Page, users: &UserTotals) {
    let all = users.all();
    let of = |value: fn(&Counts) -> f64| {
        (all.iter()).map(move |(user, counts)| {
            let user = user.as_deref().unwrap_or(OTHERS);
            (vec![("user", user.to_owned())], value(counts))
        })
    };
    page.counters(
        "millrace_user_requests",
        "Requests of a user's clients. The metrics of users grow every 5 s, and users beyond 2,000 are `others`.",
        None,
        of(|counts| counts.requests as f64),
    );
    page.counters(
        "millrace_user_errors",
        "Errors in responses to a user's clients.",
        None,
        of(|counts| counts.errors as f64),
    );
    page.counters(
        "millrace_user_produced",
        "Bytes of the valid batches that a user's clients sent.",
        Some(Unit::Bytes),
        of(|counts| counts.produced_bytes as f64),
    );
    page.counters(
        "millrace_user_fetched",
        "Bytes of the batches that a user's clients got.",
        Some(Unit::Bytes),
        of(|counts| counts.fetched_bytes as f64),
    );
    page.counters(
        "millrace_user_throttled",
        "Time in which quotas delayed a user's clients, summed over clients and cores.",
        Some(Unit::Seconds),
        of(|counts| counts.throttled.as_secs_f64()),
    );
}
