//! The driver that shards do their I/O with, and how to get a faster one.

use std::{fs, io};

use millrace_runtime::{DriverRefusal, IoDriver};
use millrace_settings::StaticSettings;
use rustix::io::Errno;

/// What to do about too little locked memory.
pub(super) const RAISE_MEMLOCK: &str = "raise it with `ulimit -l 65536`, or LimitMEMLOCK=64M in the unit file";

/// The driver of a broker with these settings on this host.
#[must_use]
pub fn chosen(settings: &StaticSettings) -> IoDriver {
    settings.io_driver().unwrap_or_else(IoDriver::best)
}

/// Why such a broker does not have the fastest driver, and what to do; `None` if it has.
#[must_use]
pub fn advice(settings: &StaticSettings) -> Option<String> {
    let (slower, next_faster) = match chosen(settings) {
        IoDriver::Ring => return None,
        IoDriver::Glommio => ("glommio, which takes more CPU time", IoDriver::Ring),
        _ => (
            "epoll and threads, which is as safe as io_uring but slower",
            IoDriver::Glommio,
        ),
    };
    let cause = match settings.io_driver() {
        Some(_) => "the setting `runtime` asks for that, and `auto` takes the fastest driver".into(),
        None => remedy(next_faster.refusal()?),
    };
    Some(format!("shards run on {slower}; {cause}"))
}

/// The cause of a refusal, and what to do about it.
pub(super) fn remedy(refusal: &DriverRefusal) -> String {
    match refusal {
        DriverRefusal::Call { call, source } => {
            let disabled = fs::read_to_string("/proc/sys/kernel/io_uring_disabled").ok();
            let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
            let has_filter = status.lines().any(|line| line.split_whitespace().eq(["Seccomp:", "2"]));
            why_no_io_uring(call, source, disabled.as_deref().map(str::trim), has_filter)
        }
        DriverRefusal::LockedMemory { .. } => format!("{refusal}: {RAISE_MEMLOCK}"),
        _ => refusal.to_string(),
    }
}

/// What to do about a failed system call. `disabled` is `kernel.io_uring_disabled`, which kernels
/// with io_uring have since 6.6; `has_filter` says whether a seccomp filter applies to this process.
fn why_no_io_uring(call: &str, error: &io::Error, disabled: Option<&str>, has_filter: bool) -> String {
    let refused = format!(
        "{call} is refused ({error}), which is the default of container runtimes: run the container with a seccomp \
         profile that allows io_uring_setup, io_uring_enter and io_uring_register (docker or podman run --security-opt \
         seccomp=PROFILE.json)"
    );
    match (Errno::from_io_error(error), disabled) {
        (_, Some(value @ ("1" | "2"))) => {
            format!(
                "io_uring is disabled by kernel.io_uring_disabled={value}: run \
                 `sysctl -w kernel.io_uring_disabled=0` as root"
            )
        }
        // Podman's default profile answers as if the kernel did not have the call.
        (Some(Errno::PERM | Errno::ACCESS), _) | (Some(Errno::NOSYS), Some(_)) => refused,
        (Some(Errno::NOSYS), None) if has_filter => {
            format!("{refused}; if the profile allows them already, use a kernel built with CONFIG_IO_URING")
        }
        (Some(Errno::NOSYS), None) if call == "io_uring_setup" => {
            "this kernel has no io_uring (ENOSYS): use a kernel built with CONFIG_IO_URING".into()
        }
        (Some(Errno::NOMEM), _) => {
            "not enough locked memory (ENOMEM): raise the limit with `ulimit -l` or LimitMEMLOCK=".into()
        }
        _ => format!("{call} failed: {error}; a seccomp profile or a sandbox may deny it"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_system_call_is_blamed_on_the_kernel_only_where_it_may_lack_io_uring() {
        for (disabled, has_filter, names_profile, names_kernel) in [
            (Some("0"), true, true, false),
            (Some("0"), false, true, false),
            (None, true, true, true),
            (None, false, false, true),
        ] {
            let text = why_no_io_uring("io_uring_setup", &Errno::NOSYS.into(), disabled, has_filter);
            let named = (text.contains("seccomp profile"), text.contains("kernel"));
            assert_eq!(named, (names_profile, names_kernel), "{text}");
        }
    }
}
