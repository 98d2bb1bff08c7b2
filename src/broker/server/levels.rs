//! Logs the features that need a higher feature level, and each rise of the level. Marks the data
//! folder once older builds cannot read it.

use std::cell::Cell;

use millrace_cluster::metadata::{FEATURE_LEVELS, Image};

use crate::{
    data_dir::identity,
    shard::{context::Context, levels},
};

/// Call it on one shard, once it has its first view.
pub(super) fn announce(context: &Context) {
    mark_folder(context);
    context.on_new_view(|before, after| {
        let (from, to) = (before.image.feature_level, after.image.feature_level);
        if to > from {
            tracing::info!("the feature level is now {to}: {}", levels::describe(from, to));
        }
    });
    let level = context.view().image.feature_level;
    if level >= FEATURE_LEVELS.1 {
        return;
    }
    tracing::warn!(
        "the feature level is {level}. Once all nodes are upgraded, `millrace cluster upgrade` enables {}",
        levels::describe(level, FEATURE_LEVELS.1)
    );
}

/// Marks the data folder once a group has settings. The mark only gives older builds a clear
/// message: they never serve such a folder, because they cannot register at the cluster's feature
/// level.
fn mark_folder(context: &Context) {
    let (dir, is_tried) = (context.shared.data_dir.clone(), Cell::new(false));
    let mark = move |image: &Image| {
        if image.configured_groups().next().is_some()
            && !is_tried.replace(true)
            && let Err(error) = identity::require_groups(&dir)
        {
            tracing::warn!(%error, "cannot note in the data folder that groups have settings; the next start does");
        }
    };
    mark(&context.view().image);
    context.on_new_view(move |_, after| mark(&after.image));
}
