//! The pages that the shards' pools get on this host.

use millrace_runtime::memory::PageKind;
use millrace_settings::{HugePages, StaticSettings};

/// The best pages that the settings allow.
pub(crate) fn allowed(settings: &StaticSettings) -> PageKind {
    match settings.broker(|_| None).memory_huge_pages {
        HugePages::Auto => PageKind::Reserved,
        HugePages::Transparent => PageKind::Transparent,
        HugePages::Never => PageKind::Small,
    }
}
