//! Commits what a member has written to standard output.

use std::{
    thread,
    time::{Duration, Instant},
};

use millrace_cli_common::requests::cluster::PATIENCE;
use millrace_client::{
    Error,
    consumer::{ConsumeError, Event, Offsets, Position, TopicPartition},
    requests::{ClientError, tell},
};

use super::{COMMIT, LEAVING, OwnedEvent, Reading, TICK};
use crate::client_errors::explained;

/// Interval at which a pending commit is polled.
const COMMIT_TICK: Duration = Duration::from_millis(2);

impl Reading<'_> {
    /// Commits what was printed about once a second, without waiting for the coordinator.
    pub(super) fn commit_if_due(&mut self) -> Result<(), ClientError> {
        if self.plan.group.is_none() || self.committed_at.elapsed() < COMMIT {
            return Ok(());
        }
        self.committed_at = Instant::now();
        match self.advance_commit() {
            Err(error) if error.is_retriable() => {
                let since = self.uncommitted_since.get_or_insert_with(Instant::now);
                if since.elapsed() > PATIENCE {
                    *since = Instant::now();
                    let error = explained(error);
                    tell(format_args!(
                        "millrace: offsets cannot be committed, trying again: {error}"
                    ));
                }
                Ok(())
            }
            advanced => advanced.map_err(explained),
        }
    }

    /// Takes the result of the commit in progress, and starts the next if there is something to
    /// commit.
    fn advance_commit(&mut self) -> Result<(), Error> {
        if let Some((id, offsets)) = self.commit.take() {
            match self.consumer.commit_result(id) {
                None => {
                    self.commit = Some((id, offsets));
                    return Ok(());
                }
                Some(Ok(())) => {
                    self.committed
                        .extend(offsets.iter().map(|(key, position)| (key.clone(), position.offset)));
                    self.uncommitted_since = None;
                }
                Some(Err(error)) => self.note_refusal(error)?,
            }
        }
        let uncommitted = self.uncommitted().filter(|(key, _)| !self.unsettled.contains(key));
        let offsets: Offsets = uncommitted.map(|(key, printed)| (key.clone(), *printed)).collect();
        if self.is_assigned && !offsets.is_empty() {
            match self.consumer.start_commit(offsets.clone()) {
                Ok(id) => self.commit = Some((id, offsets)),
                Err(error) => self.note_refusal(error)?,
            }
        }
        Ok(())
    }

    /// Ignores commit failures that a later event will explain.
    fn note_refusal(&mut self, error: Error) -> Result<(), Error> {
        match error {
            Error::Consume(ConsumeError::MembershipLost { .. } | ConsumeError::NotAssigned { .. }) => {
                self.is_assigned = false
            }
            Error::Consume(ConsumeError::TopicDeleted { topic }) => {
                let gone = self.printed.iter().filter(|(key, _)| key.topic == topic);
                (self.committed).extend(gone.map(|(key, printed)| (key.clone(), printed.offset)));
            }
            error => return Err(error),
        }
        Ok(())
    }

    fn uncommitted(&self) -> impl Iterator<Item = (&TopicPartition, &Position)> {
        (self.printed.iter()).filter(|(key, printed)| self.committed.get(key) != Some(&printed.offset))
    }

    /// Commits what can be committed now, and waits for the coordinator until the deadline.
    pub(super) fn commit_until(&mut self, deadline: Instant) -> Result<(), ClientError> {
        loop {
            match self.advance_commit() {
                Ok(()) if self.commit.is_none() => return Ok(()),
                Err(error) if !error.is_retriable() => return Err(explained(error)),
                _ if Instant::now() >= deadline => return Ok(()),
                _ => thread::sleep(COMMIT_TICK),
            }
        }
    }

    /// Commits what was printed. If the group has rebalanced without this member, rejoins first.
    pub(super) fn commit_last(&mut self) -> Result<(), ClientError> {
        let Some(group) = self.plan.group.clone() else {
            return Ok(());
        };
        let deadline = Instant::now() + LEAVING;
        loop {
            self.commit_until(deadline)?;
            if self.uncommitted().next().is_none() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                break;
            }
            match self.consumer.poll(TICK) {
                Ok(Some(Event::Data(record))) => {
                    let partition = record.topic_partition().clone();
                    _ = self.consumer.pause(&partition);
                }
                Ok(Some(event)) => match OwnedEvent::of(event) {
                    // Nothing more is printed, so nothing more is to be committed.
                    OwnedEvent::Moved(partition, ..) if !self.printed.contains_key(&partition) => {}
                    change => self.note(change),
                },
                Err(error) if !error.is_retriable() && error.code().is_some() => return Err(explained(error)),
                Ok(None) | Err(_) => {}
            }
        }
        if self.commit.is_some() {
            return Err(ClientError::NoCoordinator(group));
        }
        Err(ClientError::Refused(format!(
            "group {group}: the last records that were printed are not committed, because the group went on without \
             this member: it will read them again"
        )))
    }
}
