//! What a data folder stores beside its logs: what it belongs to ([`identity`]), whether the host
//! rebooted under a running broker ([`power_loss`]), and its [`registrations`] with the cluster.

pub(crate) mod disks;
pub mod identity;
pub mod power_loss;
pub mod registrations;
