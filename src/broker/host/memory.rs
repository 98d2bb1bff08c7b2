//! Returns free memory to the kernel, in a thread of its own.
//!
//! By itself the allocator (mimalloc) does that within some later allocation, and all at once:
//! after a partition of 300 MiB was deleted, its shard stood still for 25 ms.

use std::{io, thread, time::Duration};

/// Time between two runs: the allocator's own delay.
const EVERY: Duration = Duration::from_secs(1);
/// The allocator's delay, ms, raised so that it returns memory by itself only if the thread does
/// not run.
const ALLOCATORS_DELAY_MS: std::ffi::c_long = 60_000;
/// `mi_option_purge_delay` of `mi_option_e` in `mimalloc.h`, version 3; the binding lacks it.
const PURGE_DELAY: libmimalloc_sys::mi_option_t = 15;

/// Starts the thread; to be called before any other thread starts. A delay from the environment
/// (`MIMALLOC_PURGE_DELAY`) is kept.
///
/// # Errors
/// The system's, if there can be no thread.
pub fn give_back_in_background() -> io::Result<()> {
    // SAFETY: no other thread uses the allocator's options; the value is one that it takes.
    unsafe { libmimalloc_sys::mi_option_set_default(PURGE_DELAY, ALLOCATORS_DELAY_MS) };
    thread::Builder::new().name("memory".into()).spawn(|| {
        loop {
            thread::sleep(EVERY);
            // SAFETY: any thread may call it at any time.
            unsafe { libmimalloc_sys::mi_collect(true) };
        }
    })?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_option_is_the_one_that_is_meant() {
        // SAFETY: nothing here changes options.
        let delay = unsafe { libmimalloc_sys::mi_option_get(PURGE_DELAY) };
        assert_eq!(
            delay, 1_000,
            "the allocator's default; was its list of options changed?"
        );
    }
}
