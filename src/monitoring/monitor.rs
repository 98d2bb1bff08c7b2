//! How the monitoring thread reaches the shards.

use std::{
    rc::Rc,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_lite::future::zip;
use millrace_broker::{
    kafka::service::{Clients, Service},
    router::{Router, Stopping},
    shard::context::Shared,
};
use millrace_engine::sync::concurrently;
use thiserror::Error;

use super::{
    group_metrics,
    group_report::{self, Counted, Ends, Groups, LedLags, Standing},
    metrics::{self, Reports},
    page::Page,
    report,
};

/// Time that a shard has to report.
pub(super) const PATIENCE: Duration = Duration::from_secs(1);
/// Time that the first shard has to visit all committed offsets: half of Prometheus's timeout.
const GROUPS_PATIENCE: Duration = Duration::from_secs(5);
/// Time to check a password, or to read records.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// What the thread knows of the broker.
#[derive(Clone)]
pub struct Monitor {
    /// Sends messages to the shards.
    pub services: Router<Service>,
    /// Whether the broker is ready, or stops.
    pub shared: Arc<Shared>,
    /// Connections of clients.
    pub clients: Arc<Clients>,
}

/// Why the first shard cannot be asked now.
#[derive(Clone, Copy, Debug, Error)]
pub(super) enum Unavailable {
    /// There are no users and no topics yet.
    #[error("the broker is starting")]
    Starting,
    /// The shard has ended.
    #[error(transparent)]
    Stopping(#[from] Stopping),
    /// It took longer than [`ANSWER_MAX`].
    #[error("the broker has not answered for {} s", ANSWER_MAX.as_secs())]
    Silent,
}

impl Monitor {
    /// Runs work on the first shard, if the broker serves clients.
    ///
    /// # Errors
    /// [`Unavailable`].
    pub(super) async fn ask<T, F, W>(&self, work: W) -> Result<T, Unavailable>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
        W: FnOnce(Rc<Service>) -> F + Send + 'static,
    {
        if !self.shared.is_ready.load(Ordering::Acquire) {
            return Err(Unavailable::Starting);
        }
        match tokio::time::timeout(ANSWER_MAX, self.services.call_elsewhere(0, work)).await {
            Ok(answer) => Ok(answer?),
            Err(_) => Err(Unavailable::Silent),
        }
    }

    /// Has all shards report at the same time.
    pub(super) async fn reports(&self) -> Reports {
        let shards = self.services.shards();
        let report = |shard| async move {
            let reported = self.services.call_elsewhere(shard, report::of_shard);
            tokio::time::timeout(PATIENCE, reported).await.ok()?.ok()
        };
        concurrently(shards, (0..shards).map(report)).await
    }

    /// Has the first shard compare committed offsets with the ends that the shards have reported.
    pub(super) async fn groups(&self, reports: &Reports, counted: Counted) -> Option<Groups> {
        metrics::coordinator(reports)?;
        let ends = ends(reports);
        let work = move |node| group_report::of_node(node, ends, counted);
        let reported = self.services.call_elsewhere(0, work);
        tokio::time::timeout(GROUPS_PATIENCE, reported).await.ok()?.ok()
    }

    /// Has the first shard ask all coordinators about the partitions that this broker leads.
    async fn led_lags(&self, reports: &Reports) -> Option<LedLags> {
        // The totals of a single broker's coordinator are complete.
        metrics::coordinator(reports).filter(|known| known.view.image.brokers().count() > 1)?;
        let ends = ends(reports);
        let reported = (self.services).call_elsewhere(0, move |node| group_report::led_lags(node, ends));
        tokio::time::timeout(GROUPS_PATIENCE, reported).await.ok()?.ok()
    }

    /// Has the first shard ask the leaders of its groups' partitions.
    async fn standings(&self, reports: &Reports) -> Option<Vec<Standing>> {
        metrics::coordinator(reports)?;
        let reported = self.services.call_elsewhere(0, group_report::standings);
        tokio::time::timeout(GROUPS_PATIENCE, reported).await.ok()?.ok()
    }

    /// The metrics of partitions and groups.
    pub(super) async fn partitions_page(&self) -> Page {
        let reports = self.reports().await;
        let of_others = zip(self.led_lags(&reports), self.standings(&reports));
        let (groups, (lags, standings)) = zip(self.groups(&reports, Counted::ALL), of_others).await;
        let mut page = metrics::partitions_page(&reports, groups.as_ref());
        group_metrics::add_led_lags(&mut page, &lags.unwrap_or_default());
        group_metrics::add_standings(&mut page, &standings.unwrap_or_default());
        page
    }
}

fn ends(reports: &Reports) -> Ends {
    let partitions = metrics::partitions(reports);
    (partitions.map(|p| (p.key, p.log_start..p.status.high_watermark))).collect()
}
