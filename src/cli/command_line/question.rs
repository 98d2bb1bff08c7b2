//! The confirmation prompt before a command that cannot be undone.

use std::io::{self, IsTerminal};

use millrace_client::requests::{ClientError, Target, terminal};

use super::chosen_cluster;

/// Whether a user can see a prompt and reply to it. Scripts are not asked.
pub(super) fn can_ask() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Prints the `loss`, and asks whether to do `what` on the cluster, such as "Delete it". The default
/// is no.
pub(super) fn agrees(target: &Target, loss: &str, what: &str) -> Result<bool, ClientError> {
    let cluster = chosen_cluster().map_or_else(|| format!("cluster {}", target.bootstrap), str::to_owned);
    let question = format!("{loss}{what} on {cluster}? [y/N] ");
    let failed = |stream| move |source| ClientError::Stream { stream, source };
    terminal::write(io::stderr(), &question).map_err(failed("standard error"))?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).map_err(failed("standard input"))?;
    Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}
