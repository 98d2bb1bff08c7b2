//! Measures how long the ordinary tasks of a shard wait for its thread.

use std::time::Duration;

use millrace_engine::host::Host;

use super::Service;
use crate::node::services::NodePlatform;

/// Time between two probes. With the 100 ms of a CPU quota's period, every probe would fall into the part in which the
/// thread may run.
const INTERVAL: Duration = Duration::from_millis(130);

/// Notes when the shard's thread did not run its tasks for a while: one of them held it, or the
/// host ran something else. The admission of appends follows that.
pub(crate) async fn run(service: &Service<impl NodePlatform>) {
    let context = &service.context;
    while !context.is_stopping() {
        let due = context.host.uptime() + INTERVAL;
        context.sleep(INTERVAL).await;
        let now = context.host.uptime();
        let delay = now.saturating_sub(due);
        service.pauses.note(now, delay);
        context.note_delay(delay);
        service.admission.tick(context.is_node_or_follower_busy());
    }
}
