//! The acknowledgements of one request: they are checked here, and applied on all shards concerned
//! at the same time.

use std::{collections::BTreeMap, rc::Rc, sync::Arc};

use millrace_cluster::share::partition::{Acknowledgement, Holder, Verdict};
use millrace_engine::{Offset, PartitionKey, sync::concurrently};

use super::{invalid, shard_of};
use crate::{
    kafka::{
        errors::{Failure, of_partition},
        service::{Service, share_sessions::CLOSING},
    },
    node::services::NodePlatform,
    share::partitions::Retry,
};

/// Partitions of one request that wait for the share coordinator at once, on each shard.
const CONCURRENT_MAX: usize = 256;

/// The result for each partition.
pub(crate) type Confirmations = BTreeMap<PartitionKey, Result<(), Failure>>;

/// The acknowledgements of each partition, or why they are refused.
pub(crate) struct Acknowledgements {
    by_partition: BTreeMap<PartitionKey, Result<Vec<Acknowledgement>, Failure>>,
    may_renew: bool,
    retry: Retry,
}

impl Acknowledgements {
    /// An empty set. `may_renew` is the request's `IsRenewAck`.
    #[must_use]
    pub(crate) fn new(may_renew: bool) -> Self {
        let by_partition = BTreeMap::new();
        Self {
            by_partition,
            may_renew,
            retry: Retry::AfterBackoff,
        }
    }

    /// An empty set for a request with this session epoch.
    pub(crate) fn in_epoch(epoch: i32, may_renew: bool) -> Self {
        let retry = if epoch == CLOSING {
            Retry::AtOnce
        } else {
            Retry::AfterBackoff
        };
        Self {
            retry,
            ..Self::new(may_renew)
        }
    }

    /// Adds a batch: its offsets, inclusive, and one type for all or for each.
    pub(crate) fn add(&mut self, key: PartitionKey, first: i64, last: i64, types: &[i8]) {
        let entry = self.by_partition.entry(key).or_insert(Ok(Vec::new()));
        if let Ok(all) = entry
            && let Err(failure) = parse(all, first, last, types, self.may_renew)
        {
            *entry = Err(failure);
        }
    }

    /// Whether the request has none.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.by_partition.is_empty()
    }

    /// Applies the acknowledgements, except in partitions for which `refusal` has an error, and
    /// waits until they are committed.
    pub(crate) async fn confirm(
        self,
        service: &Rc<Service<impl NodePlatform>>,
        group: &Arc<str>,
        holder: Holder,
        refusal: impl Fn(PartitionKey) -> Option<Failure>,
    ) -> Confirmations {
        let mut confirmations = Confirmations::new();
        let (view, mut keys, mut items) = (service.context.view(), Vec::new(), Vec::new());
        for (key, all) in self.by_partition {
            let allowed = refusal(key).map_or(all, Err);
            match allowed.and_then(|all| Ok((shard_of(&view, key)?, (key, all)))) {
                Ok(item) => {
                    keys.push(key);
                    items.push(item);
                }
                Err(failure) => _ = confirmations.insert(key, Err(failure)),
            }
        }
        let group = Arc::clone(group);
        let retry = self.retry;
        let apply = move |service: Rc<Service<_>>, items: Vec<(PartitionKey, Vec<Acknowledgement>)>| {
            let group = Arc::clone(&group);
            async move {
                let shares = &service.node.shares;
                let each = items
                    .iter()
                    .map(|(key, all)| shares.acknowledge(&group, *key, holder, all, retry));
                concurrently(CONCURRENT_MAX, each).await
            }
        };
        let results = service.router.scatter(service, items, apply).await;
        confirmations.extend(keys.into_iter().zip(results.into_iter().map(of_partition)));
        confirmations
    }
}

fn parse(all: &mut Vec<Acknowledgement>, first: i64, last: i64, types: &[i8], may_renew: bool) -> Result<(), Failure> {
    if first < 0 || last < first || last == i64::MAX {
        return Err(invalid(format!("{first} to {last} is no range of offsets")));
    }
    let count = last - first + 1;
    if types.len() != 1 && types.len() as i64 != count {
        let given = types.len();
        return Err(invalid(format!(
            "{count} offsets need one acknowledge type or one each, not {given}"
        )));
    }
    let mut start = Offset(first);
    for same in types.chunk_by(PartialEq::eq) {
        let code = same[0];
        let verdict = Verdict::of_code(code).ok_or_else(|| invalid(format!("{code} is no acknowledge type")))?;
        if verdict == Verdict::Renew && !may_renew {
            return Err(invalid("a renewal needs version 2 of the request, and IsRenewAck"));
        }
        let end = start + if types.len() == 1 { count } else { same.len() as i64 };
        let offsets = std::mem::replace(&mut start, end)..end;
        all.push(Acknowledgement { offsets, verdict });
    }
    Ok(())
}
