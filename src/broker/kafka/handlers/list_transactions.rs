//! ListTransactions, versions 0 to 2, with filters by state and producer id (KIP-664), by duration
//! (KIP-994), and by a pattern of the transactional id (KIP-1152).

use std::{rc::Rc, sync::Arc};

use bytestring::ByteString;
use millrace_cluster::transaction::{self, Filter, IdPattern, Transaction};
use millrace_engine::host::Host;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{ListTransactionsRequest, ListTransactionsResponse, list_transactions::TransactionState},
};

use crate::{
    kafka::{
        errors::Failure,
        service::{Peer, Service},
    },
    node::services::NodePlatform,
};

/// States that Kafka's clients may ask for, and that no id here is ever in.
const UNUSED_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];
/// Bytes of ids that a helper thread matches before it is free for others.
const MATCHED_AT_ONCE: usize = 32 << 10;

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    peer: &Peer,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let states = transaction::TransactionState::ALL.map(transaction::TransactionState::name);
    let is_unknown = |name: &&ByteString| !states.iter().chain(&UNUSED_STATES).any(|known| *known == name.as_str());
    let mut response = ListTransactionsResponse {
        unknown_state_filters: request.state_filters.iter().filter(is_unknown).cloned().collect(),
        ..Default::default()
    };
    // Tools ask every broker and may not expect an id twice: only the first core responds for its
    // node.
    if peer.to_core && !service.node.is_coordinator() {
        return response;
    }
    let _turn = service.listing.acquire(1).await;
    match list(service, request).await {
        Ok(listed) => response.transaction_states = service.long_responses.build(listed.len(), listed, |t| t).await,
        Err(failure) => response.error_code = failure.code(),
    }
    response
}

async fn list(
    service: &Rc<Service<impl NodePlatform>>,
    request: ListTransactionsRequest,
) -> Result<Vec<TransactionState>, Failure> {
    let pattern = request.transactional_id_pattern.filter(|pattern| !pattern.is_empty());
    let pattern = pattern.map(|pattern| IdPattern::new(&pattern)).transpose();
    let pattern = pattern.map_err(|_| ResponseError::InvalidRegularExpression)?;
    let now = service.context.monotonic_ms();
    let filter = Arc::new(Filter {
        states: request.state_filters.iter().map(ToString::to_string).collect(),
        producer_ids: request.producer_id_filters.into_iter().collect(),
        started_before_ms: (request.duration_filter >= 0).then(|| now.saturating_sub(request.duration_filter)),
    });
    let mut listed = Vec::new();
    for shard in 0..service.router.shards() {
        let filter = Arc::clone(&filter);
        let of_shard = service.router.call(service, shard, |service| async move {
            service.node.transactions.list(&filter, describe).await
        });
        listed.extend(of_shard.await.map_err(Failure::coordinator_stopping)??);
    }
    Ok(match pattern {
        Some(pattern) => matching(service, pattern, listed).await,
        None => listed,
    })
}

fn describe(id: &str, transaction: &Transaction) -> TransactionState {
    TransactionState {
        transactional_id: id.into(),
        producer_id: transaction.producer.id,
        transaction_state: ByteString::from_static(transaction.state.name()),
    }
}

/// Matches on a helper thread: the client chooses the pattern, and so how long matching takes.
async fn matching(
    service: &Service<impl NodePlatform>,
    pattern: IdPattern,
    all: Vec<TransactionState>,
) -> Vec<TransactionState> {
    let (pattern, mut rest, mut matched) = (Arc::new(pattern), all.into_iter().peekable(), Vec::new());
    while rest.peek().is_some() {
        let (mut some, mut bytes) = (Vec::new(), 0);
        while let Some(next) = rest.next_if(|_| bytes < MATCHED_AT_ONCE) {
            bytes += next.transactional_id.len();
            some.push(next);
        }
        let (pattern, _turn) = (Arc::clone(&pattern), service.repacking.acquire(1).await);
        let matches = service.context.host.spawn_blocking(move || {
            some.retain(|listed| pattern.matches(&listed.transactional_id));
            some
        });
        matched.extend(matches.await);
    }
    matched
}
