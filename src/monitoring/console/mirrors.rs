//! `/console/mirrors`: what `millrace mirror status` shows, without the topics that the viewer may not
//! describe. Like the command, it needs the right to describe the settings of the cluster.

use std::{rc::Rc, time::Duration};

use millrace_broker::{
    kafka::linux_calls,
    mirror::api::{Action, Command, Status, TopicStatus},
};
use millrace_cluster::access::acl::{CLUSTER, Operation, ResourceType};
use serde::Serialize;

use super::{
    context::Console,
    http::{
        list::{Key, List, Page},
        query::Query,
        reply::{Reply, RequestFailure, json},
    },
    viewer::Viewer,
};

const COLUMNS: &[&str] = &["name", "mirror", "partitions", "lag_records", "lag_ms"];
/// The status waits for other nodes. A page waits for 20 s.
const PATIENCE: Duration = Duration::from_secs(15);
/// Stands for the problems of a mirror with topics that the viewer may not describe.
const HIDDEN: &str = "it has problems, which only a viewer who may describe all its topics is shown";
const HIDDEN_MISSING: &str = "it lacks records, which only a viewer who may describe all its topics is shown";

#[derive(Serialize)]
struct Mirrors<'a> {
    mirrors: Vec<Mirror<'a>>,
    /// The topics of all mirrors.
    #[serde(flatten)]
    page: Page<Row<'a>>,
}

#[derive(Serialize)]
struct Mirror<'a> {
    name: &'a str,
    state: &'a str,
    source: &'a str,
    cluster_id: &'a str,
    problems: Vec<&'a str>,
    missing: Vec<&'a str>,
    topics: usize,
}

#[derive(Serialize)]
struct Row<'a> {
    mirror: &'a str,
    #[serde(flatten)]
    topic: &'a TopicStatus,
}

pub(super) async fn list(console: &Rc<Console>, viewer: &Viewer, mut query: Query) -> Reply {
    let list = List::read(&mut query, COLUMNS)?;
    query.finish()?;
    viewer.require_login()?;
    viewer.require(Operation::DescribeConfigs, ResourceType::Cluster, CLUSTER)?;
    let statuses = console.mirrors.get((), async || statuses(console).await).await;
    let (mut mirrors, mut rows) = (Vec::new(), Vec::new());
    for status in statuses.as_ref().as_ref().map_err(RequestFailure::clone)? {
        let is_visible = |topic: &&TopicStatus| viewer.may(Operation::Describe, ResourceType::Topic, &topic.name);
        let visible: Vec<&TopicStatus> = status.topics.iter().filter(is_visible).collect();
        let missing = status.missing.as_deref().unwrap_or_default();
        let sees_all = visible.len() == status.topics.len()
            && (status.moved.iter()).all(|topic| viewer.may(Operation::Describe, ResourceType::Topic, topic));
        mirrors.push(Mirror {
            name: &status.name,
            state: &status.state,
            source: &status.source,
            cluster_id: &status.cluster_id,
            // Their texts name topics.
            problems: match sees_all || status.problems.is_empty() {
                true => status.problems.iter().map(String::as_str).collect(),
                false => vec![HIDDEN],
            },
            missing: match sees_all || missing.is_empty() {
                true => missing.iter().map(String::as_str).collect(),
                false => vec![HIDDEN_MISSING],
            },
            topics: visible.len(),
        });
        let mirror = &status.name;
        rows.extend(visible.into_iter().map(|topic| Row { mirror, topic }));
    }
    let keep = |row: &Row| list.matches(&row.topic.name) || list.matches(row.mirror);
    let page = list.page(rows, keep, key);
    json(&Mirrors { mirrors, page })
}

async fn statuses(console: &Console) -> Result<Vec<Status>, RequestFailure> {
    let command = Command {
        name: String::new(),
        action: Action::Status,
    };
    let asked = console.on_shard_within(0, PATIENCE, |service| async move {
        linux_calls::run_mirror_command(&service, command).await
    });
    let response = asked
        .await?
        .map_err(|refusal| RequestFailure::unavailable(refusal.reason))?;
    serde_json::from_value(response).map_err(RequestFailure::unavailable)
}

fn key<'a>(row: &'a Row, column: &'static str) -> Key<'a> {
    match column {
        "mirror" => row.mirror.into(),
        "partitions" => row.topic.partitions.into(),
        "lag_records" => row.topic.lag_records.into(),
        "lag_ms" => row.topic.lag_ms.into(),
        _ => row.topic.name.as_str().into(),
    }
}
