//! Logs what waits for a higher feature level, and when the level is raised.

use millrace_cluster::metadata::{COMPACTION_LEVEL, FEATURE_LEVELS};

use crate::shard::{context::Context, levels};

/// Call it on one shard, once it has its first view.
pub(super) fn announce(context: &Context) {
    context.on_new_view(|before, after| {
        let (from, to) = (before.image.feature_level, after.image.feature_level);
        if to > from {
            tracing::info!("the feature level is now {to}: {}", levels::describe(from, to));
        }
    });
    let view = context.view();
    let level = view.image.feature_level;
    if level >= FEATURE_LEVELS.1 {
        return;
    }
    tracing::warn!(
        "the feature level is {level}. Once all nodes are upgraded, `millrace cluster upgrade` enables {}",
        levels::describe(level, FEATURE_LEVELS.1)
    );
    let compact = view.image.topics().filter(|topic| context.is_compact(topic));
    let compact: Vec<String> = compact.map(|topic| topic.name.clone()).collect();
    if level < COMPACTION_LEVEL && !compact.is_empty() {
        tracing::warn!("{}", levels::compaction_warning(&compact));
    }
}
