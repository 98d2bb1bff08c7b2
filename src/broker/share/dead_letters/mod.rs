//! Dead letters (KIP-1191). The shard that leads a consumed partition builds them, and the leader of
//! the receiving partition, on any node, appends them: `receiver.rs`. `source.rs` reads the records
//! that a group copies into its letters.
//!
//! Letters are written at least once. The broker writes them for no user: the right to the topics is
//! checked when a group's settings name one.

mod progress;
mod receiver;
mod source;

use std::{cell::OnceCell, rc::Rc, time::Duration};

use millrace_cluster::{
    controller::topics::NewTopic,
    group::settings::DeadLetterSettings,
    metadata::record::decode,
    share::dead_letters::{self, ACCEPTS, Appended, DeadLetterError, Letters, Undelivered},
};
use millrace_engine::{LeaderEpoch, PartitionKey, host::Host, sync::Budget};

pub use self::receiver::Validator;
use self::{
    progress::{Offsets, Progress, Taken},
    source::{Outage, Source},
};
use super::store::{TopicCreator, retry};
use crate::{
    config::CleanupPolicy,
    log_rate_limiter::LogRateLimiter,
    replication::{
        Replication,
        calls::{self, CallError, Channel, PAYLOAD_MAX},
        services::{LinuxQuic, Platform},
    },
};

/// Time after which a topic that accepts no records, or a source record that cannot be read, is
/// given up on.
const PATIENCE: Duration = Duration::from_secs(30);
/// Pause before a record that could not be read is tried again.
const SOURCE_PAUSE: Duration = Duration::from_millis(100);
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
    /// Uptime at the first storage error of a read.
    read_failed_at: OnceCell<Duration>,
}

/// Where letters go.
struct Destination {
    key: PartitionKey,
    /// Most bytes of a batch.
    bytes_max: usize,
    needs_keys: bool,
}

/// The outcome of sending the dead letters of some records.
#[derive(Clone, Copy, Debug)]
pub struct Sent {
    /// Letters that are committed.
    pub written: u64,
    /// Letters that were given up on. The cause is logged.
    pub dropped: u64,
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
        (replication.calls).serve(Channel::DeadLetters, move |key, call| {
            receiver::serve(weak.upgrade(), key, call)
        });
        this
    }

    /// Writes a letter for each offset of `runs` to the group's dead-letter topic, and waits until
    /// they are committed. This shard must lead `source`.
    ///
    /// # Errors
    /// Only [`DeadLetterError::NotLeader`]. Some letters may have been written.
    pub async fn send(&self, group: &str, source: PartitionKey, runs: &[Undelivered]) -> Result<Sent, DeadLetterError> {
        let view = self.replication.context.view();
        let partition = view.image.partition(&source.topic, source.partition);
        let sender = Sender {
            group,
            key: source,
            epoch: partition.ok_or(DeadLetterError::NotLeader)?.leader_epoch,
            read_failed_at: OnceCell::new(),
        };
        drop(view);
        let (context, mut progress) = (&self.replication.context, Progress::new(runs));
        while progress.due.first().is_some() {
            let is_passing = |error: &_| matches!(error, DeadLetterError::Unavailable { .. });
            let sent = retry(&self.replication, PATIENCE, is_passing, async || {
                self.send_batch(&sender, &progress).await
            })
            .await;
            if context.is_stopping() || !context.has_lease() && sent.as_ref().is_err_and(is_passing) {
                // The attempts were cut short, or no quorum could elect the topic's leader. The letters stay due.
                return Err(DeadLetterError::NotLeader);
            }
            match sent {
                // The wait is here, so that the letters before the record are not written again.
                Ok((taken, None)) if taken.is_empty() => context.sleep(SOURCE_PAUSE).await,
                Ok((taken, None)) => progress.accepted(&taken),
                Ok((taken, Some(refusal))) => progress.refused(&taken, refusal, context.host.uptime()),
                Err(DeadLetterError::NotLeader) => return Err(DeadLetterError::NotLeader),
                Err(error) => progress.give_up(error),
            }
        }
        let (written, dropped) = (progress.written, progress.dropped);
        if let Some(error) = progress.cause
            && let Some(before) = self.dropped.note()
        {
            tracing::error!(
                group = ?group, partition = %source, records = dropped.count, first_offset = dropped.first,
                last_offset = dropped.last, before, "records are archived without dead letters: {error}"
            );
        }
        Ok(Sent {
            written,
            dropped: dropped.count,
        })
    }

    /// Makes one attempt with the first letters, and returns them with the topic's refusal, if any. The
    /// settings may change between attempts, and no batch is kept meanwhile, so a stuck topic takes no
    /// memory from others.
    async fn send_batch<'a>(
        &self,
        sender: &Sender<'_>,
        progress: &Progress<'a>,
    ) -> Result<(Taken<'a>, Option<DeadLetterError>), DeadLetterError> {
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
        let to = self.destination(settings, sender.key.partition).await?;

        let mut memory = self.sending.acquire(PAYLOAD_MAX as u64).await;
        let origin = (&*source, sender.key.partition);
        let mut letters = Letters::new(sender.group, origin, context.wall_ms(), to.bytes_max);
        let taken = (self.fill(&mut letters, sender, progress, settings.copy_record, to.needs_keys)).await?;
        if taken.letters.count == 0 {
            return Ok((taken, None));
        }
        let batch = letters.finish();
        memory.resize(batch.len() as u64);
        let appended = match calls::call(&self.replication, Channel::DeadLetters, to.key, batch).await {
            Ok(response) => decode::<Appended>(&response).map_err(unavailable)?,
            Err(error @ CallError::TooLarge { .. }) => Err(refused(error)),
            Err(error) => Err(unavailable(error)),
        };
        match appended {
            Err(refusal @ DeadLetterError::Refused { .. }) => Ok((taken, Some(refusal))),
            other => other.map(|()| (taken, None)),
        }
    }

    /// Where the letters of a partition with this index go.
    async fn destination(&self, settings: &DeadLetterSettings, index: u32) -> Result<Destination, DeadLetterError> {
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
        Ok(Destination {
            key: topic.key(index % topic.partitions.len() as u32),
            bytes_max: topic_settings.max_message_bytes.as_usize().min(PAYLOAD_MAX),
            needs_keys: topic_settings.cleanup_policy.contains(&CleanupPolicy::Compact),
        })
    }

    /// Adds the first letters to a batch, up to a record that cannot be read yet.
    async fn fill<'a>(
        &self,
        letters: &mut Letters,
        sender: &Sender<'_>,
        progress: &Progress<'a>,
        copies: bool,
        needs_keys: bool,
    ) -> Result<Taken<'a>, DeadLetterError> {
        let mut source = match copies {
            true => Some((
                self.reading.acquire(1).await,
                Source::new(&self.replication, sender.key, sender.epoch, &sender.read_failed_at),
            )),
            false => None,
        };
        let mut unread = None;
        let mut taken = Taken {
            letters: Offsets::default(),
            keyless: Offsets::default(),
            rest: progress.due,
        };
        while let Some((offset, run)) = taken.rest.first()
            && taken.letters.count < progress.letters_max
        {
            let content = match &mut source {
                Some((_, source)) => match source.content(offset).await {
                    Ok(content) => content,
                    Err(Outage::Passing) => break,
                    Err(Outage::NotLeader) => return Err(DeadLetterError::NotLeader),
                },
                None => Ok(source::Copied::default()),
            };
            let copied = content.map_err(|reason| unread = Some(reason)).unwrap_or_default();
            let content = (copied.key.as_deref(), copied.value.as_deref());
            letters.set_copied_headers(copied.headers);
            if needs_keys && (copied.key.is_none() || !letters.copies(offset, run, content)) {
                // There may be thousands, and finding each by a refusal would take too long.
                taken.keyless.add(offset);
            } else if letters.push(offset, run, content) {
                taken.letters.add(offset);
            } else {
                break;
            }
            taken.rest.advance();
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
        Ok(taken)
    }
}
