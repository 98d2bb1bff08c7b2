//! `mirror verify`: each partition's leader compares its batches with the source's, by offsets and CRC, or by records.
//! A comparison is complete only once it has reached the end that the source had at its first step.

use std::{collections::BTreeSet, rc::Rc, time::Duration};

use millrace_engine::{Offset, PartitionKey};
use millrace_net::kafka::messages::fetch::FetchPartition;
use serde::{Deserialize, Serialize};

use crate::{
    mirror::{
        client::source::{self, Wanted},
        history::{
            aborts,
            position::{self, Likeness},
            rewritten,
        },
        model::{
            api::{Compared, Cursor, Uncopied},
            error::MirrorError,
            selection::Selection,
            stored::{self, Copied, Phase},
        },
        shared::{
            calls::{self, MirrorCallKind},
            missing, reports,
            state::Mirrors,
        },
    },
    node::services::NodePlatform,
    shard::{batch_pair::PairVerdict, topics::is_internal},
};

/// Cursors of one command.
pub(in crate::mirror) const CURSORS_MAX: usize = 16;
/// Bytes of each side in one step.
const STEP_BYTES: usize = 512 << 10;
/// Longest wait for the object store of either side. Both fit into a call between nodes.
const STORE_PATIENCE: Duration = Duration::from_secs(2);

/// One step for a partition's leader.
#[derive(Serialize, Deserialize)]
pub(in crate::mirror) struct Comparison {
    cursor: Cursor,
    /// The source's leader, and its leader epoch.
    leader: (i32, i32),
}

/// Takes one step from each cursor.
pub(in crate::mirror) async fn verify<P: NodePlatform>(
    mirrors: &Rc<Mirrors<P>>,
    name: &str,
    cursors: Vec<Cursor>,
) -> Result<Vec<Compared>, MirrorError> {
    if cursors.len() > CURSORS_MAX {
        return Err(MirrorError::refused(format!(
            "one command compares at most {CURSORS_MAX} partitions"
        )));
    }
    let (link, view) = (mirrors.link(name)?, mirrors.context.view());
    if link.phase == Phase::Frozen {
        return Err(MirrorError::in_phase(
            name,
            &link,
            "verify it in the cluster that has the copies",
        ));
    }
    let (source, names) = (mirrors.source(name).await?, cursors.iter().map(|cursor| &*cursor.topic));
    let metadata = source
        .metadata(Some(&link.cluster_id), Some(Vec::from_iter(BTreeSet::from_iter(names))))
        .await?;
    let (found, mut steps) = (source::by_name(&metadata.topics), Vec::new());
    for mut cursor in cursors {
        let copy = Copied::named(&view.image, name, &cursor.topic)?;
        let original = source::check_same(name, copy.name(), copy.source_id, found.get(copy.name()).copied())?;
        cursor.until = cursor.until.or(copy
            .switch_offsets
            .get(cursor.partition as usize)
            .copied()
            .filter(|_| !link.phase.has_copies()));
        let leader = source::leader_of(original, cursor.partition)?;
        steps.push((copy.image.key(cursor.partition), Comparison { cursor, leader }));
    }
    let named = |cursor: &Cursor| (cursor.topic.clone(), cursor.partition as i32);
    let led = steps.iter().map(|(_, step)| (named(&step.cursor), step.leader));
    let starts = source.offsets(led, Wanted::LogStart).await?;
    let first = steps.iter().filter(|(_, step)| step.cursor.source_end.is_none());
    let led = first.map(|(_, step)| (named(&step.cursor), step.leader));
    let ends = source.offsets(led, Wanted::HighWatermark).await?;
    for (_, step) in &mut steps {
        step.cursor.offset = step.cursor.offset.max(starts[&named(&step.cursor)]);
        step.cursor.source_end = step.cursor.source_end.or(ends.get(&named(&step.cursor)).copied());
    }
    calls::to_leaders(mirrors, name, MirrorCallKind::Compare, steps.into_iter())
        .await
        .into_iter()
        .collect()
}

/// Takes all steps from each cursor, and returns the numbers of equal batches; `None` at a difference.
pub(in crate::mirror) async fn count_equal<P: NodePlatform>(
    mirrors: &Rc<Mirrors<P>>,
    name: &str,
    cursors: Vec<Cursor>,
) -> Result<Vec<Option<u64>>, MirrorError> {
    let (mut counts, mut due) = (
        vec![Some(0); cursors.len()],
        Vec::from_iter(cursors.into_iter().enumerate()),
    );
    while !due.is_empty() {
        let (places, cursors): (Vec<usize>, Vec<Cursor>) = std::mem::take(&mut due).into_iter().unzip();
        for (place, step) in places.into_iter().zip(verify(mirrors, name, cursors).await?) {
            counts[place] =
                (counts[place].map(|count| count + step.equal_batches)).filter(|_| step.difference.is_none());
            due.extend(step.next.map(|next| (place, next)));
        }
    }
    Ok(counts)
}

/// The topics and partitions that a mirror should copy, and that are not here.
pub(in crate::mirror) async fn uncopied<P: NodePlatform>(
    mirrors: &Rc<Mirrors<P>>,
    name: &str,
) -> Result<Vec<Uncopied>, MirrorError> {
    let link = mirrors.link(name)?;
    if !link.phase.has_copies() {
        return Ok(Vec::new());
    }
    let source = mirrors.source(name).await?;
    let metadata = source.metadata(Some(&link.cluster_id), None).await?;
    let view = mirrors.context.view();
    let selection = Selection::of(&link.spec)?.without(stored::moved_names(&view.image, name));
    let selection = selection.without_descriptions();
    let found = source::by_name(&metadata.topics);
    let copied = |topic: &str| Copied::named(&view.image, name, topic).map_or(0, |copy| copy.image.partitions.len());
    let chosen = found.iter().filter(|(topic, original)| {
        copied(topic) > 0 || !original.is_internal && !is_internal(topic) && selection.has_topic(topic)
    });
    let mut chosen = BTreeSet::from_iter(chosen.map(|(topic, _)| *topic));
    chosen.extend(source::letters_among(&found, &selection, &chosen));
    let mut all = Vec::new();
    for topic in chosen {
        let copied = copied(topic);
        if found[topic].partitions.len() > copied {
            let (topic, partition) = (topic.to_owned(), copied as u32);
            all.push(Uncopied { topic, partition });
        }
    }
    Ok(all)
}

/// Serves a call of [`verify`].
pub(in crate::mirror) async fn compare<P: NodePlatform>(
    mirrors: Rc<Mirrors<P>>,
    name: String,
    key: PartitionKey,
    Comparison { cursor, leader }: Comparison,
) -> Result<Compared, MirrorError> {
    let (context, (slot, epoch, _)) = (&mirrors.context, reports::led(&mirrors, key)?);
    let (log_start, status) = (slot.log_start(), slot.partition.status());
    let (link, view) = (mirrors.link(&name)?, context.view());
    let copy = Copied::named(&view.image, &name, &cursor.topic)?;
    let skipped = missing::of(&view.image, key.topic).skipped.remove(&key.partition);
    let (from, until) = (
        log_start.max(Offset(cursor.offset.max(skipped.map_or(0, |holes| holes.until)))),
        (status.high_watermark).min(Offset(cursor.until.unwrap_or(i64::MAX))),
    );
    let rest = (cursor.source_end > Some(until.0)).then(|| Cursor {
        offset: until.0,
        until: cursor.source_end,
        ..cursor.clone()
    });
    let mut compared = Compared {
        is_copying: link.phase == Phase::Copying && !copy.failed.contains_key(&key.partition),
        ..Compared::default()
    };
    if from >= until {
        compared.rest = rest;
        return Ok(compared);
    }
    let records = reports::read(&mirrors, (&slot, epoch), (from, STEP_BYTES), STORE_PATIENCE).await?;
    let (ours, our_end) = position::batches(records).map_err(MirrorError::refused)?;
    // A copy that began at a time has nothing to compare before its first batch.
    let is_late = link.spec.since_ms.is_some() && cursor.until.is_none_or(|_| from == log_start);
    let from = if is_late {
        from.max(ours.keys().next().copied().unwrap_or(our_end - 1))
    } else {
        from
    };
    let partition = FetchPartition {
        partition: key.partition as i32,
        current_leader_epoch: leader.1,
        fetch_offset: from.0,
        partition_max_bytes: STEP_BYTES as i32,
        ..Default::default()
    };
    let (source, asked) = (
        mirrors.source(&name).await?,
        vec![(copy.name(), copy.source_id, partition)],
    );
    let place = || format!("{}-{} at offset {from}", cursor.topic, key.partition);
    // `None` if a tiered source has only begun to download the records.
    let fetch = async |wait| {
        let data = source
            .fetch((leader.0, None), asked.clone(), STEP_BYTES as i32, wait)
            .await
            .remove(0)?;
        MirrorError::check(data.error_code, place)?;
        let records = data.records.unwrap_or_default();
        Ok::<_, MirrorError>((!records.is_empty() || data.high_watermark <= from.0).then_some(records))
    };
    let records = match fetch(Duration::ZERO).await? {
        Some(records) => Some(records),
        None => fetch(STORE_PATIENCE).await?,
    };
    let records = records.ok_or_else(|| MirrorError::not_yet(format!("the source has not sent {} yet", place())))?;
    let (theirs, their_end) = position::batches(records).map_err(MirrorError::refused)?;
    let end = our_end.min(their_end).min(until);
    if end <= from {
        compared.difference = Some(format!("only one side has offset {from}"));
        return Ok(compared);
    }
    let bases: BTreeSet<&Offset> = ours.keys().chain(theirs.keys()).filter(|base| **base < end).collect();
    let own_aborts = aborts::ranges(&view.image, key);
    let is_inside_batch = |offset| {
        let before = [&ours, &theirs].map(|side| side.range(..offset).next_back());
        before
            .into_iter()
            .flatten()
            .any(|(_, batch)| batch.fingerprint.end_offset() > offset)
    };
    let (mut rewritten, mut differs_at) = (Vec::new(), None);
    for base in bases {
        let both = ours.get(base).zip(theirs.get(base));
        match both.map(|(ours, theirs)| ours.fingerprint.among(&own_aborts).compare(&theirs.fingerprint)) {
            Some(Likeness::Equal | Likeness::Aborts) => compared.equal_batches += 1,
            Some(Likeness::Compacted) => rewritten.push(rewritten::pair(&ours[base], &theirs[base])),
            None if is_late && ours.is_empty() => {}
            // No cleaner moves the boundaries of a batch with records.
            None if context.is_compact(&copy.image) && !is_inside_batch(*base) => compared.compacted_batches += 1,
            _ => {
                differs_at = Some(*base);
                break;
            }
        }
    }
    for verdict in rewritten::compare(context, rewritten).await? {
        if let PairVerdict::Differs(at) = verdict {
            differs_at = Some(at);
            break;
        }
        compared.compacted_batches += 1;
    }
    if let Some(at) = differs_at {
        compared.difference = Some(format!("the batches at offset {at} differ"));
        return Ok(compared);
    }
    compared.rest = rest.filter(|_| end == until);
    compared.next = (end < until).then_some(Cursor {
        offset: end.0,
        until: Some(until.0),
        ..cursor
    });
    Ok(compared)
}
