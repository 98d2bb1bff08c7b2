//! Lets a thread that computes for milliseconds give way to those that share its core.

use std::{io, time::Duration};

/// From Linux 6.12 on, a thread that wakes can preempt one with a longer time slice at once. The
/// default slice is at most 3 ms (kernel-notes.md#threads-that-give-way).
const SLICE: Duration = Duration::from_millis(20);

/// Raises this thread's nice value by `increment`, and gives it a long time slice. Neither needs a
/// privilege. Threads that it starts inherit both. A policy that the operator has chosen stays.
///
/// # Errors
/// The kernel's, or that of a seccomp filter.
pub fn give_way(increment: i32) -> io::Result<()> {
    // On Linux it applies to this thread alone.
    let nice = rustix::process::nice(increment)?;
    let attributes = libc::sched_attr {
        size: size_of::<libc::sched_attr>() as u32,
        sched_policy: libc::SCHED_OTHER.cast_unsigned(),
        sched_flags: libc::SCHED_FLAG_KEEP_POLICY as u64,
        sched_nice: nice,
        sched_priority: 0,
        sched_runtime: SLICE.as_nanos() as u64,
        sched_deadline: 0,
        sched_period: 0,
    };
    // SAFETY: the kernel reads `size` bytes of `attributes`, which outlives the call.
    match unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, thread};

    use super::*;

    #[test]
    fn only_the_calling_thread_gives_way() {
        let nice = || rustix::process::getpriority_process(None).expect("a priority");
        let before = nice();
        let lowered = thread::spawn(move || {
            give_way(3).expect("allowed");
            (
                nice(),
                fs::read_to_string("/proc/thread-self/sched").unwrap_or_default(),
            )
        });
        let (lowered, report) = lowered.join().expect("no panic");
        assert_eq!((lowered, nice()), ((before + 3).min(19), before));
        let release = rustix::system::uname().release().to_string_lossy().into_owned();
        let version: Vec<u32> = release.split('.').map_while(|part| part.parse().ok()).collect();
        if let Some(slice) = report.lines().find(|line| line.starts_with("se.slice")) {
            assert!(version < vec![6, 12] || slice.ends_with(" 20000000"), "{slice}");
        }
    }
}
