//! Keeps transparent huge pages for the pools alone.
//!
//! On the heap, the first touch of a huge page would stall a shard (kernel-notes.md#page-faults). Linux 6.18 can
//! disable them except where a mapping asks for them. Older kernels have one switch for the whole process, which is
//! then on only while a mapper touches a page.

use std::sync::{Mutex, MutexGuard};

use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};

use super::raw;

/// The number of mappers that are touching a page; `None` unless this module works the process's switch.
static TOUCHING: Mutex<Option<usize>> = Mutex::new(None);

fn touching() -> MutexGuard<'static, Option<usize>> {
    TOUCHING.lock().expect("nothing panics with the count locked")
}

/// Disables transparent huge pages for all memory of this process but the pools. If the process was started without
/// them, that stays so. The allocator must not ask for them.
pub fn keep_heap_on_small_pages() {
    let mut touching = touching();
    let is_settled = touching.is_some() || transparent_huge_pages_are_disabled() == Ok(true);
    if !is_settled && !raw::disable_huge_pages_except_advised() {
        *touching = disable_transparent_huge_pages(true).ok().map(|()| 0);
    }
}

/// Runs `touch` while the kernel may map huge pages.
pub(super) fn allowing_huge_pages<T>(touch: impl FnOnce() -> T) -> T {
    let count = |change: isize| {
        if let Some(count) = &mut *touching() {
            *count = count.saturating_add_signed(change);
            // The same call has succeeded before.
            let _ = disable_transparent_huge_pages(*count == 0);
        }
    };
    count(1);
    let touched = touch();
    count(-1);
    touched
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_switch_of_an_old_kernel_is_on_until_the_last_mapper_has_its_page() {
        *touching() = Some(0);
        disable_transparent_huge_pages(true).expect("Linux 3.15 has the switch");
        allowing_huge_pages(|| {
            allowing_huge_pages(|| ());
            assert_eq!(transparent_huge_pages_are_disabled(), Ok(false));
        });
        assert_eq!(transparent_huge_pages_are_disabled(), Ok(true));
    }
}
