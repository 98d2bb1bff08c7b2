//! The commands that manage mirrors.
//!
//! Any node runs the [`commands`], such as [`create`], [`status`], [`promote`], [`failover`] and
//! [`reverse`]. A [`switch`] judges the [`readiness`] of the copies, stores the [`rights`] that
//! move, and may [`freeze`] the source. The dry run and a promotion name the [`lockouts`] that
//! copying cannot prevent.

mod commands;
pub(super) mod create;
mod failover;
mod freeze;
mod lockouts;
mod promote;
mod readiness;
mod reverse;
mod rights;
pub(super) mod status;
mod switch;
