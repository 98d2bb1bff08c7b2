//! The responses of mirrors, for people. Their texts may come from the source, so all are escaped.

use std::collections::BTreeSet;

use millrace_broker::mirror::api::{Bundle, Plan, Status, Switch, TopicEnds, TopicStatus};
use millrace_client::requests::terminal::escaped;

use crate::output::{or_dash, table};

/// A number with its noun: `1 topic`, `2 topics`.
pub(super) fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// A line for each text.
pub(super) fn labelled(label: &str, texts: &[String]) -> String {
    (texts.iter().map(|text| format!("{label}: {}\n", escaped(text)))).collect()
}

fn joined(names: &BTreeSet<String>) -> String {
    Vec::from_iter(names.iter().map(String::as_str)).join(", ")
}

pub(super) fn bundles(all: &[Bundle]) -> String {
    let row = |bundle: &Bundle| {
        [
            joined(&bundle.topics),
            or_dash(Some(joined(&bundle.groups)).filter(|g| !g.is_empty())),
        ]
    };
    table(
        ["topics that move together", "their groups"],
        &Vec::from_iter(all.iter().map(row)),
    )
}

/// Leaves out the problems, which are the command's error.
pub(super) fn plan(name: &str, plan: &Plan, is_dry_run: bool) -> String {
    let name = escaped(name);
    let (verb, next) = match (plan.problems.is_empty(), is_dry_run) {
        (false, _) => ("would copy", String::new()),
        (true, true) => ("would copy", "next: run the command without --dry-run\n".to_owned()),
        (true, false) => (
            "copies",
            format!(
                "next: `millrace mirror status {name}` shows the lag. To switch, stop the source's clients and run \
                 `millrace mirror promote {name}`\n"
            ),
        ),
    };
    let together = plan.bundles.iter().filter(|bundle| bundle.topics.len() > 1);
    let together = together.map(|bundle| format!("{}, through {}", joined(&bundle.topics), joined(&bundle.groups)));
    format!(
        "mirror {name} {verb} {} with {}, {} and {} from cluster {}\n{}{}{}{next}",
        count(plan.topics.len(), "topic"),
        count(plan.partitions, "partition"),
        count(plan.groups, "group"),
        count(plan.acls, "ACL"),
        escaped(&plan.cluster_id),
        labelled("topic", &plan.topics),
        labelled("together", &Vec::from_iter(together)),
        labelled("note", &plan.notes),
    )
}

pub(super) fn statuses(all: &[Status]) -> String {
    match all {
        [] => "there are no mirrors: `millrace mirror create` makes one\n".to_owned(),
        _ => all.iter().map(status).collect::<Vec<_>>().join("\n"),
    }
}

fn status(status: &Status) -> String {
    let row = |topic: &TopicStatus| {
        [
            topic.name.clone(),
            topic.partitions.to_string(),
            or_dash(topic.lag_records),
            or_dash(topic.lag_ms.map(|ms| format!("{:.1}", ms as f64 / 1000.0))),
        ]
    };
    let rows: Vec<_> = status.topics.iter().map(row).collect();
    // A frozen mirror is on the source, and has no address of the other cluster.
    let other = match status.source.as_str() {
        "" => format!("for cluster {}", status.cluster_id),
        source => format!("source {source} (cluster {})", status.cluster_id),
    };
    format!(
        "{}\n{}{}{}\n{}",
        escaped(&format!("mirror {}: {}, {other}", status.name, status.state)),
        labelled("problem", &status.problems),
        labelled("missing", status.missing.as_deref().unwrap_or_default()),
        labelled(
            "moved",
            &Vec::from_iter((!status.moved.is_empty()).then(|| joined(&status.moved)))
        ),
        table(["topic", "partitions", "lag in records", "lag in seconds"], &rows)
    )
}

/// The offsets at which the clusters part, and the notes, each after an empty line.
pub(super) fn switch(switch: &Switch) -> String {
    let row = |topic: &TopicEnds| {
        let offsets: Vec<String> = topic.end_offsets.iter().map(i64::to_string).collect();
        [topic.name.clone(), offsets.join(", ")]
    };
    let rows: Vec<_> = switch.topics.iter().map(row).collect();
    let notes = match &switch.notes[..] {
        [] => String::new(),
        notes => format!("\n{}", labelled("note", notes)),
    };
    format!(
        "\n{}{notes}",
        table(["topic", "switch offset of each partition"], &rows)
    )
}
