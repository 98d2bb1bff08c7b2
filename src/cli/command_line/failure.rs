//! Prints why a command has failed. The reason may repeat what the user has typed, and standard error
//! often ends up in a log that a terminal shows later, so control characters are always escaped.

use std::{env, fmt::Display};

use millrace_client::requests::{tell, terminal::escaped};

/// Prints `reason` on standard error. It keeps its lines, unless they may come from an argument.
pub fn tell_failure(reason: impl Display) {
    let reason = reason.to_string();
    let reason = reason.trim_end_matches('\n');
    if has_argument(|text| text.contains('\n')) {
        tell(escaped(reason));
    } else {
        tell(reason.split('\n').map(escaped).collect::<Vec<_>>().join("\n"));
    }
}

/// Prints what clap has to say, which may also be the help or the version.
pub fn tell_usage(error: &clap::Error) {
    if error.use_stderr() && has_argument(|text| escaped(text) != text) {
        tell_failure(error.render());
    } else {
        // Nobody could read a report of this failure.
        _ = error.print();
    }
}

fn has_argument(is_wanted: impl Fn(&str) -> bool) -> bool {
    env::args_os().any(|argument| is_wanted(&argument.to_string_lossy()))
}
