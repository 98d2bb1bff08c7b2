//! What browsers and other nodes can ask the console for.

use std::rc::Rc;

use bytes::Bytes;
use millrace_broker::replication::calls::Channel;
use millrace_cluster::metadata::NodeId;

use super::{
    clients,
    context::Console,
    coordinators, cores, groups, history,
    http::{
        query::Query,
        reply::{Reply, RequestFailure},
    },
    mirrors, nodes, overview,
    questions::Question,
    records, replicas, schemas, security, state, topic, topics, transactions,
    viewer::{Viewer, Visitor},
};
use crate::monitor::Monitor;

/// The calls that [`respond`] handles.
const KINDS: &[Channel] = &[Channel::ConsoleState, Channel::ConsoleGroups, Channel::ConsoleRecords];

/// Starts the console's tasks on this thread.
pub(crate) fn start(monitor: Monitor) -> Rc<Console> {
    let console = Rc::new(Console::new(monitor, |console, kind, question| {
        Box::pin(respond(console, kind, question))
    }));
    tokio::task::spawn_local(nodes::serve(Rc::clone(&console), KINDS));
    tokio::task::spawn_local(history::record(Rc::clone(&console)));
    console
}

/// Responds to a browser.
pub(crate) async fn get(console: &Rc<Console>, visitor: Visitor, path: &str, raw_query: &str) -> Reply {
    console.admit(route(console, visitor, path, raw_query).await?)
}

async fn route(console: &Rc<Console>, visitor: Visitor, path: &str, raw_query: &str) -> Reply {
    if path == "/console/state" {
        return state::of_node(console, visitor).await;
    }
    let viewer = Viewer::new(console, visitor, console.view().await?);
    // Its query has rules of its own: the last of repeated parameters counts.
    if path == "/console/records" {
        return records::read(console, &viewer, raw_query).await;
    }
    let query = Query::parse(raw_query)?;
    match path {
        "/console/overview" => overview::of_cluster(console, &viewer, query).await,
        "/console/history" => history::of_cluster(console, &viewer, query).await,
        "/console/cores" => cores::of_cluster(console, &viewer, query).await,
        "/console/clients" => clients::list(console, &viewer, query).await,
        "/console/groups" => groups::list(console, &viewer, query).await,
        "/console/group" => groups::describe(console, &viewer, query).await,
        "/console/transactions" => transactions::list(console, &viewer, query).await,
        "/console/mirrors" => mirrors::list(console, &viewer, query).await,
        "/console/schemas" => schemas::list(console, &viewer, query).await,
        "/console/subject" => schemas::subject(console, &viewer, query).await,
        "/console/schema" => schemas::version(console, &viewer, query).await,
        "/console/users" => security::users(console, &viewer, query),
        "/console/acls" => security::acls(console, &viewer, query),
        "/console/topics" => topics::list(console, &viewer, query).await,
        "/console/topic" => topic::describe(console, &viewer, query).await,
        "/console/browse" => records::browse(console, &viewer, query).await,
        "/console/search" => records::search(console, &viewer, query).await,
        "/console/hot-keys" => records::hot_keys(console, &viewer, query).await,

        _ => Err(RequestFailure::not_found(format!("the console has no route {path}"))),
    }
}

/// Responds to a question of this node or another one.
async fn respond(console: Rc<Console>, kind: Channel, question: Bytes) -> Reply {
    match kind {
        Channel::ConsoleGroups => coordinators::respond(&console, question).await,
        Channel::ConsoleState => respond_with_state(&console, nodes::question(&question)?).await,
        Channel::ConsoleRecords => records::respond(&console, question).await,

        _ => Err(RequestFailure::bad_request("its version does not know the question")),
    }
}

async fn respond_with_state(console: &Rc<Console>, question: Question) -> Reply {
    let view = console.view().await?;
    match question {
        Question::HighWatermarks => replicas::own_high_watermarks(console, &view).await,
        Question::Summary { visitor } => overview::own_summary(console, &Viewer::new(console, visitor, view)).await,
        Question::History => console.history.answer(),
        Question::Cores {
            visitor,
            node,
            replicas,
        } => {
            cores::own(
                console,
                &Viewer::through(console, visitor, NodeId(node), view),
                replicas,
            )
            .await
        }
        Question::Clients { visitor, node, query } => {
            clients::own(console, &Viewer::through(console, visitor, NodeId(node), view), &query).await
        }
        Question::Topics => topics::own_sums(console, &view).await,
        Question::Topic { id, partitions } => topic::own_replicas(console, &view, id, partitions.as_deref()).await,
    }
}
