//! Dead letters (KIP-1191). The shard that leads a consumed partition builds them, and the leader of
//! the receiving partition, on any node, appends them: `receiver.rs`. `source.rs` reads their jobs, and
//! `keeping.rs` stores those of which a letter has no copy.
//!
//! Letters are written in order and at least once, and none is left out. The broker writes them for no user: the right
//! to the topics is checked when a group's settings name one.

mod draft;
mod keeping;
mod progress;
mod receiver;
mod source;

use std::{cell::OnceCell, rc::Rc, time::Duration};

use bytes::Bytes;
use millrace_cluster::{
    access::letter_topics::{self, CopiedTopics},
    controller::topics::NewTopic,
    metadata::{SAFE_DEFAULTS_LEVEL, mirror::WriteGuard, record::decode},
    share::dead_letters::{self, ACCEPTS, Appended, DeadLetterError, Letters, Undelivered},
};
use millrace_engine::{LeaderEpoch, PartitionKey, sync::Budget};
use millrace_settings::{CleanupPolicy, DEAD_LETTER_SOURCES};

use self::{
    draft::{Draft, Pushed},
    keeping::Keeping,
    progress::{LetterProgress, Taken},
    source::{JobReader, Outage},
};
pub use self::{keeping::AlreadyKept, receiver::Validator};
use super::store::{TopicCreator, retry};
use crate::{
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
    /// Name of the topic.
    source: String,
    kept: &'a AlreadyKept,
}

/// Where letters go.
struct Destination {
    key: PartitionKey,
    /// Most bytes of a batch.
    bytes_max: usize,
    needs_keys: bool,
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
    /// or meet an obstacle. This shard must lead `source`, and pass the same `kept` each time.
    pub async fn send(&self, group: &str, source: PartitionKey, runs: &[Undelivered], kept: &AlreadyKept) -> Sent {
        let mut progress = LetterProgress::new(runs);
        let obstacle = self.send_all(group, source, &mut progress, kept).await.err();
        kept.forget_below(progress.due.first().map_or(i64::MAX, |(offset, _)| offset));
        Sent {
            written: progress.written,
            obstacle,
        }
    }

    async fn send_all(
        &self,
        group: &str,
        source: PartitionKey,
        progress: &mut LetterProgress<'_>,
        kept: &AlreadyKept,
    ) -> Appended {
        let context = &self.replication.context;
        let view = context.view();
        let found = view.image.find(&source.topic, source.partition);
        let (topic, partition) = found.ok_or(DeadLetterError::NotLeader)?;
        let sender = Sender {
            group,
            key: source,
            epoch: partition.leader_epoch,
            source: topic.name.clone(),
            kept,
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
        progress: &LetterProgress<'a>,
    ) -> Result<(Taken<'a>, Option<DeadLetterError>), DeadLetterError> {
        let context = &self.replication.context;
        // A leader that is cut off must not report its own outage as one of the topic.
        let leads = (self.replication.slot(&sender.key)).is_some_and(|slot| {
            slot.check_leads(sender.epoch).is_ok() && slot.check_not_deposed(&self.replication).is_ok()
        });
        if !leads {
            return Err(DeadLetterError::NotLeader);
        }
        // Below that level some nodes may not know who may read the jobs in an own topic, or when they are deleted.
        let keeps = context.view().image.feature_level >= SAFE_DEFAULTS_LEVEL;
        let settings = context.group_settings(sender.group);
        // A letter in its own source would be delivered to the group, and could cause another.
        let named = (settings.share.dead_letters.as_ref()).filter(|named| named.topic != sender.source);
        // Before any wait: the list was authorized together with this destination.
        let copies = named.map_or(keeps, |named| named.copy_record || self.lists_source(sender));
        let to = match named {
            Some(named) => {
                dead_letters::check_name(&named.topic, &named.topic_prefix, &sender.source)?;
                self.destination(sender, named_topic(&named.topic), named.auto_create_topic)
                    .await?
            }
            None => self.own_destination(sender).await?,
        };

        // Room for a batch of letters, and one of pieces.
        let mut memory = self.sending.acquire(2 * PAYLOAD_MAX as u64).await;
        let now_ms = context.wall_ms();
        let origin = (&*sender.source, sender.key.partition);
        let mut draft = Draft {
            letters: Letters::new(sender.group, origin, now_ms, to.bytes_max),
            needs_keys: to.needs_keys,
            copies,
            keeping: keeps.then(|| Keeping::new(self, sender, now_ms)),
        };
        let taken = self.fill(&mut draft, sender, progress).await?;
        if taken.count == 0 {
            return Ok((taken, None));
        }
        if let Some(keeping) = &mut draft.keeping {
            keeping.flush().await?;
        }
        let batch = draft.letters.finish();
        memory.resize(batch.len() as u64);
        match self.deliver(to.key, batch).await {
            Err(refusal @ DeadLetterError::Refused { .. }) => Ok((taken, Some(refusal))),
            other => other.map(|()| (taken, None)),
        }
    }

    /// Whether the group lists the source among the topics whose records are copied.
    fn lists_source(&self, sender: &Sender<'_>) -> bool {
        let view = self.replication.context.view();
        let list = (view.image.group_configs(sender.group)).and_then(|own| own.get(DEAD_LETTER_SOURCES));
        list.is_some_and(|list| CopiedTopics::all_in(list).any(|topics| topics.include(&sender.source)))
    }

    /// Has a partition's leader commit a batch.
    async fn deliver(&self, to: PartitionKey, batch: Bytes) -> Appended {
        match calls::call(&self.replication, Channel::DeadLetters, to, batch).await {
            Ok(response) => decode::<Appended>(&response).map_err(unavailable)?,
            Err(error @ CallError::TooLarge { .. }) => Err(refused(error)),
            Err(error) => Err(unavailable(error)),
        }
    }

    /// Finds or creates the source's own dead-letter topic.
    async fn own_destination(&self, sender: &Sender<'_>) -> Result<Destination, DeadLetterError> {
        let context = &self.replication.context;
        // A mirror's promotion, or the restore point of a deletion, takes only the letters that exist when it begins.
        let check_is_open = || match context.view().image.mirrored().guard_of(&sender.key.topic) {
            Some(WriteGuard::Frozen) => Err(unavailable(format_args!("a mirror has frozen {}", sender.source))),
            _ if context.is_closed(&sender.key.topic) => {
                Err(unavailable(format_args!("{} is being deleted", sender.source)))
            }
            _ => Ok(()),
        };
        check_is_open()?;
        let wanted = new_letters_topic(&letter_topics::own_topic(&sender.source), &context.settings());
        let to = self.destination(sender, wanted, true).await?;
        check_is_open().map(|()| to)
    }

    async fn destination(
        &self,
        sender: &Sender<'_>,
        wanted: NewTopic,
        may_create: bool,
    ) -> Result<Destination, DeadLetterError> {
        let context = &self.replication.context;
        let check_source_exists = || match context.view().image.topic_by_id(&sender.key.topic) {
            Some(_) => Ok(()),
            None => Err(DeadLetterError::NotLeader),
        };
        let name = wanted.name.clone();
        if may_create && context.view().image.topic(&name).is_none() {
            check_source_exists()?;
            let created = self.creator.create(wanted).await;
            created.map_err(|error| unavailable(format_args!("cannot create {name}: {error}")))?;
        }
        // The topic that was just created may serve the next source of this name.
        check_source_exists()?;
        let view = context.view();
        let Some(topic) = view.image.topic(&name) else {
            return Err(if may_create {
                unavailable(format_args!("{name} is being created"))
            } else {
                DeadLetterError::Missing { topic: name }
            });
        };
        let topic_settings = self.accepting(topic)?;
        Ok(Destination {
            key: topic.key(sender.key.partition % topic.partition_count()),
            bytes_max: topic_settings.max_message_bytes.as_usize().min(PAYLOAD_MAX),
            needs_keys: topic_settings.cleanup_policy.contains(&CleanupPolicy::Compact),
        })
    }

    /// Adds the first letters to a batch, up to a record that cannot be read yet.
    async fn fill<'a>(
        &self,
        draft: &mut Draft<'_, P>,
        sender: &Sender<'_>,
        progress: &LetterProgress<'a>,
    ) -> Result<Taken<'a>, DeadLetterError> {
        let needs_jobs = draft.copies || draft.keeping.is_some();
        let _reading = self.reading.acquire(needs_jobs.into()).await;
        let mut source = JobReader::new(&self.replication, sender.key, sender.epoch);
        let mut taken = Taken {
            count: 0,
            rest: progress.due,
        };
        while let Some((offset, run)) = taken.rest.first()
            && taken.count < progress.letters_max
        {
            let job = if needs_jobs {
                match source.content(offset).await {
                    Ok(content) => content
                        .inspect_err(|reason| self.report_without_copy(sender, reason))
                        .ok(),
                    Err(Outage::Unreadable(error)) if taken.count == 0 => {
                        return Err(unavailable(format_args!(
                            "the job at offset {offset} cannot be read: {error}"
                        )));
                    }
                    Err(Outage::Passing | Outage::Unreadable(_)) => break,
                    Err(Outage::NotLeader) => return Err(DeadLetterError::NotLeader),
                }
            } else {
                None
            };
            match draft.push(offset, run, job).await? {
                Pushed::Added => {}
                Pushed::TooLarge => self.report_without_copy(sender, "it is too large for the dead-letter topic"),
                Pushed::LacksKey if taken.count == 0 => {
                    return Err(refused("a compacted topic takes no records without a key"));
                }
                Pushed::LacksKey | Pushed::NoRoom => break,
            }
            taken.count += 1;
            taken.rest.advance();
        }
        Ok(taken)
    }

    fn report_without_copy(&self, sender: &Sender<'_>, reason: &str) {
        if let Some(before) = self.without_copy.note() {
            tracing::warn!(
                group = ?sender.group, partition = %sender.key, before,
                "a dead letter has no copy of its record: {reason}"
            );
        }
    }
}
