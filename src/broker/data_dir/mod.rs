//! What a data folder stores beside its logs: what it belongs to ([`identity`]), whether the host
//! rebooted under a running broker ([`power_loss`]), its [`registrations`] with the cluster, and where
//! its journals are (`journal_dir`, `disks`).

pub(crate) mod disks;
pub mod identity;
pub mod journal_dir;
pub mod power_loss;
pub(crate) mod registrations;
