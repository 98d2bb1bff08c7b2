//! Tiered storage: [`store`] reaches the object store, and [`reads`] reads from it. Both are layers below
//! replication. The rest writes to the store, and deletes from it.
//!
//! Each shard's [`upkeep`] looks after the partitions that it leads: it runs their [`upload`] and
//! [`retention`], which end in [`commits`] of their catalogs. On the quorum's leader the [`steward`] makes
//! the [`claim`] to the store, takes restore [`points`], writes a [`backup`] of the metadata, and has the [`sweep`]
//! delete the [`garbage`]. Coordinators back up their [`offsets`], and a [`restore`] reads all three. The other
//! [`commands`] list and [`check`] what can be restored. [`state`] is what a shard has of all this.
//!
//! A leader's [`scrub`] reads old objects back. It replaces lost [`pages`], whose objects a [`chain`] finds again.
//! [`erasure`] says when a backup is rewritten without the records that its log has removed.
//!
//! Invariants:
//! - No append waits for the store.
//! - An object is whole in the store before a catalog names it, and is read back before replicas delete
//!   its records.
//! - An object is deleted only if no backup or restore point names it, and no catalog ever can.
//! - A cluster writes and deletes only while its [`history`] contains the store's newest backup.

mod backup;
mod chain;
mod check;
mod claim;
pub mod commands;
mod commits;
mod erasure;
mod error;
mod garbage;
mod history;
mod marks;
mod offsets;
mod pages;
mod points;
pub mod reads;
pub mod restore;
mod retention;
mod scrub;
mod state;
mod steward;
pub mod store;
mod survey;
mod sweep;
mod upkeep;
mod upload;

use std::{cell::Cell, rc::Rc};

use millrace_cluster::metadata::{Image, rows};
use millrace_engine::host::Host;

pub(crate) use self::commits::{delete_records, wait_for_upload};
pub(crate) use self::points::deletion;
pub(crate) use self::retention::newest_ms;
pub use self::state::{PartitionStats, Stats, Tiering};
use crate::node::services::NodePlatform;

/// Starts a shard's tasks once this node or its cluster has a store. Call it once, after the first view.
pub(crate) fn start<P: NodePlatform>(tiering: &Rc<Tiering<P>>) {
    (tiering.started).set((tiering.context.view().image.version, tiering.context.host.uptime()));
    if tiering.context.shard == 0 {
        survey::serve(tiering);
    }
    let (weak, has_started) = (Rc::downgrade(tiering), Cell::new(false));
    let start_if_due = move |image: &Image| {
        // A node without a store still applies retention, and reports that it cannot upload.
        let is_due = |t: &Rc<Tiering<P>>| t.remote.store().is_ok() || image.has_row(&rows::CLAIM);
        let Some(tiering) = weak.upgrade().filter(is_due).filter(|_| !has_started.replace(true)) else {
            return;
        };
        let host = &tiering.context.host;
        host.spawn_background(upkeep::run(Rc::clone(&tiering)));
        offsets::start(&tiering);
        if tiering.context.shard == 0 {
            host.spawn_background(steward::run(Rc::clone(&tiering)));
        }
    };
    start_if_due(&tiering.context.view().image);
    tiering.context.on_new_view(move |_, view| start_if_due(&view.image));
}
