//! Looks after the partitions that a shard leads, each in a task of its own.

use std::{collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

use millrace_cluster::metadata::{
    rows,
    tier::{Catalog, Role},
};
use millrace_engine::{Offset, host::Host, log::LogConfig};
use millrace_net::backoff::Backoff;
use millrace_settings::TopicTiering;

use super::{
    error::TierError,
    state::{Tiering, UploadProgress},
};
use crate::{error::BrokerError, node::services::NodePlatform, replication::slot::Slot, tiering::reads::RemoteError};

/// Partitions that are looked at before other tasks run.
const TURN: usize = 64;
/// Intervals between two looks that a partition waits after a failure.
const RETRY_INTERVALS: u32 = 5;
/// That wait doubles up to this many while uploads fail halfway.
const RETRY_INTERVALS_MAX: u32 = 320;

/// The pauses of a partition whose work fails. `interval` is the time between two looks.
pub(super) fn retry_pauses(interval: Duration) -> Backoff {
    Backoff::new(interval * RETRY_INTERVALS, interval * RETRY_INTERVALS_MAX)
}

/// What a topic's settings ask for.
#[derive(Clone, Copy)]
pub(super) struct Wanted {
    pub(super) role: Role,
    pub(super) tiering: TopicTiering,
    /// The retention of both tiers together.
    pub(super) total: LogConfig,
}

/// A partition that this shard leads, during one look at it.
pub(super) struct Led<P: NodePlatform> {
    pub(super) tiering: Rc<Tiering<P>>,
    pub(super) slot: Rc<Slot>,
    pub(super) progress: Rc<UploadProgress>,
    /// The cluster's claim when the look began. After a move to another store, its objects may be in the old one.
    claim: Option<Arc<str>>,
}

/// Runs until the broker stops.
pub(super) async fn run<P: NodePlatform>(tiering: Rc<Tiering<P>>) {
    let context = &tiering.context;
    while !context.is_stopping() {
        context.sleep(tiering.settings.tiering_task_interval).await;
        let (view, mut led, mut roles) = (context.view(), BTreeMap::new(), BTreeMap::new());
        let claim = view.image.row(&rows::CLAIM).map(Arc::from);
        let mut damaged_pages = tiering.remote.take_damaged_pages();
        for slots in tiering.node.replication.all().chunks(TURN) {
            for slot in slots {
                let Some((topic, partition)) = view.image.find(&slot.key.topic, slot.key.partition) else {
                    continue;
                };
                let (role, epoch) = (
                    roles
                        .entry(topic.id)
                        .or_insert_with(|| tiering.context.tiering_role(topic)),
                    partition.leader_epoch,
                );
                let has_role = view
                    .image
                    .catalogs()
                    .get(&slot.key)
                    .is_some_and(|c| c.role != Role::Off);
                if *role == Role::Off && !has_role || slot.check_leads(epoch).is_err() {
                    continue;
                }
                let known = (tiering.led.borrow().get(&slot.key).cloned()).filter(|known| known.epoch == epoch);
                let progress = known.unwrap_or_else(|| Rc::new(UploadProgress::new(epoch)));
                led.insert(slot.key, Rc::clone(&progress));
                let partition = || Led {
                    tiering: Rc::clone(&tiering),
                    slot: Rc::clone(slot),
                    progress: Rc::clone(&progress),
                    claim: claim.clone(),
                };
                if context.host.uptime() >= progress.retry_at.get() && !progress.is_running.replace(true) {
                    context.host.spawn(partition().run());
                }
                for part in damaged_pages
                    .remove(&slot.key)
                    .into_iter()
                    .chain(slot.damaged_object.take())
                {
                    progress.scrub.suspect(part);
                }
                partition().scrub_if_due(&view.image);
            }
            context.host.yield_now().await;
        }
        tiering.led.replace(led);
        if tiering.has_stopped() {
            // It may work again, and no upload be due that would show it.
            _ = tiering.check_store().await;
        }
    }
}

impl<P: NodePlatform> Led<P> {
    async fn run(self) {
        let (context, progress) = (&self.tiering.context, &self.progress);
        loop {
            let _turn = progress.scrub.turn.acquire(1).await;
            let before = self.catalog().generation;
            let result = self.look().await;
            let is_behind = progress.due_since.get().is_some();
            let is_done = result.is_err() || !is_behind || self.catalog().generation == before;
            if result.is_err() && progress.has_strays.get() {
                progress.wasted.update(|count| count.saturating_add(1));
                // The sweep deletes only objects of earlier generations.
                _ = self.commit(Catalog::clone(&self.catalog())).await;
            }
            self.note(result);
            if is_done || context.is_stopping() {
                break;
            }
        }
        progress.is_running.set(false);
    }

    /// Remembers a failure, and logs it if it is new.
    fn note(&self, result: Result<(), TierError>) {
        let (tiering, progress) = (&self.tiering, &self.progress);
        let error = match result {
            Ok(()) => {
                progress.wasted.set(0);
                progress.problem.take();
                return;
            }
            Err(TierError::Superseded | TierError::Starting) => return,
            Err(error) => error,
        };
        let pause = retry_pauses(tiering.settings.tiering_task_interval).pause(progress.wasted.get());
        progress.retry_at.set(tiering.context.host.uptime() + pause);
        let before = progress.problem.replace(Some(error.clone()));
        if !self.note_store_failure(&error) && before.as_ref() != Some(&error) {
            tracing::error!(partition = %self.slot.key, "tiered storage cannot go on: {error}");
        }
    }

    /// Whether a failure concerns all partitions. Such a failure is logged once for the shard.
    pub(super) fn note_store_failure(&self, error: &TierError) -> bool {
        match error {
            TierError::Unclaimed
            | TierError::Foreign { .. }
            | TierError::OtherStore { .. }
            | TierError::Forked { .. } => true,
            TierError::Remote(cause @ (RemoteError::Store(_) | RemoteError::NoStore)) if !cause.is_damage() => {
                self.tiering.doubt_store();
                self.tiering.note_store(Err(error.clone()));
                true
            }
            _ => false,
        }
    }

    /// The latest catalog.
    pub(super) fn catalog(&self) -> Arc<Catalog> {
        let view = self.tiering.context.view();
        view.image.catalogs().get(&self.slot.key).cloned().unwrap_or_default()
    }

    pub(super) fn local_start(&self) -> Offset {
        self.slot.partition.status().log_start
    }

    /// Fails unless uploads can be committed: the store must have the claim with which this look began.
    pub(super) async fn check_store(&self) -> Result<(), TierError> {
        self.tiering.check_store().await?;
        let claim = self.tiering.context.view().image.row(&rows::CLAIM);
        if claim.as_deref() != self.claim.as_deref() {
            return Err(TierError::Superseded);
        }
        Ok(())
    }

    /// Commits a changed catalog.
    pub(super) async fn commit(&self, next: Catalog) -> Result<(), TierError> {
        (self
            .tiering
            .commit((self.slot.key, self.progress.epoch), self.claim.clone(), next))
        .await?;
        self.progress.has_strays.set(false);
        Ok(())
    }

    async fn look(&self) -> Result<(), TierError> {
        let (context, catalog) = (&self.tiering.context, self.catalog());
        let view = context.view();
        let topic = view
            .image
            .topic_by_id(&self.slot.key.topic)
            .ok_or(TierError::Superseded)?;
        (self.slot.check_leads(self.progress.epoch)).map_err(|_| TierError::Superseded)?;
        let wanted = Wanted {
            role: self.tiering.context.tiering_role(topic),
            tiering: context.topic_tiering(topic),
            total: context.untiered_log_config(topic),
        };
        let tail = view.image.row(&rows::TAIL.of(self.slot.key));
        drop(view);
        // Until the replicas have the tail and its abort markers, another leader must go on with it.
        if let Some(tail) = tail {
            if self.slot.partition.last_stable_offset() < tail.end {
                return Ok(());
            }
            self.trim_refilled(&catalog).await?;
            return self.tiering.end_tail(self.slot.key, self.progress.epoch).await;
        }
        if catalog.role == Role::Refill {
            return self.end_refill(&catalog, wanted.role).await;
        }
        if catalog.role != wanted.role {
            self.progress.next_to_expire.iter().for_each(|next| next.set(None));
            self.progress.forget_backups();
            self.progress.scrub.forget();
            return self.commit(catalog.emptied(wanted.role)).await;
        }
        match wanted.role {
            // Each step goes on if another fails: retention needs no store, and a damaged object no upload.
            Role::Tier => {
                let expired = self.expire(&wanted).await;
                let uploaded = self.upload(&wanted).await;
                let released = self.release(&wanted).await;
                uploaded.and(released).and(expired)
            }
            // The log has lost offsets whose records are all deleted, and uses them again.
            Role::Backup if !catalog.has_records() && self.slot.partition.status().log_end < catalog.next_offset() => {
                self.commit(catalog.emptied(Role::Backup)).await
            }
            Role::Backup => {
                let dropped = self.drop_deleted(self.backup_start(&catalog)).await;
                let was_damaged = self.progress.scrub.problem().is_some();
                self.back_up().await?;
                if was_damaged {
                    self.progress.scrub.forget();
                }
                dropped
            }
            _ => Ok(()),
        }
    }

    /// The first batch of a refill may begin with deleted records.
    async fn trim_refilled(&self, catalog: &Catalog) -> Result<(), TierError> {
        if self.local_start() < catalog.start {
            let deleted = (self.tiering.context.engine).delete_records(&self.slot.partition, catalog.start);
            deleted.await.map_err(BrokerError::from)?;
        }
        Ok(())
    }

    /// Ends a refill once the replicas have all of the backup. Until then another leader must go on with it.
    async fn end_refill(&self, catalog: &Catalog, role: Role) -> Result<(), TierError> {
        if self.slot.partition.last_stable_offset() < catalog.next_offset() {
            return Ok(());
        }
        self.trim_refilled(catalog).await?;
        let mut next = if role == Role::Backup {
            catalog.clone()
        } else {
            catalog.emptied(role)
        };
        next.role = role;
        self.commit(next).await
    }
}
