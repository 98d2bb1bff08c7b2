//! Proves that records which were fetched by a topic's name continue its copy.
//!
//! Before version 13 a fetch has no topic ids, so it goes on in a topic that was deleted and created again. Before
//! version 12 it reports no divergence either. So after such a response the same broker is asked once more: for the
//! copy's last batch, or for the topic's id. Neither comes back once it is gone, so what holds after the response
//! held for it.

use std::{collections::BTreeSet, ops::ControlFlow, time::Duration};

use bytes::Bytes;
use millrace_client::Route;
use millrace_engine::{host::Host, shard::FetchedBatch};
use millrace_net::kafka::messages::{FetchRequest, fetch::PartitionData};

use super::position::{Fingerprint, Likeness};
use crate::mirror::{
    client::{
        session::{self, FetchedPartition},
        source::{self, Source},
    },
    model::error::MirrorError,
};

/// Room for the header that a source may count with a batch.
const MARGIN_BYTES: usize = 128;

/// Throttled responses in a row without any batch, after which the lane goes on with its other work.
const THROTTLED_TURNS_MAX: u32 = 4;

/// The last batch with records of a copy.
#[derive(Clone, Copy, Debug)]
pub(in crate::mirror) struct LastBatch {
    fingerprint: Fingerprint,
    pub bytes: usize,
}

/// What the source has in the place of a copy's last batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::mirror) enum Evidence {
    Same,
    Different,
    /// The copy has no such batch, or retention or compaction has removed or changed it.
    Missing,
}

impl LastBatch {
    pub(in crate::mirror) fn of(batch: &FetchedBatch) -> Option<Self> {
        let (fingerprint, bytes) = (
            Fingerprint::of(batch.base_offset(), batch.payload())?,
            batch.payload().len(),
        );
        Some(Self { fingerprint, bytes })
    }

    /// Judges the response to a fetch of its last offset. `None` if that has no whole batch.
    fn compare(&self, data: &PartitionData) -> Option<Evidence> {
        let (mut records, end) = (data.records.clone()?, self.fingerprint.end_offset());
        let mut batches = std::iter::from_fn(|| FetchedBatch::take(&mut records).ok().flatten());
        let batch = batches.find(|batch| batch.end_offset() >= end)?;
        let theirs = Self::of(&batch).filter(|_| batch.base_offset() < end);
        Some(
            match theirs.map(|theirs| self.fingerprint.compare(&theirs.fingerprint)) {
                None | Some(Likeness::Compacted) => Evidence::Missing,
                Some(Likeness::Different) => Evidence::Different,
                Some(Likeness::Equal | Likeness::Aborts) => Evidence::Same,
            },
        )
    }
}

/// A partition's part of a response, which is to be proven.
pub(in crate::mirror) struct Claim<'a> {
    /// What was asked for.
    pub entry: FetchedPartition,
    pub data: &'a PartitionData,
    pub last: Option<LastBatch>,
}

impl Claim<'_> {
    /// The evidence that the response itself has, or else the fetch that gets it.
    fn evidence(&self) -> ControlFlow<Evidence, (LastBatch, FetchedPartition)> {
        let Some(last) = self.last else {
            return ControlFlow::Break(Evidence::Missing);
        };
        let last_offset = last.fingerprint.end_offset().0 - 1;
        if self.data.log_start_offset > last_offset {
            return ControlFlow::Break(Evidence::Missing);
        }
        if self.entry.partition.fetch_offset <= last_offset
            && let Some(evidence) = last.compare(self.data)
        {
            return ControlFlow::Break(evidence);
        }
        let mut entry = self.entry.clone();
        (entry.partition.fetch_offset, entry.partition.last_fetched_epoch) = (last_offset, -1);
        entry.partition.partition_max_bytes = i32::try_from(last.bytes + MARGIN_BYTES).unwrap_or(i32::MAX);
        ControlFlow::Continue((last, entry))
    }
}

/// Asks the broker that has sent a response.
pub(in crate::mirror) struct Prover<'a, H> {
    pub host: &'a H,
    pub source: &'a Source,
    pub route: Route,
    pub mirror: &'a str,
    pub cluster_id: &'a str,
    /// Of one response.
    pub max_bytes: i32,
}

impl<H: Host> Prover<'_, H> {
    /// The evidence for each claim. Unless that is [`Evidence::Same`], the source has the topic, with the copy's id
    /// if it has ids.
    pub(in crate::mirror) async fn prove(&self, claims: &[Claim<'_>]) -> Vec<Result<Evidence, MirrorError>> {
        let (mut results, mut open) = (Vec::new(), Vec::new());
        for (index, claim) in claims.iter().enumerate() {
            results.push(match claim.evidence() {
                ControlFlow::Break(evidence) => Ok(evidence),
                ControlFlow::Continue((last, entry)) => {
                    open.push((index, last, entry));
                    Err(MirrorError::not_yet(
                        "the source does not send the copy's last batch, to compare it",
                    ))
                }
            });
        }
        let (mut throttle, mut idle_turns) = (Duration::ZERO, 0);
        while !open.is_empty() {
            let (entries, count) = (Vec::from_iter(open.iter().map(|(.., entry)| entry.clone())), open.len());
            let (parts, told) = self.fetch(&entries, throttle).await;
            let mut parts = parts.into_iter();
            throttle = told;
            open.retain(|(index, last, _)| {
                let part = parts.next().flatten();
                let result = part.and_then(|part| part.map(|data| last.compare(&data)).transpose());
                result.map(|result| results[*index] = result).is_none()
            });
            idle_turns = if open.len() == count { idle_turns + 1 } else { 0 };
            if !throttle.is_zero() {
                self.host.sleep(throttle).await;
            }
            if idle_turns > if throttle.is_zero() { 0 } else { THROTTLED_TURNS_MAX } {
                break;
            }
        }
        let is_unproven = |result: &Result<_, _>| matches!(result, Ok(Evidence::Different | Evidence::Missing));
        let unproven = Vec::from_iter(
            claims
                .iter()
                .zip(&mut results)
                .filter(|(_, result)| is_unproven(result)),
        );
        let names = BTreeSet::from_iter(unproven.iter().map(|(claim, _)| &*claim.entry.topic));
        if !names.is_empty() {
            let names = Vec::from_iter(names);
            let metadata = self.source.metadata_at(self.route, self.cluster_id, names).await;
            let topics = metadata.as_ref().map(|metadata| source::by_name(&metadata.topics));
            for (Claim { entry, .. }, result) in unproven {
                let checked = topics.as_ref().map_err(|error| (*error).clone()).and_then(|topics| {
                    source::check_same(
                        self.mirror,
                        &entry.topic,
                        entry.topic_id,
                        topics.get(&*entry.topic).copied(),
                    )
                });
                if let Err(error) = checked {
                    *result = Err(error);
                }
            }
        }
        results
    }

    /// The records of one entry. They are empty if the source keeps throttling.
    pub(in crate::mirror) async fn records(&self, entry: FetchedPartition) -> Result<Bytes, MirrorError> {
        let (entries, mut throttle) = ([entry], Duration::ZERO);
        for _ in 0..=THROTTLED_TURNS_MAX {
            let (mut parts, told) = self.fetch(&entries, throttle).await;
            let data = parts.pop().flatten().transpose()?;
            let records = data.and_then(|data| data.records).unwrap_or_default();
            throttle = told;
            if !throttle.is_zero() {
                self.host.sleep(throttle).await;
            }
            if throttle.is_zero() || !records.is_empty() {
                return Ok(records);
            }
        }
        Ok(Bytes::new())
    }

    /// The part of each entry, and the new throttle time.
    async fn fetch(
        &self,
        entries: &[FetchedPartition],
        throttle: Duration,
    ) -> (Vec<Option<Result<PartitionData, MirrorError>>>, Duration) {
        let request = FetchRequest {
            max_bytes: self.max_bytes,
            ..session::request_for(entries)
        };
        let response = self.source.send_fetch((self.route, throttle), false, request).await;
        let response = response
            .and_then(|(_, response)| MirrorError::check(response.error_code, || "a fetch".into()).map(|()| response));
        match response {
            Ok(response) => {
                let throttle = session::throttle_of(&response);
                let checked = |data: PartitionData| {
                    MirrorError::check(data.error_code, || "its last batch".into()).map(|()| data)
                };
                let parts = session::parts_of(entries, response).into_iter();
                (parts.map(|part| part.map(checked)).collect(), throttle)
            }
            Err(error) => (vec![Some(Err(error)); entries.len()], Duration::ZERO),
        }
    }
}
