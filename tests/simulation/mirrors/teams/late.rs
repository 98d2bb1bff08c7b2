//! The commands that a mirror sends to its source, kept so that they can arrive again later.

use std::cell::RefCell;

use millrace_net::kafka::messages::{AdminCommandRequest, Body};
use serde_json::Value;

use crate::{
    real_clients::sockets::Proxy,
    wire::{To, Wire},
};

thread_local! {
    /// A proxy is a plain function, and a thread runs one history at a time.
    static SENT: RefCell<Vec<Value>> = RefCell::default();
}

/// A proxy that keeps the commands from now on.
pub(super) fn recorder() -> Proxy {
    SENT.take();
    Proxy {
        requests: Some(|request| {
            let Body::AdminCommand(request) = request else { return };
            let command = serde_json::from_slice(&request.arguments).expect("JSON");
            SENT.with_borrow_mut(|sent| sent.push(command));
        }),
        responses: None,
    }
}

/// The commands whose actions begin with this word, except those that only try the right to freeze.
pub(super) fn sent(word: &str) -> Vec<Value> {
    let is_wanted = |command: &&Value| {
        command["action"]
            .as_str()
            .is_some_and(|action| action.starts_with(word))
            && command["cluster_id"] != ""
    };
    SENT.with_borrow(|sent| sent.iter().filter(is_wanted).cloned().collect())
}

/// Sends a command to one node, once. Returns whether it has succeeded.
pub(super) async fn send(wire: &Wire, node: usize, command: &Value) -> Option<bool> {
    let request = AdminCommandRequest {
        name: "mirror".into(),
        arguments: command.to_string().into(),
    };
    let response = wire.request(To::Node(node).within(1_500), 0, &request).await?;
    Some(response.error_code == 0)
}

/// Delivers one of the thaws again, if there is one.
pub(super) async fn repeat_thaw(wire: &Wire) {
    let thaws = sent("thaw");
    if let Some(thaw) = thaws.get(wire.below(4) as usize) {
        send(wire, wire.any_node(), thaw).await;
        wire.cluster.count("late thaws");
    }
}

/// Whether a command has tried the right to freeze a stage.
pub(super) fn has_probed() -> bool {
    let is_of_stage = |command: &Value| {
        command["action"]
            .as_str()
            .is_some_and(|action| action.ends_with("_stage"))
    };
    SENT.with_borrow(|sent| sent.iter().any(is_of_stage))
}
