//! Dead letters (KIP-1191). The shard that leads a consumed partition builds them, and the leader of
//! the receiving partition, on any node, appends them: `receiver.rs`. `source.rs` reads the records
//! that a group copies into its letters.
//!
//! Letters are written at least once. The broker writes them for no user: the right to the topics is
//! checked when a group's settings name one.

mod receiver;
mod source;

use std::{cell::OnceCell, rc::Rc, time::Duration};

use bytes::Bytes;
use millrace_cluster::{
    controller::topics::NewTopic,
    group::settings::DeadLetterSettings,
    metadata::record::decode,
    share::dead_letters::{self, ACCEPTS, Appended, DeadLetterError, Letters, Undelivered},
};
use millrace_engine::{LeaderEpoch, PartitionKey, sync::Budget};

pub use self::receiver::Validator;
use self::source::Source;
use super::store::{TopicCreator, retry};
use crate::{
    log_rate_limiter::LogRateLimiter,
    replication::{
        Replication,
        calls::{self, CallError, CallKind, PAYLOAD_MAX},
        services::{LinuxQuic, Platform},
    },
};

/// Time after which a topic that takes no records is given up on.
const PATIENCE: Duration = Duration::from_secs(30);
/// Bytes of the batches that a shard builds and sends at once.
const SENDING_BYTES: u64 = 8 << 20;

/// Dead letters on one shard.
pub struct DeadLetters<P: Platform = LinuxQuic> {
    replication: Rc<Replication<P>>,
    creator: Box<dyn TopicCreator>,
    validator: OnceCell<Box<dyn Validator>>,
    sending: Rc<Budget>,
    /// Held while records are read and decompressed, which bounds their memory.
    reading: Rc<Budget>,
    dropped: LogRateLimiter,
    without_copy: LogRateLimiter,
}

/// Where the letters of one share partition come from.
struct Sender<'a> {
    group: &'a str,
    key: PartitionKey,
    epoch: LeaderEpoch,
}

/// The letters that are still to be written: those of `runs`, from the offset `from` on.
#[derive(Clone, Copy)]
struct Due<'a> {
    runs: &'a [Undelivered],
    from: i64,
}

impl<'a> Due<'a> {
    fn first(&self) -> Option<(i64, &'a Undelivered)> {
        self.runs.first().map(|run| (self.from.max(run.first_offset), run))
    }

    fn advance(&mut self) {
        match self.first() {
            Some((offset, run)) if offset < run.last_offset => self.from = offset + 1,
            _ => *self = Self::all(&self.runs[1..]),
        }
    }

    fn all(runs: &'a [Undelivered]) -> Self {
        Self { runs, from: 0 }
    }
}

fn unavailable(reason: impl ToString) -> DeadLetterError {
    let reason = reason.to_string();
    DeadLetterError::Unavailable { reason }
}

fn refused(reason: impl ToString) -> DeadLetterError {
    let reason = reason.to_string();
    DeadLetterError::Refused { reason }
}

impl<P: Platform> DeadLetters<P> {
    /// Takes the letters for this shard's partitions from now on.
    #[must_use]
    pub fn new(replication: &Rc<Replication<P>>, creator: impl TopicCreator + 'static) -> Rc<Self> {
        let this = Rc::new(Self {
            replication: Rc::clone(replication),
            creator: Box::new(creator),
            validator: OnceCell::new(),
            sending: Budget::new(SENDING_BYTES),
            reading: Budget::new(1),
            dropped: LogRateLimiter::default(),
            without_copy: LogRateLimiter::default(),
        });
        let weak = Rc::downgrade(&this);
        (replication.calls).serve(CallKind::DeadLetters, move |key, call| {
            receiver::serve(weak.upgrade(), key, call)
        });
        this
    }

    /// Writes a letter for each offset of `runs` to the group's dead-letter topic, and waits until
    /// they are committed. This shard must lead `source`.
    ///
    /// # Errors
    /// [`DeadLetterError`], which is logged. Some letters may have been written.
    pub async fn send(&self, group: &str, source: PartitionKey, runs: &[Undelivered]) -> Result<(), DeadLetterError> {
        let view = self.replication.context.view();
        let partition = view.image.partition(&source.topic, source.partition);
        let sender = Sender {
            group,
            key: source,
            epoch: partition.ok_or(DeadLetterError::NotLeader)?.leader_epoch,
        };
        drop(view);
        let mut due = Due::all(runs);
        while let Some((first_offset, _)) = due.first() {
            let is_passing = |error: &_| matches!(error, DeadLetterError::Unavailable { .. });
            let sent = retry(&self.replication, PATIENCE, is_passing, async || {
                self.send_batch(&sender, due).await
            })
            .await;
            if self.replication.context.is_stopping() {
                // The attempts were cut short, so the letters are left to the next leader.
                return Err(DeadLetterError::NotLeader);
            }
            due = sent.inspect_err(|error| {
                if *error != DeadLetterError::NotLeader
                    && let Some(before) = self.dropped.note()
                {
                    let last_offset = runs.last().map(|run| run.last_offset);
                    tracing::error!(
                        group = ?group, partition = %source, first_offset, last_offset, before,
                        "records are archived without dead letters: {error}"
                    );
                }
            })?;
        }
        Ok(())
    }

    /// Makes one attempt with the first letters, and returns the rest. The settings may change between
    /// attempts, and no batch is kept meanwhile, so a stuck topic takes no memory from others.
    async fn send_batch<'a>(&self, sender: &Sender<'_>, due: Due<'a>) -> Result<Due<'a>, DeadLetterError> {
        let context = &self.replication.context;
        // A leader that is cut off must not take its own outage for one of the topic, and give up.
        let leads = (self.replication.slot(&sender.key)).is_some_and(|slot| {
            slot.check_leads(sender.epoch).is_ok() && slot.check_not_deposed(&self.replication).is_ok()
        });
        let source = (context.view().image.topic_by_id(&sender.key.topic)).map(|topic| topic.name.clone());
        let source = source.filter(|_| leads).ok_or(DeadLetterError::NotLeader)?;
        let settings = context.group_settings(sender.group);
        let settings = settings.share.dead_letters.as_ref().ok_or(DeadLetterError::NoTopic)?;
        dead_letters::check_name(&settings.topic, &settings.topic_prefix, &source)?;
        let (to, bytes_max) = self.destination(settings, sender.key.partition).await?;

        let mut memory = self.sending.acquire(PAYLOAD_MAX as u64).await;
        let letters = Letters::new(
            sender.group,
            (&source, sender.key.partition),
            context.wall_ms(),
            bytes_max,
        );
        let (batch, rest) = self.fill(letters, sender, due, settings.copy_record).await?;
        memory.resize(batch.len() as u64);
        let response = calls::call(&self.replication, CallKind::DeadLetters, to, batch).await;
        let response = response.map_err(|error| match error {
            CallError::TooLarge { .. } => refused(error),
            _ => unavailable(error),
        })?;
        decode::<Appended>(&response).map_err(unavailable)??;
        Ok(rest)
    }

    /// The partition that gets the letters of a partition with this index, and the largest batch for it.
    async fn destination(
        &self,
        settings: &DeadLetterSettings,
        index: u32,
    ) -> Result<(PartitionKey, usize), DeadLetterError> {
        let context = &self.replication.context;
        if settings.auto_create_topic && context.view().image.topic(&settings.topic).is_none() {
            let set = |name: &str, value: &str| (name.to_owned(), Some(value.to_owned()));
            let created = self.creator.create(NewTopic {
                name: settings.topic.clone(),
                partitions: -1,
                replication_factor: -1,
                assignments: Vec::new(),
                configs: vec![set(ACCEPTS, "true"), set("message.timestamp.type", "CreateTime")],
            });
            created
                .await
                .map_err(|error| unavailable(format_args!("cannot create {}: {error}", settings.topic)))?;
        }
        let view = context.view();
        let topic = view
            .image
            .topic(&settings.topic)
            .ok_or_else(|| DeadLetterError::Missing {
                topic: settings.topic.clone(),
            })?;
        let topic_settings = self.accepting(topic)?;
        let bytes_max = topic_settings.max_message_bytes.as_usize().min(PAYLOAD_MAX);
        Ok((topic.key(index % topic.partitions.len() as u32), bytes_max))
    }

    /// Builds a batch of the first letters, and returns it with the rest.
    async fn fill<'a>(
        &self,
        mut letters: Letters,
        sender: &Sender<'_>,
        mut due: Due<'a>,
        copies: bool,
    ) -> Result<(Bytes, Due<'a>), DeadLetterError> {
        let mut source = match copies {
            true => Some((
                self.reading.acquire(1).await,
                Source::new(&self.replication, sender.key, sender.epoch),
            )),
            false => None,
        };
        let mut unread = None;
        while let Some((offset, run)) = due.first() {
            let content = match &mut source {
                Some((_, source)) => source.content(offset).await?,
                None => Ok((None, None)),
            };
            let (key, value) = content.map_err(|reason| unread = Some(reason)).unwrap_or_default();
            if !letters.push(offset, run, (key.as_deref(), value.as_deref())) {
                break;
            }
            due.advance();
        }
        let too_large = || "it is above the max.message.bytes of the dead-letter topic, or 1 MiB".to_owned();
        if let Some(reason) = unread.or_else(|| (letters.without_copy() > 0).then(too_large))
            && let Some(before) = self.without_copy.note()
        {
            tracing::warn!(
                group = ?sender.group, partition = %sender.key, before,
                "a dead letter has no copy of its record: {reason}"
            );
        }
        Ok((letters.finish(), due))
    }
}
