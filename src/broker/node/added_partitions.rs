//! Has this node's groups start at 0 in [added partitions](added_partitions), and notes that in the metadata. It runs
//! on the first shard.

use std::{rc::Rc, time::Duration};

use millrace_cluster::{controller::added_partitions, metadata::Image};
use millrace_engine::sync::WaitList;

use super::{leader_requests, services::NodePlatform, state::Node};

/// Time between two attempts. OffsetFetch returns the offsets meanwhile, as if they were stored.
const PAUSE: Duration = Duration::from_secs(1);

pub(super) async fn run(node: &Rc<Node<impl NodePlatform>>) {
    let context = &node.context;
    let views = Rc::new(WaitList::default());
    let woken = Rc::clone(&views);
    context.on_new_view(move |_, _| woken.wake_all());
    while !context.is_stopping() {
        let has_work = || !added_partitions::topics(&context.view().image).is_empty();
        views.wait(|| has_work().then_some(())).await;
        let started = node.coordinator().groups.start_added_partitions(context).await;
        let note = move |image: &Image| added_partitions::note_started(image, &started);
        let is_news = !note(&context.view().image).is_empty();
        if is_news && let Err(error) = leader_requests::change(node, note).await {
            tracing::debug!(%error, "cannot note that groups have offsets in added partitions");
        }
        context.sleep(PAUSE).await;
    }
}
