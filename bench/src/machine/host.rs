//! What `faults` and `volume` need of the host: root, other programs, and waits that a signal ends.

use std::{
    env,
    os::unix::process::CommandExt,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};

use crate::Outcome;

/// Each program with its Debian package.
const PROGRAMS: [(&str, &str); 7] = [
    ("ip", "iproute2"),
    ("tc", "iproute2"),
    ("nft", "nftables"),
    ("mkfs.ext4", "e2fsprogs"),
    ("mount", "mount"),
    ("umount", "mount"),
    ("fsfreeze", "util-linux"),
];
/// How soon a wait notices a signal.
pub(crate) const POLL: Duration = Duration::from_millis(50);

/// Fails unless this process is root and finds every program.
pub(crate) fn check(needs_java: bool) -> Outcome<()> {
    if !rustix::process::geteuid().is_root() {
        return Err("faults needs root, because it makes network namespaces and mounts loop devices".into());
    }
    let path = env::var_os("PATH").unwrap_or_default();
    let java = needs_java.then_some(("java", "default-jre-headless, or give --no-kafka"));
    let missing: Vec<String> = (PROGRAMS.into_iter().chain(java))
        .filter(|(program, _)| !env::split_paths(&path).any(|dir| dir.join(program).is_file()))
        .map(|(program, package)| format!("{program} (install {package})"))
        .collect();
    match missing.is_empty() {
        true => Ok(()),
        false => Err(format!("faults needs programs that are not in PATH: {}", missing.join(", ")).into()),
    }
}

/// Runs a program to its end. It gets its own process group, so that Ctrl-C cannot end it halfway.
pub(crate) fn run(command: &mut Command) -> Outcome<()> {
    let output = command.process_group(0).output();
    let output = output.map_err(|e| format!("{command:?}: {e}"))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim()).into()),
    }
}

/// Prints the error of a cleanup step, so that the other steps still run.
pub(crate) fn warn(cleanup: Outcome<()>) {
    use std::io::Write;
    if let Err(error) = cleanup {
        // `eprintln!` would panic if the terminal has closed.
        let _ = writeln!(std::io::stderr(), "millrace-bench: cannot clean up: {error}");
    }
}

/// Whether a signal has asked this process to end.
pub(crate) struct Interrupt(Arc<AtomicBool>);

impl Interrupt {
    pub(crate) fn register() -> Outcome<Self> {
        let flag = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM, SIGHUP, SIGQUIT] {
            signal_hook::flag::register(signal, Arc::clone(&flag))?;
        }
        Ok(Self(flag))
    }

    /// Fails once a signal has arrived.
    pub(crate) fn check(&self) -> Outcome<()> {
        match self.0.load(Ordering::Acquire) {
            true => Err("interrupted by a signal".into()),
            false => Ok(()),
        }
    }

    /// Sleeps, and fails if a signal arrives.
    pub(crate) fn sleep_until(&self, end: Instant) -> Outcome<()> {
        while let Some(left) = end.checked_duration_since(Instant::now()) {
            self.check()?;
            thread::sleep(left.min(POLL));
        }
        self.check()
    }
}
