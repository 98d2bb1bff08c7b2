//! Asks nodes at the same time, with a bounded wait, and responds to their questions.

use std::{fmt::Display, rc::Rc, time::Duration};

use bytes::Bytes;
use futures_lite::future;
use millrace_broker::{
    host::clock::now_ms,
    kafka::{linux_calls::call_node, service::Service},
    replication::{
        calls::{Channel, TIMEOUT},
        node_calls::NodeCallError,
    },
    shard::view::View,
};
use millrace_cluster::metadata::NodeId;
use millrace_engine::sync::{Budget, Permit, concurrently};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    context::Console,
    http::reply::{RequestFailure, json},
    parts::{PART_BYTES, PartRequest, Response},
};

/// Timeout for a node's response. It is longer than the node waits for its shards, so that one hung
/// shard does not hide the others.
const PATIENCE: Duration = Duration::from_millis(1_500);
/// Memory of a response in JSON and of what it is decoded to, as a multiple of its length.
const DECODED_FACTOR: u64 = 3;
/// Calls from other nodes that are handled at the same time. As many more may wait.
const CALLS_MAX: usize = 256;

const NOT_UNDERSTOOD: &str = "has sent an answer that this version cannot read";

/// A node whose part is missing from a response.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Unanswered {
    pub node: i32,
    /// A sentence that names the node.
    pub reason: String,
    /// Why the node cannot be reached. It has the node's address for peers, which is not for every viewer.
    #[serde(skip)]
    cause: Option<String>,
}

impl Unanswered {
    /// `predicate` continues a sentence that begins with "node N".
    pub(super) fn new(node: NodeId, predicate: impl Display) -> Self {
        let reason = format!("node {} {predicate}", node.0);
        Self {
            node: node.0,
            reason,
            cause: None,
        }
    }

    fn of_call(node: NodeId, error: NodeCallError) -> Self {
        match error {
            NodeCallError::Unreachable { reason } => Self {
                cause: Some(reason),
                ..Self::new(node, "cannot be reached")
            },
            other => Self::new(node, other),
        }
    }

    /// The reason with its cause, for a viewer who [sees the nodes](super::viewer::Viewer::sees_nodes).
    pub(super) fn in_full(&self) -> String {
        match &self.cause {
            Some(cause) => format!("{}: {cause}", self.reason),
            None => self.reason.clone(),
        }
    }

    fn failed(node: NodeId, reason: impl Display) -> Self {
        Self::new(node, format!("could not answer: {reason}"))
    }
}

impl From<Unanswered> for RequestFailure {
    fn from(unanswered: Unanswered) -> Self {
        Self::unavailable(unanswered.reason)
    }
}

/// The responses of several nodes.
pub(super) struct Gathered<A> {
    /// When they were asked, ms since 1970.
    pub at_ms: i64,
    pub answers: Vec<(NodeId, A)>,
    pub unanswered: Vec<Unanswered>,
    /// The memory of the responses.
    pub memory: Vec<Permit>,
}

/// Decodes a question in JSON.
pub(super) fn question<Q: DeserializeOwned>(encoded: &[u8]) -> Result<Q, RequestFailure> {
    serde_json::from_slice(encoded).map_err(|_| RequestFailure::bad_request("its version does not know the question"))
}

impl Console {
    /// Asks every node of the cluster, this one included.
    pub(super) async fn ask_all<A: DeserializeOwned>(
        self: &Rc<Self>,
        view: &View,
        kind: Channel,
        question: &impl Serialize,
    ) -> Gathered<A> {
        let nodes = view.image.brokers().map(|broker| broker.registration.node);
        self.ask_each(kind, nodes.map(|node| (node, question))).await
    }

    /// Asks some nodes, each its own question.
    pub(super) async fn ask_each<A: DeserializeOwned>(
        self: &Rc<Self>,
        kind: Channel,
        questions: impl IntoIterator<Item = (NodeId, impl Serialize)>,
    ) -> Gathered<A> {
        let mut gathered = Gathered {
            at_ms: now_ms(),
            answers: Vec::new(),
            unanswered: Vec::new(),
            memory: Vec::new(),
        };
        let ask = |(node, question)| async move { (node, self.ask(kind, node, &question).await) };
        for (node, result) in concurrently(usize::MAX, questions.into_iter().map(ask)).await {
            match result {
                Ok((answer, memory)) => {
                    gathered.answers.push((node, answer));
                    gathered.memory.push(memory);
                }
                Err(unanswered) => gathered.unanswered.push(unanswered),
            }
        }
        gathered
    }

    /// Asks one node in JSON. Returns the response with its memory.
    pub(super) async fn ask<A: DeserializeOwned>(
        self: &Rc<Self>,
        kind: Channel,
        node: NodeId,
        question: &impl Serialize,
    ) -> Result<(A, Permit), Unanswered> {
        let question = json(question).map_err(|failure| Unanswered::failed(node, failure))?;
        let (encoded, mut memory) = within(PATIENCE, node, self.fetch(kind, node, question, DECODED_FACTOR)).await?;
        let answer = serde_json::from_slice(&encoded).map_err(|_| Unanswered::new(node, NOT_UNDERSTOOD))?;
        memory.resize(memory.bytes() - encoded.len() as u64);
        Ok((answer, memory))
    }

    /// Asks one node in any encoding. Returns the response with its memory.
    pub(super) async fn ask_bytes(
        self: &Rc<Self>,
        kind: Channel,
        node: NodeId,
        question: Bytes,
        patience: Duration,
    ) -> Result<(Bytes, Permit), Unanswered> {
        within(patience, node, self.fetch(kind, node, question, 1)).await
    }

    /// Gets all parts of a response, and reserves `factor` times its length.
    async fn fetch(
        self: &Rc<Self>,
        kind: Channel,
        node: NodeId,
        question: Bytes,
        factor: u64,
    ) -> Result<(Bytes, Permit), Unanswered> {
        let failed = |failure| Unanswered::failed(node, failure);
        if node == self.me {
            let answer = (self.respond)(Rc::clone(self), kind, question).await.map_err(failed)?;
            let memory = self.reserve(answer.len() as u64 * factor).await.map_err(failed)?;
            return Ok((answer, memory));
        }
        let (id, length, mut part) = self.call(kind, node, PartRequest::Question(question)).await?;
        let memory = self.reserve(length.saturating_mul(factor)).await.map_err(failed)?;
        let mut answer = Vec::with_capacity(length as usize);
        loop {
            let position = (answer.len() + part.len()) as u64;
            if position > length || part.is_empty() && position < length {
                return Err(Unanswered::new(node, NOT_UNDERSTOOD));
            }
            answer.extend_from_slice(&part);
            if position == length {
                return Ok((answer.into(), memory));
            }
            (_, _, part) = self.call(kind, node, PartRequest::Part { id, position }).await?;
        }
    }

    /// Has the first shard make one call. Returns the id and the length of the response, and a
    /// part.
    async fn call(&self, kind: Channel, node: NodeId, request: PartRequest) -> Result<(u64, u64, Bytes), Unanswered> {
        let request = request.encode();
        let call = move |service: Rc<Service>| async move { call_node(&service, kind, node, request).await };
        let response = self.monitor.ask(call).await;
        let response = response.map_err(|reason| Unanswered::new(node, format!("cannot be asked: {reason}")))?;
        match Response::decode(response.map_err(|error| Unanswered::of_call(node, error))?) {
            Some(Response::Part { id, length, part }) => Ok((id, length, part)),
            Some(Response::Failed(reason)) => Err(Unanswered::failed(node, reason)),
            None => Err(Unanswered::new(node, NOT_UNDERSTOOD)),
        }
    }

    async fn respond_to(self: Rc<Self>, kind: Channel, payload: Bytes) -> Result<Response, RequestFailure> {
        let answer = match PartRequest::decode(payload) {
            Some(PartRequest::Question(question)) => (self.respond)(Rc::clone(&self), kind, question).await?,
            Some(PartRequest::Part { id, position }) => return Ok(self.unsent.take_part(id, position)),
            None => return Err(RequestFailure::bad_request("its version does not know the request")),
        };
        let length = answer.len() as u64;
        if answer.len() <= PART_BYTES {
            return Ok(Response::Part {
                id: 0,
                length,
                part: answer,
            });
        }
        // Pages refresh all the time, so abandoned responses must not pile up.
        let patience = match kind {
            Channel::ConsoleRecords => TIMEOUT,
            _ => PATIENCE,
        };
        let id = self.unsent.keep(answer, self.reserve(length).await?, patience);
        Ok(self.unsent.take_part(id, 0))
    }
}

async fn within<T>(
    patience: Duration,
    node: NodeId,
    answer: impl Future<Output = Result<T, Unanswered>>,
) -> Result<T, Unanswered> {
    let late = |_| Unanswered::new(node, format!("has not responded in {} s", patience.as_secs_f64()));
    tokio::time::timeout(patience, answer).await.map_err(late)?
}

/// A call on its way from the first shard to the monitoring thread, with the channel for its
/// response.
type Forwarded = (Channel, Bytes, flume::Sender<Bytes>);

/// Responds to other nodes' calls of these kinds, until the broker stops.
pub(super) async fn serve(console: Rc<Console>, kinds: &'static [Channel]) {
    let (sender, calls) = flume::bounded::<Forwarded>(CALLS_MAX);
    let register = move |service: Rc<Service>| async move {
        for kind in kinds {
            let (context, sender) = (Rc::clone(&service.context), sender.clone());
            service.replication.calls.serve_node(*kind, move |payload| {
                let (context, forwarded) = (Rc::clone(&context), forward(&sender, *kind, payload));
                future::or(forwarded, async move {
                    context.sleep(TIMEOUT).await;
                    busy()
                })
            });
        }
    };
    if console.monitor.services.call_elsewhere(0, register).await.is_err() {
        return;
    }
    let running = Budget::new(CALLS_MAX as u64);
    while let Ok((kind, payload, back)) = calls.recv_async().await {
        let (console, turn) = (Rc::clone(&console), running.acquire(1).await);
        tokio::task::spawn_local(async move {
            let response = console.respond_to(kind, payload).await;
            // Sending fails if the shard has given up.
            let _ = back.send(
                response
                    .unwrap_or_else(|failure| Response::Failed(failure.message))
                    .encode(),
            );
            drop(turn);
        });
    }
}

/// Passes a call to the monitoring thread. This runs on the first shard.
fn forward(sender: &flume::Sender<Forwarded>, kind: Channel, payload: Bytes) -> impl Future<Output = Bytes> + use<> {
    let (back, response) = flume::bounded(1);
    // A full queue drops `back`, which ends the wait below.
    let _ = sender.try_send((kind, payload, back));
    async move { response.into_recv_async().await.unwrap_or_else(|_| busy()) }
}

fn busy() -> Bytes {
    Response::Failed("its console is busy".to_owned()).encode()
}
