//! Dead letters (KIP-1191). The shard that leads a consumed partition builds them, and the leader of
//! the receiving partition, on any node, appends them: `receiver.rs`. `source.rs` reads the records
//! that a group copies into its letters.
//!
//! Letters are written in order and at least once, and none is left out. The broker writes them for no user: the right
//! to the topics is checked when a group's settings name one.

mod progress;
mod receiver;
mod source;

use std::{cell::OnceCell, rc::Rc, time::Duration};

use millrace_cluster::{
    access::acl,
    controller::topics::NewTopic,
    metadata::{SAFE_DEFAULTS_LEVEL, record::decode},
    share::dead_letters::{self, ACCEPTS, Appended, DeadLetterError, Letters, Undelivered},
};
use millrace_engine::{LeaderEpoch, PartitionKey, sync::Budget};

pub use self::receiver::Validator;
use self::{
    progress::{Progress, Taken},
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
    shard::topics::new_letters_topic,
};

/// Time after which a topic that accepts no records is reported as an obstacle. A failover takes less.
const PATIENCE: Duration = Duration::from_secs(5);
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
    /// Whether letters have the content of their records.
    copies: bool,
}

/// The outcome of sending the dead letters of some records.
#[derive(Clone, Debug)]
pub struct Sent {
    /// The number of letters, from the first on, that are committed.
    pub written: usize,
    /// Why the others are still due.
    pub obstacle: Option<DeadLetterError>,
}

fn unavailable(reason: impl ToString) -> DeadLetterError {
    let reason = reason.to_string();
    DeadLetterError::Unavailable { reason }
}

fn refused(reason: impl ToString) -> DeadLetterError {
    let reason = reason.to_string();
    DeadLetterError::Refused { reason }
}

/// The request that creates a topic that a group names.
fn named_topic(name: &str) -> NewTopic {
    let configs = [
        (ACCEPTS, "true"),
        ("message.timestamp.type", "CreateTime"),
        ("retention.ms", "-1"),
    ];
    NewTopic {
        name: name.into(),
        partitions: -1,
        replication_factor: -1,
        assignments: Vec::new(),
        configs: configs.map(|(name, value)| (name.into(), Some(value.into()))).into(),
    }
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
            without_copy: LogRateLimiter::default(),
        });
        let weak = Rc::downgrade(&this);
        (replication.calls).serve(Channel::DeadLetters, move |key, call| {
            receiver::serve(weak.upgrade(), key, call)
        });
        this
    }

    /// Writes a letter for each offset of `runs` to the group's dead-letter topic, and waits until they are committed
    /// or meet an obstacle. This shard must lead `source`.
    pub async fn send(&self, group: &str, source: PartitionKey, runs: &[Undelivered]) -> Sent {
        let mut progress = Progress::new(runs);
        let obstacle = self.send_all(group, source, &mut progress).await.err();
        Sent {
            written: progress.written,
            obstacle,
        }
    }

    async fn send_all(&self, group: &str, source: PartitionKey, progress: &mut Progress<'_>) -> Appended {
        let context = &self.replication.context;
        let view = context.view();
        let partition = view.image.partition(&source.topic, source.partition);
        let sender = Sender {
            group,
            key: source,
            epoch: partition.ok_or(DeadLetterError::NotLeader)?.leader_epoch,
            read_failed_at: OnceCell::new(),
        };
        drop(view);
        while progress.due.first().is_some() {
            let is_passing = |error: &_| matches!(error, DeadLetterError::Unavailable { .. });
            let attempt = async || self.send_batch(&sender, &*progress).await;
            match retry(&self.replication, PATIENCE, is_passing, attempt).await {
                Ok((taken, None)) if taken.count > 0 => progress.accepted(&taken),
                _ if context.is_stopping() => return Err(DeadLetterError::NotLeader),
                // The wait is here, so that the letters before the record are not written again.
                Ok((_, None)) => context.sleep(SOURCE_PAUSE).await,
                Ok((taken, Some(_))) if taken.count > 1 => progress.letters_max = taken.count / 2,
                Ok((_, Some(obstacle))) | Err(obstacle) => return Err(obstacle),
            }
        }
        Ok(())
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
        // A leader that is cut off must not report its own outage as one of the topic.
        let leads = (self.replication.slot(&sender.key)).is_some_and(|slot| {
            slot.check_leads(sender.epoch).is_ok() && slot.check_not_deposed(&self.replication).is_ok()
        });
        let source = (context.view().image.topic_by_id(&sender.key.topic)).map(|topic| topic.name.clone());
        let source = source.filter(|_| leads).ok_or(DeadLetterError::NotLeader)?;
        let to = self.destination(sender, &source).await?;

        let mut memory = self.sending.acquire(PAYLOAD_MAX as u64).await;
        let origin = (&*source, sender.key.partition);
        let mut letters = Letters::new(sender.group, origin, context.wall_ms(), to.bytes_max);
        let taken = self.fill(&mut letters, sender, progress, &to).await?;
        if taken.count == 0 {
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

    /// Finds or creates the topic for the letters of the topic `source`.
    async fn destination(&self, sender: &Sender<'_>, source: &str) -> Result<Destination, DeadLetterError> {
        let context = &self.replication.context;
        let settings = context.group_settings(sender.group);
        // A letter in its own source would be delivered to the group, and could cause another.
        let named = (settings.share.dead_letters.as_ref()).filter(|named| named.topic != source);
        let (wanted, may_create, copies) = match named {
            Some(named) => {
                dead_letters::check_name(&named.topic, &named.topic_prefix, source)?;
                (named_topic(&named.topic), named.auto_create_topic, named.copy_record)
            }
            None => {
                let name = dead_letters::own_topic(source, sender.key.topic);
                // Below that level some nodes may not know who may read the copies, or when they are deleted.
                let copies = context.view().image.feature_level >= SAFE_DEFAULTS_LEVEL
                    && acl::read_as(&name) == acl::read_as(source);
                (new_letters_topic(&name, &context.settings()), true, copies)
            }
        };
        let name = wanted.name.clone();
        if may_create && context.view().image.topic(&name).is_none() {
            let created = self.creator.create(wanted).await;
            created.map_err(|error| unavailable(format_args!("cannot create {name}: {error}")))?;
        }
        let view = context.view();
        if view.image.topic_by_id(&sender.key.topic).is_none() {
            // The topic that was just created may serve the next source of this name.
            return Err(DeadLetterError::NotLeader);
        }
        let Some(topic) = view.image.topic(&name) else {
            return Err(if may_create {
                unavailable(format_args!("{name} is being created"))
            } else {
                DeadLetterError::Missing { topic: name }
            });
        };
        let topic_settings = self.accepting(topic)?;
        Ok(Destination {
            key: topic.key(sender.key.partition % topic.partitions.len() as u32),
            bytes_max: topic_settings.max_message_bytes.as_usize().min(PAYLOAD_MAX),
            needs_keys: topic_settings.cleanup_policy.contains(&CleanupPolicy::Compact),
            copies,
        })
    }

    /// Adds the first letters to a batch, up to a record that cannot be read yet.
    async fn fill<'a>(
        &self,
        letters: &mut Letters,
        sender: &Sender<'_>,
        progress: &Progress<'a>,
        to: &Destination,
    ) -> Result<Taken<'a>, DeadLetterError> {
        let mut source = match to.copies {
            true => Some((
                self.reading.acquire(1).await,
                Source::new(&self.replication, sender.key, sender.epoch, &sender.read_failed_at),
            )),
            false => None,
        };
        let mut unread = None;
        let mut taken = Taken {
            count: 0,
            rest: progress.due,
        };
        while let Some((offset, run)) = taken.rest.first()
            && taken.count < progress.letters_max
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
            let lacks_key = to.needs_keys && (copied.key.is_none() || !letters.copies(offset, run, content));
            if lacks_key && taken.count == 0 {
                return Err(refused("a compacted topic takes no records without a key"));
            }
            if lacks_key || !letters.push(offset, run, content) {
                break;
            }
            taken.count += 1;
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
