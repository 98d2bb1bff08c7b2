//! Appends: offsets and segment positions at once, then the journal, and beside it the segment for
//! large batches.

// A length or count that is stored or sent must not wrap.
#![cfg_attr(not(test), warn(clippy::cast_possible_truncation))]

use std::rc::Rc;

use bytes::Bytes;

use crate::{
    error::{AppendError, BatchError, StorageError},
    format::{
        batch::{Batch, BatchHeader, PayloadFormat, RecordKind},
        layout::Features,
    },
    host::{COPIED_PAYLOAD_BYTES_MAX, Host},
    journal::{JournalEntry, Priority},
    kafka_batch::BatchInfo,
    log::{LogConfig, SequenceCheck, User},
    shard::{Shard, partition::Partition, state::Completion, writing::route::Route},
    sync::Permit,
    types::{LeaderEpoch, Offset, PartitionKey},
};

/// Offsets that an append was given.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Appended {
    /// First offset.
    pub base_offset: Offset,
    /// Offset after the last record; the append is acknowledged when the high watermark is there.
    pub end_offset: Offset,
    /// First offset of the log.
    pub log_start: Offset,
    /// The batches were there already: an idempotent producer's retry.
    pub duplicate: bool,
}

/// What is known of the client that has sent batches.
#[derive(Clone, Copy, Default, Debug)]
pub struct Sender<'a> {
    /// Its idempotent producers count against this user's share of those that the shard remembers.
    pub user: Option<&'a str>,
    /// As [`BatchHeader::is_acked_alone`].
    pub is_acked_alone: bool,
}

/// Where appended batches come from.
#[derive(Clone, Copy)]
pub(super) enum AppendSource<'a> {
    /// A client, with the name of its user if that is known, or the broker itself.
    Producer(Option<&'a str>),
    /// The leader of the partition.
    Leader,
}

impl<H: Host> Shard<H> {
    /// Appends checked Kafka batches to a partition: all or none, at once, in the order of the
    /// calls. They are durable when [`Partition::wait_high_watermark`] of the returned end says so.
    /// The caller must have verified with the coordinator that a transactional batch belongs to an ongoing transaction.
    ///
    /// # Errors
    /// [`AppendError`]; nothing is appended then.
    pub fn append(
        &self,
        sender: Sender<'_>,
        key: PartitionKey,
        epoch: LeaderEpoch,
        batches: Vec<(BatchInfo, Bytes)>,
        permit: Permit,
    ) -> Result<Appended, AppendError> {
        let mut batches = kafka_batches(key, epoch, batches)?;
        for batch in &mut batches {
            batch.header.is_acked_alone = sender.is_acked_alone;
        }
        self.append_batches(sender.user, key, batches, permit)
    }

    /// Appends a record of the metadata log. It waits neither for room in the queue of appends nor
    /// for the batches in it: elections depend on it.
    ///
    /// # Errors
    /// [`AppendError`]; nothing is appended then.
    pub fn append_metadata(
        &self,
        key: PartitionKey,
        epoch: LeaderEpoch,
        payload: Bytes,
    ) -> Result<Appended, AppendError> {
        let mut permit = self.0.queue.nothing();
        permit.resize(payload.len() as u64);
        let now = self.timestamp_ms();
        let header = BatchHeader {
            kind: RecordKind::Batch,
            format: PayloadFormat::Metadata,
            key,
            base_offset: Offset(0),
            last_offset: Offset(0),
            leader_epoch: epoch,
            record_count: 1,
            attributes: 0,
            base_timestamp: now,
            max_timestamp: now,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            payload_len: u32::try_from(payload.len()).expect("a metadata change is bounded"),
            payload_crc: crc32c::crc32c(&payload),
            segment_base: Offset(0),
            segment_position: 0,
            written_below: Offset(0),
            appended_ms: 0,
            is_acked_alone: false,
        };
        self.append_batches(None, key, vec![Batch { header, payload }], permit)
    }

    fn append_batches(
        &self,
        user: Option<&str>,
        key: PartitionKey,
        batches: Vec<Batch>,
        permit: Permit,
    ) -> Result<Appended, AppendError> {
        let partition = self.partition(&key).ok_or(AppendError::UnknownPartition(key))?;
        self.check_appendable(&partition, &batches)?;
        if let Some(duplicate) = check_sequences(&partition, &batches)? {
            return Ok(duplicate);
        }
        self.admit_producer(&partition, user, &batches)?;
        self.append_checked(&partition, user, batches, permit)
    }

    /// Appends batches of records whose epochs and sequence numbers are checked.
    pub(super) fn append_checked(
        &self,
        partition: &Rc<Partition>,
        user: Option<&str>,
        batches: Vec<Batch>,
        permit: Permit,
    ) -> Result<Appended, AppendError> {
        self.check_transactions(&partition.state.borrow(), &batches)?;
        let bytes = batches.iter().map(|b| b.payload.len()).sum();
        let appended = self.append_to_log(partition, batches, permit, AppendSource::Producer(user));
        let records = appended.end_offset.0 - appended.base_offset.0;
        partition.note_produced(bytes, records.unsigned_abs());
        let counters = self.counters();
        counters.produced_bytes.update(|sum| sum + bytes as u64);
        counters.produced_records.update(|sum| sum + records.unsigned_abs());
        Ok(appended)
    }

    /// Fails unless these batches may be appended now.
    pub(super) fn check_appendable(&self, partition: &Partition, batches: &[Batch]) -> Result<(), AppendError> {
        partition.check_writable()?;
        if self.is_purging(&partition.key) {
            return Err(StorageError::InTransfer.into());
        }
        self.check_healthy()?;
        // Metadata is small, and what the space kept free is for: without it the broker could not
        // even be told to delete a topic.
        if batches.iter().all(|b| b.header.format == PayloadFormat::Metadata) {
            return Ok(());
        }
        let bytes = batches.iter().map(|b| b.header.stored_len()).sum();
        let mut config = partition.config();
        // A marker that is refused would hold up `read_committed` consumers until there is space.
        config.is_internal |= batches.iter().all(|b| b.header.is_marker());
        (self.0.disk_space.check_append(bytes, &config)).map_err(|reason| AppendError::DiskFull { reason })
    }

    /// Appends batches under the epochs that their headers say.
    pub(super) fn append_to_log(
        &self,
        partition: &Rc<Partition>,
        batches: Vec<Batch>,
        mut permit: Permit,
        source: AppendSource<'_>,
    ) -> Appended {
        let inner = &self.0;
        let now = self.timestamp_ms();
        let config = partition.config();
        if !inner.disk.device.is_open() || inner.append_line.is_in_use() {
            inner
                .outstanding
                .count(partition.key.topic, &mut permit, inner.host.turn_uptime());
        }
        let permit = Rc::new(permit);
        let base_offset = partition.state.borrow().log_end();
        let (mut payload_bytes, mut stored_bytes) = (0, 0);
        let notes_time = inner.notes_append_times.get() && matches!(source, AppendSource::Producer(_));
        for mut batch in batches {
            if notes_time && batch.header.format == PayloadFormat::KafkaV2 {
                batch.header.appended_ms = now;
            }
            payload_bytes += batch.payload.len();
            stored_bytes += batch.header.stored_len();
            let route = self.route(partition, &batch.header);
            if batch.payload.len() <= COPIED_PAYLOAD_BYTES_MAX {
                batch.payload = inner.host.copy_payload(&batch.payload);
            }
            let (user, rolls_by) = match source {
                AppendSource::Producer(user) => (user, config),
                AppendSource::Leader => (None, inner.small_segments.for_follower(partition, config)),
            };
            if batch.header.is_transactional() {
                inner.journal.require(Features::TRANSACTIONS);
            }
            if batch.header.is_thinned() {
                inner.journal.require(Features::COMPACTION);
            }
            let mut state = partition.state.borrow_mut();
            let last = state.segments().last().map(|s| (s.base, s.end));
            let producers = (state.producers.len(), state.producers.held());
            state.assign(&mut batch.header, &rolls_by, now, route == Route::Alone);
            let writer = user.and_then(|name| state.producers.claim(batch.header.producer_id, || User::named(name)));
            let have_changed = writer.is_some() || (state.producers.len(), state.producers.held()) != producers;
            drop(state);
            if have_changed {
                match source {
                    AppendSource::Producer(_) => self.limit_producers(partition, writer),
                    AppendSource::Leader => self.limit_followed_producers(partition, batch.header.max_timestamp),
                }
            }
            let segment_end = match last {
                Some((base, end)) if base != batch.header.segment_base => {
                    inner.small_segments.note_closed(partition, end);
                    None
                }
                last => last.map(|(_, end)| end),
            };
            batch.header.written_below = partition.direct_writes.borrow().written_below(batch.header.base_offset);
            partition.indexes.borrow_mut().note(&batch.header, segment_end);
            self.push(partition, batch, route != Route::Journal, &config, &permit);
        }
        if inner.small_segments.wants_pass() {
            inner.write_back.want();
        }
        inner.disk_space.take(stored_bytes);
        partition.note_appended(payload_bytes);
        partition.waits.note_appended(payload_bytes);
        self.trim_recent();
        if partition.is_staging() {
            partition.advance_and_announce(Offset::MIN);
        }
        // Batches are sent to followers before they are durable here.
        if partition.is_replicated() {
            partition.waits.log_ends.wake_all();
        }
        let state = partition.state.borrow();
        Appended {
            base_offset,
            end_offset: state.log_end(),
            log_start: state.log_start(),
            duplicate: false,
        }
    }

    fn push(&self, partition: &Rc<Partition>, batch: Batch, is_direct: bool, config: &LogConfig, permit: &Rc<Permit>) {
        let counters = &self.0.counters;
        counters.batches.set(counters.batches.get() + 1);
        (counters.bytes_in).set(counters.bytes_in.get() + batch.payload.len() as u64);
        self.0.write_back.add(partition);
        self.0.recent.add(partition, batch.clone());
        // A follower reports gaps and empty batches as durable, too.
        let records = batch.header.record_count.max(1);
        // Nobody repeats an acknowledged batch or marker, so the loss of one would tear its transaction.
        let is_decisive = batch.header.is_marker() || batch.header.is_transactional();
        let must_flush = partition.unpersisted.borrow_mut().count_records(records, config) || is_decisive;
        if !must_flush {
            self.arm_flush_timer(config.flush_ms);
        }
        let is_bulk = self.is_bulk(&batch.header);
        // The journal must write staged batches in their order, so none may wait in its backlog.
        let is_deferred =
            || is_bulk && self.0.disk.wants_direct_writes() || self.0.journal.has_backlog(&partition.key.topic);
        let staged = (!must_flush && !is_direct && !is_deferred())
            .then(|| self.stage(partition, &batch))
            .flatten();
        let mut entry = JournalEntry {
            must_flush,
            context: Completion::Batch {
                partition: Rc::clone(partition),
                end_offset: batch.header.last_offset + 1,
                staged,
            },
            batch,
            permit: Some(Rc::clone(permit)),
        };
        if is_direct {
            self.write_beside_journal(partition, &mut entry);
        }
        if staged.is_some() {
            self.gather(entry);
        } else if is_bulk && partition.check_lasting().is_ok() {
            self.0.journal.defer(entry);
        } else {
            self.enter(partition, entry);
        }
    }

    /// Whether a batch must wait for its topic's share of the disk.
    fn is_bulk(&self, header: &BatchHeader) -> bool {
        let inner = &self.0;
        let goes_first = inner.disk.is_urgent.get() || header.format == PayloadFormat::Metadata;
        if goes_first || inner.disk.device.is_open() {
            return false;
        }
        !(inner.outstanding).is_light(&header.key.topic, 0, inner.host.turn_uptime())
    }

    /// Sends a batch to its segment, and leaves only its header for the journal.
    fn write_beside_journal(&self, partition: &Rc<Partition>, entry: &mut JournalEntry<Completion>) {
        let (batch, permit) = (entry.batch.clone(), entry.permit.clone());
        if partition.direct_writes.borrow_mut().queue(batch, permit) {
            self.start_direct_writes(partition);
        }
        entry.batch.header.kind = RecordKind::PendingExtent;
    }

    /// Waits until the large batches that the partition has now are in their segments. They are in the
    /// journal's queue then.
    pub(in crate::shard) async fn wait_written_directly(&self, partition: &Partition) {
        let end = partition.state.borrow().log_end();
        let is_writing = || partition.direct_writes.borrow().is_writing_below(end) && partition.check_lasting().is_ok();
        (partition.waits.events).wait(|| (!is_writing()).then_some(())).await;
    }

    /// Puts a record without a payload into the journal, behind those that the partition has in its
    /// queue, and waits until `done` shows its completion.
    ///
    /// # Errors
    /// [`StorageError::Offline`] if the disk failed before that, [`StorageError::Removed`].
    pub(in crate::shard) async fn append_journal_record<T>(
        &self,
        partition: &Rc<Partition>,
        header: BatchHeader,
        context: Completion,
        done: impl Fn() -> Option<T>,
    ) -> Result<T, StorageError> {
        let entry = JournalEntry {
            batch: Batch {
                header,
                payload: Bytes::new(),
            },
            must_flush: true,
            context,
            permit: None,
        };
        self.enter(partition, entry);
        let failed = || partition.check_lasting().err().map(Err);
        (partition.waits.events).wait(|| done().map(Ok).or_else(failed)).await
    }

    /// Queues an entry in the journal, unless the partition is gone or offline: the journal may hold
    /// records of its next replica already, or all that is carried forward.
    pub(super) fn enter(&self, partition: &Partition, entry: JournalEntry<Completion>) {
        if partition.check_lasting().is_ok() {
            self.push_to_journal(entry);
        }
    }

    /// Queues an entry in the journal.
    pub(in crate::shard) fn push_to_journal(&self, entry: JournalEntry<Completion>) {
        let header = &entry.batch.header;
        let is_batch = matches!(header.kind, RecordKind::Batch | RecordKind::PendingExtent);
        let priority = match is_batch && header.format == PayloadFormat::Metadata {
            true => Priority::Metadata,
            false => Priority::Append,
        };
        self.0.journal.push(entry, priority);
    }
}

/// Checked batches of records with their headers, which have no offsets yet.
pub(super) fn kafka_batches(
    key: PartitionKey,
    epoch: LeaderEpoch,
    batches: Vec<(BatchInfo, Bytes)>,
) -> Result<Vec<Batch>, BatchError> {
    for (info, _) in &batches {
        if info.is_control() {
            let reason = "only the transaction coordinator writes control batches";
            return Err(BatchError::Invalid { reason });
        }
        if info.is_transactional() && info.producer_id < 0 {
            let reason = "a transactional batch has no producer id";
            return Err(BatchError::Invalid { reason });
        }
    }
    let with_header = |(info, payload): (BatchInfo, Bytes)| {
        let mut header = BatchHeader::for_kafka(key, &info, &payload);
        header.leader_epoch = epoch;
        Batch { header, payload }
    };
    Ok(batches.into_iter().map(with_header).collect())
}

/// `Some` if all batches are a retry of what is there.
fn check_sequences(partition: &Partition, batches: &[Batch]) -> Result<Option<Appended>, AppendError> {
    let state = partition.state.borrow();
    for batch in batches {
        match state.producers.check(&batch.header)? {
            SequenceCheck::New => {}
            SequenceCheck::Duplicate {
                base_offset,
                last_offset,
            } => {
                return Ok(Some(Appended {
                    base_offset,
                    end_offset: last_offset + 1,
                    log_start: state.log_start(),
                    duplicate: true,
                }));
            }
        }
    }
    Ok(None)
}
