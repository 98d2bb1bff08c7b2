//! Bounds the work and the memory of copying all that a node coordinates.
//!
//! The size of a copy is known only when it is made, so its memory cannot be reserved before.
//! Instead a shard makes one copy at a time, and all requesting nodes share the response.

use std::{rc::Rc, sync::Arc};

use bytes::Bytes;
use millrace_broker::kafka::service::Service;
use millrace_engine::sync::Permit;
use tokio::sync::Mutex;

use super::{
    context::Console,
    http::reply::{Reply, RequestFailure},
    recent::Recent,
};

/// An encoded response with its memory.
pub(super) type Answer = Result<(Bytes, Permit), RequestFailure>;

/// Makes the copies of one kind: groups, or transactional ids.
pub(super) struct Copier {
    /// One lock per shard. A copy holds the lock until it ends, even if its requester has given up.
    turns: Vec<Arc<Mutex<()>>>,
    answer: Recent<(), Answer>,
}

impl Copier {
    pub(super) fn new(shards: usize) -> Self {
        Self {
            turns: (0..shards).map(|_| Arc::default()).collect(),
            answer: Recent::default(),
        }
    }

    /// The recent response, or else the result of `make`.
    pub(super) async fn share(&self, make: impl AsyncFnOnce() -> Answer) -> Reply {
        match &*self.answer.get((), make).await {
            Ok((answer, _)) => Ok(answer.clone()),
            Err(failure) => Err(failure.clone()),
        }
    }

    /// As [`Console::on_shard`], but fails at once while the shard works on an earlier copy.
    pub(super) async fn on_shard<T, F, W>(&self, console: &Console, shard: usize, copy: W) -> Result<T, RequestFailure>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
        W: FnOnce(Rc<Service>) -> F + Send + 'static,
    {
        let Ok(turn) = Arc::clone(&self.turns[shard]).try_lock_owned() else {
            return Err(RequestFailure::unavailable(format!(
                "core {shard} of node {} has not responded in time to an earlier request",
                console.me.0
            )));
        };
        let in_turn = move |service| async move {
            let _turn = turn;
            copy(service).await
        };
        console.on_shard(shard, in_turn).await
    }
}
