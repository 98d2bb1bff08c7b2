//! What happens to a request once its client is known, whether it has come by HTTP or from a shard.

use std::{
    rc::Rc,
    sync::{Arc, atomic::Ordering},
};

use millrace_broker::kafka::schemas::mailbox::{ApiResponse, Caller, Question};
use millrace_schemas::{Call, Response};

use crate::{
    about,
    keeper::Handle,
    rights::{self, ConsoleRights, Rights},
    shards::Shards,
};

pub(crate) struct Front {
    shards: Shards,
    keeper: Handle<Shards>,
}

fn starting() -> Response {
    Response::error(503, "the broker is starting, or waits for other nodes; try again")
}

impl Front {
    pub(crate) fn new(shards: Shards, keeper: Handle<Shards>) -> Self {
        Self { shards, keeper }
    }

    /// The future must run to its end, or a change is not audited.
    pub(crate) async fn serve(&self, method: &str, target: &str, body: Vec<u8>, caller: Caller) -> Response {
        let Some(view) = self.shards.first.view() else {
            return starting();
        };
        if let Some(response) = about::respond(method, target, &view.image.cluster_id) {
            return response;
        }
        let call = match Call::parse(method, target, body) {
            Ok(call) => call,
            Err(refusal) => return refusal,
        };
        let client = match caller {
            Caller::Client(client) => client,
            Caller::ReaderOf(topic) => {
                let only_topic = self.shards.first.clients.authorizer.is_on.then_some(topic);
                return self.keeper.call(call, ConsoleRights { only_topic }).await;
            }
        };
        let operation = call.operation();
        let rights = Rights {
            client: client.copy(),
            clients: Arc::clone(&self.shards.first.clients),
            view,
        };
        let response = self.keeper.call(call, rights).await;
        rights::audit(&client, operation, target, &response);
        response
    }

    pub(crate) fn count(&self, response: &Response) {
        let class = usize::from(response.status >= 400) + usize::from(response.status >= 500);
        self.keeper.counters.responses[class].fetch_add(1, Ordering::Relaxed);
    }

    /// Answers the questions of the shards and the console.
    pub(crate) async fn answer(self: Rc<Self>, questions: flume::Receiver<Question>) {
        while let Ok(question) = questions.recv_async().await {
            tokio::task::spawn_local(Rc::clone(&self).answer_one(question));
        }
    }

    /// A reply fails if its client has gone.
    async fn answer_one(self: Rc<Self>, question: Question) {
        match question {
            Question::Call { request, caller, reply } => {
                let response = self
                    .serve(&request.method, &request.target, request.body.into(), caller)
                    .await;
                self.count(&response);
                _ = reply.send(ApiResponse {
                    status: response.status,
                    body: response.body,
                });
            }
            Question::Unknown { subject, ids, reply } => {
                let unknown = self.keeper.unknown(&subject, ids).await;
                _ = reply.send(unknown.map_err(|response| response.message()));
            }
        }
    }
}
