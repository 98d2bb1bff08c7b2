//! How long a connection may rely on what its earlier requests have found on other shards.

use std::{
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use millrace_engine::host::Host;

use crate::shard::{context::Context, view::View};

/// Time after which all partitions are visited again. It bounds the age of the offsets that are reported for a
/// backlog, and is shorter than the time after which a share partition without fetches is dropped.
const LASTING_MAX: Duration = Duration::from_secs(10);

/// The metadata and the time at which a connection began to collect results.
#[derive(Default)]
pub(crate) struct Lasting(Option<(Weak<View>, Instant)>);

impl Lasting {
    /// Whether the results still hold. If not, the caller drops them, and a new period begins now.
    ///
    /// No result holds while another node may lead without this one's knowledge, because each read must then
    /// check that for its partition.
    pub(crate) fn renew(&mut self, context: &Context<impl Host>) -> bool {
        let (view, now) = (context.view(), context.now());
        let is_leading =
            context.has_lease() && !context.is_stop_wanted() && !context.shared.disk_health.is_handing_over();
        let is_current = |(seen, since): &(Weak<View>, Instant)| {
            std::ptr::eq(seen.as_ptr(), Arc::as_ptr(&view)) && now < *since + LASTING_MAX
        };
        let holds = is_leading && self.0.as_ref().is_some_and(is_current);
        if !holds {
            self.0 = Some((Arc::downgrade(&view), now));
        }
        holds
    }
}
