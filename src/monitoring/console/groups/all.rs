//! `/console/groups`: the groups of the whole cluster, or those of one topic.

use std::rc::Rc;

use futures_lite::future::zip;
use millrace_broker::shard::topics::OFFSETS_TOPIC;
use millrace_cluster::{
    access::acl::{CLUSTER, Operation, ResourceType},
    lag::verdict::Lateness,
};
use serde::Serialize;

use super::lag::{self, Lag, VisibleTopics};
use crate::console::{
    context::Console,
    coordinators::{Coordinated, Question},
    http::{
        list::{Key, List, Page},
        query::Query,
        reply::{Reply, RequestFailure, json},
    },
    nodes::Unanswered,
    replicas,
    viewer::Viewer,
};

const COLUMNS: &[&str] = &[
    "id",
    "type",
    "state",
    "members",
    "topics",
    "coordinator",
    "lag",
    "age_ms",
];
const TYPES: &[&str] = &["classic", "consumer", "share", "streams"];
const STATES: &[&str] = &[
    "Empty",
    "Stable",
    "PreparingRebalance",
    "CompletingRebalance",
    "Assigning",
    "Reconciling",
    "NotReady",
];

#[derive(Serialize)]
struct Groups<'a> {
    at_ms: i64,
    unanswered: Vec<&'a Unanswered>,
    warnings: Vec<String>,
    /// The total lag of all matching rows, on any page.
    lag: Option<i64>,
    is_lag_partial: bool,
    #[serde(flatten)]
    page: Page<Row<'a>>,
}

#[derive(Serialize)]
struct Row<'a> {
    id: &'a str,
    #[serde(rename = "type")]
    group_type: &'a str,
    protocol_type: Option<&'a str>,
    state: &'a str,
    coordinator: i32,
    /// Without this right the row has only what ListGroups returns.
    may_describe: bool,
    members: Option<usize>,
    topics: Option<usize>,
    #[serde(flatten)]
    lag: Lag,
    #[serde(flatten)]
    lateness: Lateness,
}

pub(in crate::console) async fn list(console: &Rc<Console>, viewer: &Viewer, mut query: Query) -> Reply {
    let list = List::read(&mut query, COLUMNS)?;
    let topic = query.text("topic");
    let (group_type, state) = (query.one_of("type", TYPES)?, query.one_of("state", STATES)?);
    query.finish()?;
    let (view, image) = (&viewer.view, &viewer.view.image);
    if let Some(name) = &topic {
        viewer.require(Operation::Describe, ResourceType::Topic, name)?;
        (image.topic(name)).ok_or_else(|| RequestFailure::not_found(format!("there is no topic {name:?}")))?;
    }
    let ask = async || Coordinated::ask(console, view, OFFSETS_TOPIC, Question::Groups).await;
    let (groups, ends) = zip(console.groups.get((), ask), replicas::high_watermarks(console, view)).await;

    // As in ListGroups, whoever may describe the cluster sees that any group exists.
    let lists_all = topic.is_none() && viewer.may(Operation::Describe, ResourceType::Cluster, CLUSTER);
    let (mut rows, mut visible) = (Vec::new(), VisibleTopics::new(viewer));
    for (coordinator, group) in groups.entries() {
        let may_describe = viewer.may(Operation::Describe, ResourceType::Group, &group.id);
        let lags = may_describe.then(|| visible.lags(group, &ends));
        let lag = match (&lags, &topic) {
            (Some(lags), Some(topic)) => lags.get(topic.as_str()).copied(),
            (Some(lags), None) => Some(lags.values().copied().sum()),
            (None, _) => lists_all.then(Lag::default),
        };
        rows.extend(lag.map(|lag| Row {
            id: &group.id,
            group_type: &group.group_type,
            protocol_type: group.protocol_type.as_deref(),
            state: &group.state,
            coordinator: coordinator.0,
            may_describe,
            members: (may_describe && visible.shows_members(group)).then_some(group.member_count),
            topics: lags.map(|lags| lags.len()),
            lag,
            lateness: if may_describe {
                visible.lateness(group, topic.as_deref(), lag)
            } else {
                Lateness::default()
            },
        }));
    }
    rows.sort_unstable_by_key(|row| row.id);

    let keep = |row: &Row| {
        group_type.is_none_or(|wanted| wanted == row.group_type)
            && state.is_none_or(|wanted| wanted == row.state)
            && list.matches(row.id)
    };
    let lag: Lag = rows.iter().filter(|row| keep(row)).map(|row| row.lag).sum();
    let mut warnings = groups.warnings(image, "groups");
    warnings.extend(lag.warning());
    json(&Groups {
        at_ms: groups.at_ms(),
        unanswered: lag::unanswered(groups.unanswered(), &ends),
        lag: lag.lag,
        is_lag_partial: !warnings.is_empty(),
        warnings,
        page: list.page(rows, keep, key),
    })
}

fn key<'a>(row: &'a Row<'_>, column: &'static str) -> Key<'a> {
    match column {
        "type" => Key::Text(row.group_type),
        "state" => Key::Text(row.state),
        "members" => row.members.into(),
        "topics" => row.topics.into(),
        "coordinator" => row.coordinator.into(),
        "lag" => row.lag.lag.into(),
        "age_ms" => row.lateness.age_ms.into(),
        _ => Key::Text(row.id),
    }
}
