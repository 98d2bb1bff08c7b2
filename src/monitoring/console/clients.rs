//! `/console/clients`: the clients of the whole cluster, or those of one topic.

use std::rc::Rc;

use millrace_broker::{
    kafka::{
        common::clients::{ClientList, ClientRow, ClientsQuery},
        service::Service,
    },
    replication::calls::Channel,
};
use millrace_cluster::access::acl::{Operation, ResourceType};
use serde::Serialize;

use super::{
    context::Console,
    http::{
        list::{Key, List, Page},
        query::Query,
        reply::{Reply, json},
    },
    nodes::Unanswered,
    questions::Question,
    replicas::Partial,
    viewer::Viewer,
};

/// The busiest clients that each node names. A filter finds others.
const CLIENTS_MAX: usize = 2_000;

const COLUMNS: &[&str] = &[
    "busiest",
    "user",
    "client_id",
    "bytes_in",
    "bytes_out",
    "requests",
    "errors",
    "throttled",
    "latency",
];

#[derive(Serialize)]
struct ClientsPage {
    at_ms: i64,
    unanswered: Vec<Unanswered>,
    warnings: Vec<String>,
    is_own_only: bool,
    #[serde(flatten)]
    page: Page<ClientRow>,
}

pub(super) async fn list(console: &Rc<Console>, viewer: &Viewer, mut query: Query) -> Reply {
    let list = List::read(&mut query, COLUMNS)?;
    let topic = query.text("topic");
    let role = query.one_of("role", &["producer", "consumer"])?;
    query.finish()?;
    viewer.require_login()?;
    if let Some(topic) = &topic {
        viewer.require(Operation::Describe, ResourceType::Topic, topic)?;
    }
    let question = Question::Clients {
        visitor: viewer.visitor(),
        node: console.me.0,
        query: ClientsQuery {
            topic,
            text: Some(list.filter.clone()).filter(|text| !text.is_empty()),
            limit: CLIENTS_MAX,
            ..ClientsQuery::default()
        },
    };
    let ask = async || console.ask_all(&viewer.view, Channel::ConsoleState, &question).await;
    let gathered = console.clients.get(question.clone(), ask).await;
    let all = ClientList::merge(gathered.answers.iter().map(|(_, answer)| answer.found.clone()));
    let mut warnings = Vec::new();
    if all.left_out > 0 {
        warnings.push(format!(
            "each node names only its {CLIENTS_MAX} busiest clients: use the filter, or millrace client list"
        ));
    }
    let has_role = |row: &ClientRow| match role {
        Some("producer") => row.is_producer,
        Some(_) => row.is_consumer,
        None => true,
    };
    json(&ClientsPage {
        at_ms: gathered.at_ms,
        unanswered: gathered.gaps(),
        warnings,
        is_own_only: all.is_own_only,
        page: list.page(all.clients, has_role, key),
    })
}

fn key<'a>(row: &'a ClientRow, column: &'static str) -> Key<'a> {
    match column {
        "user" => Key::Text(&row.name.user),
        "client_id" => Key::Text(&row.name.client_id),
        "bytes_in" => row.rates.bytes_in.into(),
        "bytes_out" => row.rates.bytes_out.into(),
        "requests" => row.requests_per_s.into(),
        "errors" => row.errors.into(),
        "throttled" => row.throttled_ms.into(),
        "latency" => (row.timed_requests > 0).then_some(row.latency_mean_us).into(),
        // The rows are in that order already.
        _ => Key::Unknown,
    }
}

/// Responds with this node's clients.
pub(super) async fn own(console: &Console, viewer: &Viewer, query: &ClientsQuery) -> Reply {
    viewer.require_login()?;
    let shards = console.on_shards(Service::sample_clients).await;
    let samples = shards.iter().flatten().flatten();
    json(&Partial::of_shards(
        query.select(samples, &viewer.view, viewer, &viewer.principal()),
        &shards,
    ))
}
