//! Carries out the steps of the transaction coordinator, for requests and for deadlines.

use std::{cell::Cell, rc::Rc, time::Duration};

use bytes::Bytes;
use futures_lite::future;
use millrace_cluster::transaction::{
    Producer, TransactionError, TransactionRequest, TransactionState, TransactionStep, records,
};
use millrace_engine::{ProducerId, host::Host, kafka_batch::NewRecord, sync::concurrently};

use super::{Ids, Machine, Transactions, unclean};
use crate::replication::services::Platform;

/// Longest wait of a request for the previous transaction. It is below the timeout of a call, and
/// the client retries afterwards.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// Ids whose deadlines are handled together: their records share flushes.
const DUE_AT_ONCE: usize = 256;
/// Pause after the log has refused the records for a deadline.
const DUE_RETRY: Duration = Duration::from_millis(500);
/// Longest sleep of the clock, ms.
const SLEEP_MS_MAX: i64 = 60_000;

/// A record in flight. If it is not committed, dropping this tells the state, even if the request
/// itself was dropped.
pub(super) struct Writing<'a, P: Platform> {
    pub(super) ids: &'a Ids<P>,
    pub(super) id: &'a str,
    pub(super) is_written: Cell<bool>,
}

impl<P: Platform> Drop for Writing<'_, P> {
    fn drop(&mut self) {
        if !self.is_written.get() {
            (self.ids).with(|machine, _| machine.change(self.id, |state| state.not_written(self.id)));
        }
    }
}

impl<P: Platform> Transactions<P> {
    pub(super) async fn carry_out(
        self: &Rc<Self>,
        id: &str,
        request: &TransactionRequest,
    ) -> Result<Producer, TransactionError> {
        let context = &self.replication.context;
        let until = context.host.uptime() + WAIT_MAX;
        let noted = unclean::with_elections(request, &context.view().image);
        let request = noted.as_ref().unwrap_or(request);
        let mut unused_id = None;
        loop {
            // Each step needs a leadership that still lasts.
            let ids = self.find(id).await?;
            let given = unused_id.take();
            let abort = ids.look(|machine| {
                machine
                    .state
                    .get(id)
                    .map_or(Ok(None), |current| unclean::abort(current, request, context))
            })?;
            let first = abort.as_ref().map_or(request, |abort| &abort.request);
            let step = ids.with(|machine, now| machine.state.handle(id, first, given, now));
            if let (Err(TransactionError::NoRoom), TransactionRequest::Init { user, .. }) = (&step, request) {
                self.make_room(id, user, until).await?;
                unused_id = given;
                continue;
            }
            match step? {
                TransactionStep::Respond(producer) => return Ok(producer),
                TransactionStep::NeedsProducerId => unused_id = Some(self.unused_producer_id().await?),
                TransactionStep::Wait => self.wait_idle(&ids, id, until).await?,
                TransactionStep::Write { value, then } => {
                    self.write(&ids, id, value).await?;
                    if let Some(abort) = abort {
                        abort.log(id);
                    } else if let Some(producer) = then {
                        return Ok(producer);
                    }
                }
            }
        }
    }

    async fn unused_producer_id(&self) -> Result<ProducerId, TransactionError> {
        let id = self.first_shard().unused_producer_id().await;
        id.ok_or(TransactionError::Loading)
    }

    /// Waits until nothing is in flight for an id, at most until the uptime `until`.
    async fn wait_idle(&self, ids: &Ids<P>, id: &str, until: Duration) -> Result<(), TransactionError> {
        let context = &self.replication.context;
        let patience = (until.checked_sub(context.host.uptime())).ok_or(TransactionError::Concurrent)?;
        let changed = ids.with(|machine, _| machine.next_change(id));
        let idle = changed.wait(|| ids.look(|machine| machine.state.is_idle(id)).then_some(Ok(())));
        let late = async {
            context.sleep(patience).await;
            Err(TransactionError::Concurrent)
        };
        let waited = future::or(idle, late).await;
        drop(changed);
        ids.with(|machine, _| machine.stop_waiting(id));
        waited
    }

    /// Commits the record of a [`TransactionStep::Write`], and starts the markers that follow from it.
    async fn write(self: &Rc<Self>, ids: &Ids<P>, id: &str, value: Option<Bytes>) -> Result<(), TransactionError> {
        let is_written = Cell::new(false);
        let writing = Writing { ids, id, is_written };
        let record = NewRecord {
            key: Some(records::key(id)),
            value,
            timestamp: self.replication.context.wall_ms(),
        };
        let apply = |machine: &mut Machine, _| {
            writing.is_written.set(true);
            machine.change(id, |state| state.written(id));
            self.start_markers(ids, id, machine, false);
        };
        ids.commit(&[record], |_, _| Ok(()), apply).await
    }

    /// Resumes where the previous coordinator has stopped: writes the markers of decided
    /// transactions, and starts the clock.
    pub(super) fn resume(self: &Rc<Self>, ids: &Ids<P>, machine: &Machine) {
        for (id, transaction) in machine.state.starting_at("") {
            if let TransactionState::Prepare(_) = transaction.state {
                self.start_markers(ids, id, machine, true);
            }
        }
        let (this, ids) = (Rc::clone(self), Rc::clone(ids));
        (self.replication.context.host).spawn(async move { this.run_clock(&ids).await });
    }

    async fn run_clock(self: &Rc<Self>, ids: &Ids<P>) {
        let context = &self.replication.context;
        let changed = ids.look(|machine| Rc::clone(&machine.changed));
        let next_deadline = || ids.look(|machine| machine.state.next_deadline()).unwrap_or(i64::MAX);
        while !ids.is_over() {
            let (now, deadline) = (context.monotonic_ms(), next_deadline());
            if deadline > now {
                let wait_ms = deadline.saturating_sub(now).min(SLEEP_MS_MAX);
                let earlier = changed.wait(|| (next_deadline() < now + wait_ms || ids.is_over()).then_some(()));
                future::or(earlier, context.sleep(Duration::from_millis(wait_ms.unsigned_abs()))).await;
                continue;
            }
            let due: Vec<String> = ids.look(|m| m.state.due(now).take(DUE_AT_ONCE).map(str::to_owned).collect());
            let done = concurrently(due.len(), due.iter().map(|id| self.carry_out_due(ids, id))).await;
            if done.iter().any(Result::is_err) {
                context.sleep(DUE_RETRY).await;
            }
        }
    }

    async fn carry_out_due(self: &Rc<Self>, ids: &Ids<P>, id: &str) -> Result<(), TransactionError> {
        let mut unused_id = None;
        loop {
            ids.check_active()?;
            let is_open = |m: &Machine| m.state.get(id).is_some_and(|t| t.state == TransactionState::Ongoing);
            let times_out = ids.look(is_open);
            match ids.with(|machine, now| machine.state.handle_due(id, unused_id.take(), now)) {
                Some(TransactionStep::NeedsProducerId) => unused_id = Some(self.unused_producer_id().await?),
                Some(TransactionStep::Write { value, .. }) => {
                    self.write(ids, id, value).await?;
                    if times_out {
                        tracing::info!(transactional_id = ?id, "aborted a transaction after its timeout");
                    }
                    return Ok(());
                }
                Some(TransactionStep::Respond(_) | TransactionStep::Wait) | None => return Ok(()),
            }
        }
    }
}
