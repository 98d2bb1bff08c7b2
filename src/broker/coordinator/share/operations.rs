//! Carries out operations. The records of calls that arrive together go into one append, and no
//! append waits for the commit of the one before it.

use std::{rc::Rc, time::Duration};

use futures_lite::future;
use millrace_cluster::share::state::{
    OperationStep, ShareKey, StateError,
    calls::{Operation, Response},
    records::{self, StateChange},
};
use millrace_engine::{host::Host, kafka_batch::NewRecord, sync::Permit};

use super::{
    ShareCoordinator, States,
    machine::{Decided, Gathered, Machine},
};
use crate::{coordinator::runtime::Unavailable, replication::services::Platform};

/// Bytes of records at which an append stops waiting for more calls.
const GATHERED_BYTES: usize = 256 << 10;
/// Longest wait for other exclusive operations. It is below the timeout of a call, so that a reset
/// does not begin after its caller has given up.
const EXCLUSIVE_PATIENCE: Duration = Duration::from_secs(3);

impl<P: Platform> ShareCoordinator<P> {
    /// Returns once all records are committed. The caller must not drop the future.
    pub(super) async fn carry_out(&self, states: &States<P>, operations: Vec<(ShareKey, Operation)>) -> Response {
        let _exclusive = match operations.iter().any(|(_, operation)| operation.is_exclusive()) {
            true => Some(self.exclude_others(states).await?),
            false => None,
        };
        if operations
            .iter()
            .any(|(_, operation)| *operation != Operation::Summarize)
        {
            // After a failed commit the log may have a record that the state lacks.
            states.check_takes_records().await?;
        }
        states.check_active()?;
        let context = &self.replication.context;
        let log = context
            .engine
            .partition(&states.key())
            .ok_or(Unavailable::NotCoordinator)?;
        let (log_end, now_ms) = (log.status().log_end, context.wall_ms());
        let (mut answers, mut decided) = (Vec::with_capacity(operations.len()), Vec::new());
        for (key, operation) in operations {
            answers.push(
                match states.look(|machine| machine.state.decide(&key, &operation, log_end, now_ms)) {
                    Ok(OperationStep::Respond(answer)) => Some(Ok(answer)),
                    Ok(OperationStep::Write(mut change)) => {
                        if let (Operation::Reset { .. }, StateChange::Snapshot { fields, .. }) =
                            (&operation, &mut change)
                        {
                            fields.leader_epoch = fields.leader_epoch.max(self.leader_epoch_of(&key));
                        }
                        decided.push((key, operation, change));
                        None
                    }
                    Err(error) => Some(Err(error)),
                },
            );
        }
        let mut written = match decided.is_empty() {
            true => Vec::new().into_iter(),
            false => self.write(states, decided, now_ms).await?.into_iter(),
        };
        let answer = |known: Option<_>| known.or_else(|| written.next()).expect("each record has an answer");
        Ok(answers.into_iter().map(answer).collect())
    }

    /// The current leader epoch of a consumed partition, or -1. A reset stores it, because the new
    /// start offset may be among its records, and a leader moves back a state that is beyond its
    /// epoch's end.
    fn leader_epoch_of(&self, key: &ShareKey) -> i32 {
        let view = self.replication.context.view();
        let partition = view.image.partition(&key.partition.topic, key.partition.partition);
        partition.map_or(-1, |partition| partition.leader_epoch.0)
    }

    async fn exclude_others(&self, states: &States<P>) -> Result<Permit, Unavailable> {
        let exclusive = states.look(|machine| Rc::clone(&machine.exclusive));
        let late = async {
            self.replication.context.sleep(EXCLUSIVE_PATIENCE).await;
            Err(Unavailable::Loading)
        };
        future::or(async { Ok(exclusive.acquire(1).await) }, late).await
    }

    async fn write(&self, states: &States<P>, decided: Vec<Decided>, timestamp: i64) -> Response {
        let (respond, response) = flume::bounded(1);
        let (is_first, is_full) = states.with(|machine, _| {
            machine.latest_ms = timestamp;
            let gathered = &mut machine.gathered;
            for (key, _, change) in &decided {
                let (key, value) = records::encode(key, change);
                gathered.bytes += key.len() + value.as_ref().map_or(0, |value| value.len());
                let key = Some(key);
                gathered.records.push(NewRecord { key, value, timestamp });
            }
            gathered.calls.push((decided, respond));
            (gathered.calls.len() == 1, gathered.bytes >= GATHERED_BYTES)
        });
        if is_first && !is_full {
            self.replication.context.host.yield_now().await;
        }
        if is_first || is_full {
            commit(states, states.with(|machine, _| std::mem::take(&mut machine.gathered))).await;
        }
        // No response comes if the leadership has ended before the records were applied.
        let response = response.into_recv_async().await;
        response.unwrap_or_else(|_| Err(Unavailable::NotCoordinator.into()))
    }
}

async fn commit<P: Platform>(states: &States<P>, Gathered { records, mut calls, .. }: Gathered) {
    if records.is_empty() {
        return;
    }
    let apply = |machine: &mut Machine, _| {
        for (decided, respond) in calls.drain(..) {
            let answers = decided.into_iter().map(|(key, operation, change)| {
                machine.state.apply(&key, change);
                machine.state.answer(&key, &operation)
            });
            // The call's task may have ended with the shard.
            _ = respond.send(Ok(answers.collect()));
        }
    };
    let committed: Result<(), StateError> = states.commit(&records, |_, _| Ok(()), apply).await;
    if let Err(error) = committed {
        calls
            .iter()
            .for_each(|(_, respond)| _ = respond.send(Err(error.clone())));
    }
}
