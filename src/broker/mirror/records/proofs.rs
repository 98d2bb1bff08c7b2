//! How a [`Lane`] checks that the source continues a copy, before it appends to that copy.

use std::{collections::BTreeMap, time::Duration};

use millrace_engine::{Offset, host::Host, shard::FetchedBatch};

use super::{
    lane::{Asked, Fetched, Lane},
    window::Window,
    witness::{self, Overlap},
};
use crate::{
    error::BrokerError,
    mirror::{
        client::source::{self, Source},
        history::{
            aborts,
            continuity::{Claim, Evidence, LastBatch, Prover},
            lookback,
            position::{Fault, Fingerprint, Position},
            rewritten, surplus,
        },
        model::{error::MirrorError, stored::Link},
        shared::reports,
    },
    node::services::NodePlatform,
    shard::batch_pair::PairVerdict,
};

/// Bytes of a partition with three replicas in a response of Metadata.
const METADATA_BYTES: usize = 42;

impl<P: NodePlatform> Lane<P> {
    /// Reads the position from the end of the log.
    pub(super) async fn load(&self, link: &Link, asked: &Asked) -> Result<Position, MirrorError> {
        let slot = self.committed_slot(asked)?;
        let end = slot.partition.status().log_end;
        let own_aborts = aborts::ranges(&self.mirrors.context.view().image, asked.key);
        let reversal = self.update(asked, |track| track.reversal).flatten();
        let surplus = slot.partition.with_state(|log| {
            let unmet_aborts = own_aborts.last().filter(|_| log.transactions.open().len() > 0);
            reversal?.surplus(&slot.epochs(&log.epochs), end.0, unmet_aborts)
        });
        if let Some(offsets) = surplus {
            return Err(self.fail(link, asked, surplus::reason(&offsets)).await);
        }
        if slot.log_start() == end {
            self.update(asked, |track| track.last_batch = None);
            return Ok(Position::new(end, None));
        }
        // The lane's other partitions do not wait for a download. The next attempt finds it done.
        let mut bytes = reports::read(&self.mirrors, (&slot, asked.epoch), (end - 1, 1), Duration::ZERO).await?;
        let last = FetchedBatch::take(&mut bytes).map_err(BrokerError::from)?;
        self.update(asked, |track| track.last_batch = last.as_ref().and_then(LastBatch::of));
        let last = last.and_then(|last| Fingerprint::of(last.base_offset(), last.payload()));
        let (context, view) = (&self.mirrors.context, self.mirrors.context.view());
        let is_compact = (view.image.topic_by_id(&asked.key.topic)).is_some_and(|topic| context.is_compact(topic));
        Ok(match last {
            None if is_compact => Position::after_gap(end),
            _ => Position::new(end, last.map(|last| last.among(&own_aborts))),
        })
    }

    fn prover<'a>(&'a self, link: &'a Link, source: &'a Source) -> Prover<'a, impl Host> {
        Prover {
            host: &self.mirrors.context.host,
            source,
            route: self.route(millrace_client::Lane::Probe),
            mirror: &self.mirror.name,
            cluster_id: &link.cluster_id,
            max_bytes: Window::default().bytes(self.response_bytes_max(link)) as i32,
        }
    }

    /// For each part of one response, whether it continues its copy. A response by topic ids does.
    pub(super) async fn prove(
        &self,
        link: &Link,
        source: &Source,
        fetched: &[Fetched],
    ) -> Vec<Result<(), MirrorError>> {
        if fetched.iter().all(|one| one.version >= source::FETCH_BY_ID) {
            return vec![Ok(()); fetched.len()];
        }
        let (context, mut claims) = (&self.mirrors.context, Vec::new());
        for Fetched {
            asked, version, data, ..
        } in fetched
        {
            // If the source has ids and reports divergences, the topic's id is as good a proof, and may be shorter.
            let has_choice = !asked.source_id.is_nil() && *version >= source::FETCH_WITH_DIVERGENCE;
            let partitions = (context.view().image.topic_by_id(&asked.key.topic)).map_or(0, |t| t.partitions.len());
            let last = self.update(asked, |track| track.last_batch).flatten();
            let last = last.filter(|last| !has_choice || last.bytes < partitions * METADATA_BYTES);
            let entry = asked.entry(0);
            claims.push(Claim { entry, data, last });
        }
        let prover = self.prover(link, source);
        let (mut proofs, mut overlaps) = (Vec::new(), BTreeMap::new());
        for (Fetched { asked, .. }, evidence) in fetched.iter().zip(prover.prove(&claims).await) {
            let doubt = match evidence {
                Ok(Evidence::Different) => Ok(Some(format!(
                    "the source has lost records, or the topic was created again: it differs from the copy before \
                     offset {}",
                    asked.position.end
                ))),
                Ok(Evidence::Missing) if asked.source_id.is_nil() => {
                    if !overlaps.contains_key(&asked.topic) {
                        let found = witness::find(&self.mirrors, &self.mirror.name, &asked.topic).await;
                        overlaps.insert(&asked.topic, found);
                    }
                    (overlaps[&asked.topic].clone()).map(|overlap| self.doubt(link, asked, overlap))
                }
                other => other.map(|_| None),
            };
            proofs.push(match doubt {
                Ok(Some(reason)) => Err(self.fail(link, asked, reason).await),
                Ok(None) => {
                    self.update(asked, |track| track.was_missing = false);
                    Ok(())
                }
                Err(error) => Err(error),
            });
        }
        proofs
    }

    /// Why a topic without an id may not be the copy's original.
    fn doubt(&self, link: &Link, asked: &Asked, overlap: Overlap) -> Option<String> {
        let (was_missing, has_records) = self.update(asked, |track| (track.was_missing, track.last_batch.is_some()))?;
        // With `--keep` a copy outlasts its source's records as a rule, and a resync would delete what it keeps.
        let has_moved_up = asked.position.skips() || asked.is_placed && link.spec.keep_ms.is_none();
        let finding = match overlap {
            Overlap::EqualBatch => return None,
            Overlap::OnlyOffsets => "compaction has left no batch that is equal in both clusters".into(),
            Overlap::Nothing if was_missing => "the topic was missing at the source".into(),
            // The copy would follow the log start, and delete all that it has.
            Overlap::Nothing if has_records && has_moved_up => {
                format!(
                    "the source's log has nothing below offset {}, where the copy ends",
                    asked.position.end
                )
            }
            // The copy is empty, or fetches without a pause have seen the log start reach its end.
            Overlap::Nothing => return None,
        };
        Some(format!(
            "{finding}. The source has no topic ids to show whether the topic was created again"
        ))
    }

    /// Fails unless the copy has the last batch that the source has kept below the copy's end.
    pub(super) async fn look_back(&self, link: &Link, asked: &Asked, source_start: Offset) -> Result<(), MirrorError> {
        let (mirror, topic) = (&self.mirror.name, &asked.topic);
        let (slot, source) = (self.committed_slot(asked)?, self.mirrors.source(mirror).await?);
        let ours = async |offset| {
            let part = (offset, lookback::READ_BYTES);
            reports::read(&self.mirrors, (&slot, asked.epoch), part, Duration::ZERO).await
        };
        let theirs = async |offset: Offset| {
            if !self.is_copying(&asked.key) || self.mirrors.context.is_stop_wanted() {
                return Err(BrokerError::NotLeader.into());
            }
            let mut entry = asked.entry(lookback::READ_BYTES as i32);
            (entry.partition.fetch_offset, entry.partition.last_fetched_epoch) = (offset.0, -1);
            self.prover(link, &source).records(entry).await
        };
        let offsets = source_start.max(slot.log_start())..asked.position.end;
        let own_aborts = aborts::ranges(&self.mirrors.context.view().image, asked.key);
        let by_records = async |pair| Ok(rewritten::compare(&self.mirrors.context, vec![pair]).await?[0]);
        let verdict = lookback::compare(offsets, &own_aborts, ours, theirs, by_records).await;
        if matches!(verdict, Ok(PairVerdict::Lacks(_))) || verdict.as_ref().is_err_and(|error| !error.is_passing()) {
            self.update(asked, |track| track.note_undecided(self.now_ms()));
        }
        match verdict? {
            PairVerdict::Agrees => Ok(()),
            PairVerdict::Differs(at) => Err(self.fail(link, asked, Fault::Diverged { at }.to_string()).await),
            PairVerdict::Lacks(at) => Err(MirrorError::not_yet(format!(
                "the copy has compacted offset {at}, and the source has compacted the offsets after it, so nothing \
                 shows whether the source has lost records. Wait until the source compacts that offset, or run \
                 `millrace mirror resync {mirror} --topic {topic}`"
            ))),
        }
    }

    pub(super) fn may_miss_tombstones(&self, asked: &Asked) -> bool {
        let (context, view) = (&self.mirrors.context, self.mirrors.context.view());
        let behind_ms = self
            .update(asked, |track| self.now_ms() - track.current_ms)
            .unwrap_or(0);
        view.image.topic_by_id(&asked.key.topic).is_some_and(|topic| {
            let kept = context.topic_settings(topic).delete_retention;
            context.is_compact(topic) && Duration::from_millis(behind_ms.max(0).unsigned_abs()) > kept
        })
    }
}
