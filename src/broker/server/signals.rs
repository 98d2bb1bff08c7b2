//! What the host tells the broker and hears from it: signals to stop, and the service manager.

use std::{
    io::{self, Write},
    process,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use sd_notify::NotifyState;

use crate::{logging::end_soon, node::Node, router::Router, shard::context::Shared};

/// A second signal within this time is the same wish: `timeout` of coreutils sends its signal to
/// the process, and to the process group.
const SAME: Duration = Duration::from_millis(100);

/// Exit code after a second signal: that of a shell for SIGINT.
const INTERRUPTED: i32 = 130;

/// Wakes every task that waits for the stop, on every shard.
pub(super) fn wake_all(nodes: &Router<Node>) {
    nodes.notify_all(|node| node.context.stop.wake_all());
}

/// Tells systemd of a service with `Type=notify`; without it nothing happens.
pub(super) fn notify_service_manager(state: &NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(std::slice::from_ref(state)) {
        tracing::warn!(%error, "cannot tell the service manager at $NOTIFY_SOCKET");
    }
}

/// Has the broker stop at SIGTERM and SIGINT, and exit at the second one.
///
/// # Errors
/// The signals cannot be watched, or there are no more threads.
pub(super) fn watch(shared: Arc<Shared>, nodes: Router<Node>) -> io::Result<()> {
    use signal_hook::consts::{SIGINT, SIGTERM};
    let mut signals = signal_hook::iterator::Signals::new([SIGTERM, SIGINT])?;
    std::thread::Builder::new().name("signals".into()).spawn(move || {
        let mut first = None;
        for signal in signals.forever() {
            if first.get_or_insert_with(Instant::now).elapsed() < SAME && shared.stop_wanted.load(Ordering::Acquire) {
                continue;
            }
            if shared.stop_wanted.swap(true, Ordering::AcqRel) {
                end_soon(|| process::exit(INTERRUPTED));
                // Not through the log, whose writer may be blocked.
                _ = writeln!(io::stderr(), "millrace: told to stop twice: exiting at once");
                process::exit(INTERRUPTED);
            }
            tracing::info!(signal, "stopping");
            notify_service_manager(&NotifyState::Stopping);
            wake_all(&nodes);
        }
    })?;
    Ok(())
}
