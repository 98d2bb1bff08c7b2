//! What a connection keeps from one fetch to the next, within the node's memory for that.

use millrace_engine::sync::Permit;

use crate::{
    kafka::{fetch::watch::FetchWatch, service::Service, share::watch::ShareWatch},
    node::services::NodePlatform,
};

/// Partitions that a connection may remember beyond the number in the cluster, such as deleted ones. Without a
/// limit, one idle client could keep the memory of all.
const UNKNOWN_PARTITIONS_MAX: usize = 1_000;

#[derive(Default)]
pub(super) struct Watches {
    pub fetch: FetchWatch,
    pub share: ShareWatch,
    memory: Option<Permit>,
}

impl Watches {
    /// Counts the memory after a request. Without room for it everything is dropped, and the next fetch visits
    /// all its partitions.
    pub(super) fn keep_within(&mut self, service: &Service<impl NodePlatform>) {
        let (budget, partitions) = (&service.watches, service.context.view().image.partition_count());
        let is_plausible = self.fetch.remembered_count() <= partitions + UNKNOWN_PARTITIONS_MAX;
        let bytes = (self.fetch.bytes() + self.share.bytes()) as u64;
        let memory = self.memory.get_or_insert_with(|| budget.nothing());
        match is_plausible && bytes <= memory.bytes() + budget.free() {
            true => memory.resize(bytes),
            false => {
                self.fetch.forget();
                (self.share, self.memory) = Default::default();
            }
        }
    }
}
