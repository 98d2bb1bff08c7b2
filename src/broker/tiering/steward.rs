//! What the quorum's leader does for the whole cluster: it claims the store, takes restore points, backs up the
//! metadata, and sweeps. A former leader that is late does no harm, because each step is safe on any committed
//! metadata. The sweep has a task of its own, so that nothing in it delays or hastens a backup.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use millrace_cluster::metadata::{Image, points::PointId, rows};
use millrace_engine::host::Host;

use super::{
    backup::{self, Listed},
    error::TierError,
    garbage::{Holder, Horizon},
    points::{expiry, format, taking::Taker},
    state::Tiering,
    sweep::{Changes, Sweeper},
};
use crate::{
    node::services::NodePlatform,
    tiering::{reads::names, store::PAGE_OBJECTS},
};

/// Intervals between two looks at partitions, after which a failed round is repeated.
const RETRY_INTERVALS: u32 = 5;

/// What a sweep may rely on after a backup.
struct Order {
    /// The metadata of the oldest backup that stays, and committed metadata after the newest.
    oldest: Image,
    latest: Image,
    /// The store's backups, newest first.
    backups: Vec<Listed>,
    /// The cut that was waiting for uploads.
    cut: Option<(PointId, Holder)>,
}

/// The state of the steward in one term of the quorum.
struct Steward {
    term: u64,
    /// The metadata of the last backup that it has written.
    previous: Option<Image>,
    /// The uptime at which the next one is due.
    due: Duration,
    points: Taker,
    cleaner: Rc<Cleaner>,
}

/// The state of the task that deletes.
#[derive(Default)]
struct Cleaner {
    is_running: Cell<bool>,
    changes: RefCell<Changes>,
    /// The task takes it while it runs.
    idle: Cell<Deletions>,
}

#[derive(Default)]
struct Deletions {
    sweeper: Sweeper,
    holders: BTreeMap<PointId, Rc<Holder>>,
    /// The points that could be restored when their folder was last cleared.
    cleared_for: BTreeSet<PointId>,
}

/// Runs on each node's first shard until the broker stops. All nodes report whether they find the claim.
pub(super) async fn run<P: NodePlatform>(tiering: Rc<Tiering<P>>) {
    let (context, settings) = (&tiering.context, &tiering.settings);
    let (mut steward, mut report_due) = (None::<Steward>, context.host.uptime());
    while !context.is_stopping() {
        let quorum = Rc::clone(&tiering.node.coordinator().controller.quorum);
        let (leads, term) = (quorum.is_leader(), quorum.with(|quorum| quorum.term()));
        tiering.is_steward.set(leads);
        if steward.take_if(|steward| !leads || steward.term != term).is_some() {
            tiering.last_backup_ms.set(None);
            tiering.note_point(None, false);
            tiering.note_deletions(Ok(()));
        }
        if leads {
            steward.get_or_insert_with(|| Steward::new(term)).step(&tiering).await;
        }
        let view = context.view();
        if !names::shares_store(&view.image, view.me) || context.host.uptime() >= report_due {
            report_due = context.host.uptime() + settings.backup_interval;
            tiering.report_claim().await;
        }
        drop(view);
        context
            .sleep(settings.tiering_task_interval.min(settings.backup_interval))
            .await;
    }
}

impl Steward {
    fn new(term: u64) -> Self {
        Self {
            term,
            previous: None,
            due: Duration::ZERO,
            points: Taker::new(term),
            cleaner: Rc::default(),
        }
    }

    async fn step<P: NodePlatform>(&mut self, tiering: &Rc<Tiering<P>>) {
        let (context, settings, now) = (&tiering.context, &tiering.settings, tiering.context.host.uptime());
        self.cleaner.changes.borrow_mut().note(&context.view().image);
        let is_due = now >= self.due;
        if !self.points.step(tiering, is_due).await && !is_due {
            return;
        }
        self.due = now + settings.backup_interval;
        match self.back_up(tiering).await {
            Ok(()) => tiering.note_store(Ok(())),
            Err(error) => {
                let retry_at = context.host.uptime() + settings.tiering_task_interval * RETRY_INTERVALS;
                self.due = self.due.min(retry_at);
                if !matches!(error, TierError::Superseded | TierError::Starting) {
                    tiering.note_store(Err(error));
                }
            }
        }
    }

    async fn back_up<P: NodePlatform>(&mut self, tiering: &Rc<Tiering<P>>) -> Result<(), TierError> {
        let context = &tiering.context;
        let listed = tiering.check_history().await.inspect_err(|_| tiering.doubt_store())?;
        tiering.claim_store().await?;
        let (latest, stamp) = tiering.announce(&listed).await?;
        backup::write(tiering, &latest, stamp).await?;
        tiering.compared.set(Some((stamp, true)));
        tiering.last_backup_ms.set(Some(context.wall_ms()));
        // What was to be deleted is in the old store.
        let has_moved = |previous: &mut Image| previous.row(&rows::CLAIM) != latest.row(&rows::CLAIM);
        if self.previous.take_if(has_moved).is_some() {
            self.cleaner = Rc::default();
        }
        // Two backups are kept, so that a restore survives damage to one.
        let Some(oldest) = self.previous.replace(latest).filter(|_| !self.cleaner.is_running.get()) else {
            return Ok(());
        };
        let order = Order {
            oldest,
            // A copy of this cluster may have written a backup since the first check.
            backups: tiering.check_history().await?,
            latest: context.view().image.clone(),
            cut: self.points.pending(),
        };
        let (tiering, cleaner) = (Rc::clone(tiering), Rc::clone(&self.cleaner));
        cleaner.is_running.set(true);
        context.host.spawn(async move {
            let mut deletions = cleaner.idle.take();
            match deletions.run(&tiering, order, &cleaner.changes).await {
                Ok(()) if deletions.sweeper.has_refused() => {}
                Err(TierError::Superseded) => {}
                outcome => tiering.note_deletions(outcome),
            }
            cleaner.idle.set(deletions);
            cleaner.is_running.set(false);
        });
        Ok(())
    }
}

impl Deletions {
    /// Each step goes on if another fails, and the first failure is returned.
    async fn run<P: NodePlatform>(
        &mut self,
        tiering: &Tiering<P>,
        order: Order,
        changes: &RefCell<Changes>,
    ) -> Result<(), TierError> {
        let backups = backup::remove_before(tiering, &order.backups, order.oldest.version).await;
        let mut named = BTreeMap::from_iter(expiry::points(&order.oldest));
        named.extend(expiry::points(&order.latest));
        let ids = named.keys().copied().chain(order.cut.as_ref().map(|(id, ..)| *id));
        let points = self.remove_points(tiering, &order.oldest, ids.collect()).await;
        let (mut holders, mut has_kept) = (BTreeMap::new(), false);
        for (id, stored) in named {
            if stored.is_kept() && has_kept {
                continue;
            }
            let holder = match self.holders.get(&id) {
                Some(known) => Rc::clone(known),
                None => match format::read(tiering, &order.latest.cluster_id, id, stored.bytes).await {
                    Ok(point) => Rc::new(Holder {
                        image: point.image,
                        marks: point.marks,
                        is_kept: stored.is_kept(),
                        is_complete: true,
                    }),
                    // The store may have lost the point only for a while, so its objects stay until it expires.
                    Err(error) if error.is_damage() && stored.is_kept() => return Err(TierError::LostPoint { error }),
                    Err(error) if error.is_damage() => continue,
                    Err(error) => return Err(error.into()),
                },
            };
            has_kept |= stored.is_kept();
            holders.insert(id, holder);
        }
        self.holders = holders;
        let cut = order.cut.map(|(_, holder)| Rc::new(holder));
        let holders = self.holders.values().cloned().chain(cut).collect();
        let swept = match Horizon::new(order.oldest, order.latest, holders) {
            Some(horizon) => self.sweeper.sweep(tiering, &horizon, changes).await,
            None => Ok(()),
        };
        swept.and(points).and(backups)
    }

    /// Deletes the objects of the points that are older than the `oldest` backup, and are not among `named`.
    async fn remove_points<P: NodePlatform>(
        &mut self,
        tiering: &Tiering<P>,
        oldest: &Image,
        named: BTreeSet<PointId>,
    ) -> Result<(), TierError> {
        if self.cleared_for.is_subset(&named) && !self.cleared_for.is_empty() || !oldest.has_row(&rows::CLAIM) {
            self.cleared_for = named;
            return Ok(());
        }
        let stamps = BTreeSet::from_iter(named.iter().copied().map(format::stamp));
        let all = backup::list(tiering, &format::folder(&oldest.cluster_id)).await?;
        let is_unused = |listed: &&Listed| listed.stamp.0 < oldest.version && !stamps.contains(&listed.stamp);
        backup::remove(tiering, all.iter().rev().filter(is_unused).take(PAGE_OBJECTS)).await?;
        self.cleared_for = named;
        Ok(())
    }
}
