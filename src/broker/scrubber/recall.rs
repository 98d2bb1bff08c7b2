//! Marks the segments that were damaged before this start.
//!
//! A partition may be on another shard now, so each shard reads all bookmarks and saves the entries
//! of its partitions in its own. Entries are dropped from a file only after all shards have saved,
//! so that neither a slow shard nor a crash loses one.

use std::{collections::BTreeSet, path::PathBuf, rc::Rc, time::Duration};

use millrace_engine::host::Host;

use super::{
    bookmark::{self, Bookmark, BookmarkFile, DAMAGED_MAX, Place},
    count,
};
use crate::{
    node::{Node, services::NodePlatform},
    shard::context::Shared,
};

/// Interval of the checks whether another shard is done.
const POLL: Duration = Duration::from_millis(20);

/// Returns when all shards have their marks, or the broker stops.
pub(super) async fn run(node: &Rc<Node<impl NodePlatform>>, bookmark_file: &BookmarkFile<impl Host>) {
    let context = &node.context;
    let (shared, shard) = (&context.shared, context.shard);
    let surplus = surplus_files(&context.host, shared);
    let others = (0..shared.shards).filter(|other| *other != shard);
    let others = others.map(|other| bookmark::path_of(&shared.data_dir, other));
    let mut listed = damaged_in(&context.host, others.chain(surplus.iter().cloned())).await;
    let mut own: BTreeSet<Place> = bookmark_file.bookmark.borrow().damaged.iter().copied().collect();
    listed.extend(&own);
    let mut taken = 0;
    for place in listed {
        if let Some(partition) = context.engine.partition(&place.key()) {
            context.engine.suspect_damage(&partition, place.offset());
            taken += usize::from(taken < DAMAGED_MAX && own.insert(place));
        }
        context.host.yield_now().await;
    }
    if taken > 0 {
        bookmark_file.bookmark.borrow_mut().damaged = own.into_iter().collect();
        bookmark_file.save().await;
    }
    count(context, |stats| stats.has_recalled_damage = true);

    let has_recalled = |node: Rc<Node<_>>| async move { node.context.scrubber_stats.get().has_recalled_damage };
    for other in 0..context.shared.shards {
        while node.router.call(node, other, has_recalled).await != Ok(true) {
            if context.is_stopping() {
                return;
            }
            context.sleep(POLL).await;
        }
    }
    if shard == 0 {
        // If a file cannot be removed, the next start only verifies its segments again.
        for path in surplus {
            _ = context.host.remove_file(&path).await;
        }
    }
}

/// The files of shards that the node does not have any more.
fn surplus_files(host: &impl Host, shared: &Shared) -> Vec<PathBuf> {
    let names = host.list(&shared.data_dir).inspect_err(|error| {
        let folder = shared.data_dir.display();
        tracing::warn!(%folder, %error, "the scrubber's files cannot be listed: the next pass finds their damage");
    });
    let paths = names.into_iter().flatten().map(|name| shared.data_dir.join(name));
    let is_surplus = |path: &PathBuf| bookmark::shard_of(path).is_some_and(|shard| shard >= shared.shards);
    paths.filter(is_surplus).collect()
}

async fn damaged_in(host: &impl Host, files: impl Iterator<Item = PathBuf>) -> BTreeSet<Place> {
    let mut places = BTreeSet::new();
    for path in files {
        match Bookmark::read(host, &path).await {
            Ok(bookmark) => places.extend(bookmark.damaged),
            Err(error) => tracing::warn!(
                file = %path.display(), %error,
                "the scrubber's file of another core cannot be read: the next pass finds its damage"
            ),
        }
    }
    places
}
