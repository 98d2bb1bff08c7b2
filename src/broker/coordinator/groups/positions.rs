//! Counts the committed offsets of this node's groups, for a question about their
//! [positions](millrace_cluster::group::positions).

use millrace_cluster::group::{Coordinator, positions::Tally};
use millrace_engine::host::Host;

use super::GroupsDriver;
use crate::{replication::services::Platform, shard::context::Context};

/// Groups that are counted before other tasks run.
const GROUPS_AT_ONCE: usize = 64;

impl<P: Platform> GroupsDriver<P> {
    /// Adds the groups of the partitions of `__consumer_offsets` that this node serves.
    pub(crate) async fn tally(&self, context: &Context<P::Host>, tally: &mut Tally) {
        for groups in self.runtime.serving() {
            for ids in groups.look(Coordinator::ids).chunks(GROUPS_AT_ONCE) {
                let view = context.view();
                groups.look(|state| {
                    for group in ids.iter().filter_map(|id| state.group(id)) {
                        tally.add_group(group, &view.image);
                    }
                });
                context.host.yield_now().await;
            }
            // An instance that was unloaded meanwhile has no groups.
            if groups.check_active().is_ok() {
                tally.note_group_coordinator(groups.key().partition);
            }
        }
    }
}
