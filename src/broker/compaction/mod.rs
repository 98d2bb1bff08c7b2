//! Compaction on one shard. The engine cleans a log; this module says which, when, and how far.
//!
//! `schedule.rs` and [`horizon`] decide, without I/O. `passes.rs` runs the engine's passes with the
//! codecs of `codecs.rs`, `reports.rs` connects the replicas of a partition, and `replicas.rs` has
//! the state that both share.

mod codecs;
pub mod horizon;
mod passes;
mod replicas;
mod reports;
mod schedule;

use std::{rc::Rc, time::Duration};

use millrace_engine::{host::Host, sync::WaitList};

use self::replicas::Replicas;
use crate::{
    replication::{Replication, after, services::Platform},
    shard::context::Context,
};

/// Starts a shard's cleaner, which runs until the broker stops. Call it once.
pub fn start<P: Platform>(replication: &Rc<Replication<P>>) {
    let context = &replication.context;
    context.engine.share_cleaner_rate(&context.shared.pools.cleaner_rate);
    let replicas = Replicas::new(replication);
    reports::serve(&replicas);
    let views = Rc::new(WaitList::default());
    let woken = Rc::clone(&views);
    context.on_new_view(move |_, _| woken.wake_all());
    context
        .host
        .spawn_background(clean(Rc::clone(&replicas), Rc::clone(&views)));
    // A task of its own, because a pass can take hours.
    context.host.spawn_background(report(replicas, views));
}

async fn clean<P: Platform>(replicas: Rc<Replicas<P>>, views: Rc<WaitList>) {
    let context = &replicas.replication.context;
    while !context.is_stopping() {
        if !passes::round(&replicas).await {
            pause(context, &views, schedule::backoff(&context.settings())).await;
        }
    }
}

async fn report<P: Platform>(replicas: Rc<Replicas<P>>, views: Rc<WaitList>) {
    let context = &replicas.replication.context;
    let (shortest, longest) = reports::INTERVAL;
    while !context.is_stopping() {
        reports::send_all(&replicas).await;
        pause(
            context,
            &views,
            context.settings().log_cleaner_backoff.clamp(shortest, longest),
        )
        .await;
    }
}

/// Sleeps, but no longer than until the broker's settings change, because they set the length of
/// the pause.
async fn pause<H: Host>(context: &Context<H>, views: &WaitList, time: Duration) {
    let settings = context.settings();
    after(context, time, views, || !Rc::ptr_eq(&settings, &context.settings())).await;
}
