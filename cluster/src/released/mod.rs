//! Released items that the broker no longer uses. Each is a thin wrapper of a [`Watch`](millrace_load::Watch).

pub mod disk_watch;
mod stragglers;
