//! The scrubber of one shard. The engine verifies and repairs a segment; this module decides which
//! segment and when, and supplies sound batches.
//!
//! `passes.rs` verifies all replicas at the set rate. `repairs.rs` repairs what passes and readers
//! have found, with batches that `copies.rs` gets from other nodes. `bookmark.rs` keeps the
//! position of both across a restart, after which `recall.rs` marks the damaged segments again.
//! `proofs.rs` verifies a leader's log before a failed follower is emptied, and `metadata_log.rs`
//! verifies the metadata log.

mod bookmark;
mod copies;
mod metadata_log;
mod passes;
mod proofs;
mod recall;
mod repairs;

use std::rc::Rc;

use millrace_engine::{host::Host, sync::WaitList};

use self::bookmark::BookmarkFile;
use crate::{
    node::{Node, services::NodePlatform},
    shard::{context::Context, scrubber_stats::ScrubberStats},
};

/// Starts a shard's scrubber, which runs until the broker stops. Call it once.
pub(crate) fn start(node: &Rc<Node<impl NodePlatform>>) {
    let context = &node.context;
    if context.shard == 0 {
        copies::serve(node);
    }
    let views = Rc::new(WaitList::default());
    let woken = Rc::clone(&views);
    context.engine.set_repairing(true);
    context.on_new_view(move |_, _| woken.wake_all());
    if context.shard == 0 {
        let (node, views) = (Rc::clone(node), Rc::clone(&views));
        (context.host).spawn_background(async move { metadata_log::run(&node, &views).await });
    }
    let node = Rc::clone(node);
    context.host.spawn_background(async move {
        let bookmark_file = BookmarkFile::load(Rc::clone(&node.context)).await;
        recall::run(&node, &bookmark_file).await;
        // Run concurrently, because a pass can take days.
        futures_lite::future::zip(
            passes::run(&node.context, &bookmark_file, &views),
            repairs::run(&node, &bookmark_file),
        )
        .await;
    });
}

fn count(context: &Context<impl Host>, change: impl FnOnce(&mut ScrubberStats)) {
    let mut stats = context.scrubber_stats.get();
    change(&mut stats);
    context.scrubber_stats.set(stats);
}
