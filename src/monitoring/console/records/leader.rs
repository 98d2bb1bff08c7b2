//! Responds to a question for records of the partitions that this node leads.
//!
//! Invariant: access to records is checked both on the viewer's node and here, because listeners and
//! super users are settings of each node.

use std::{
    cmp::Reverse,
    collections::BTreeSet,
    ops::Range,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use millrace_broker::{
    kafka::{access, service::Service},
    router::by_shard,
    shard::view::View,
};
use millrace_client::requests::key_search::{KeySearch, SAMPLE_RECORDS, WantedKey};
use millrace_cluster::{
    access::acl::{Operation, ResourceType},
    metadata::{NodeId, TopicImage},
};
use millrace_engine::sync::concurrently;
use millrace_layout::TOPIC;
use uuid::Uuid;

use super::{
    lookups,
    reading::{Halt, READ_PATIENCE, Reading},
};
use crate::console::{
    browse::{
        Start,
        batches::Sink,
        decoding::{Decode, Decoding, DecodingQuestion, Missing},
        key_counts::{COUNTER_BYTES, KeyCounter, KeyCounts},
        merge::{Direction, Merge, PAGE_BYTES},
        messages::{Answer, PARTITIONS_MAX, Question, RECORDS_MAX, ReadingUser, Span, Task, Walk},
        needle::Needle,
        outcomes::{self, MarkedAnswer},
        partitions::{self, Led, Outline},
        sinks::{Described, Matches, Newest, Sought},
    },
    context::Console,
    http::reply::{Reply, RequestFailure, json},
    nodes,
    viewer::serves_stranger,
};

/// Timeout for a shard to report its offsets. If one shard hangs, the others still have time for
/// reads.
const OUTLINE_PATIENCE: Duration = Duration::from_secs(2);
/// Time after its arrival for which a question waits for the types of its records. It leaves time to
/// read them again within the 5 s of a call.
const LOOKUP_PATIENCE: Duration = Duration::from_millis(1_500);

/// A partition of the question that can be read.
struct Wanted {
    led: Led,
    start: Start,
    outline: Outline,
}

impl Wanted {
    fn span(&self, walk: Option<Walk>) -> Span {
        Span {
            partition: self.led.key.partition,
            bounds: self.outline.bounds,
            walk,
        }
    }
}

/// The handler of [`ConsoleRecords`](millrace_broker::replication::calls::Channel::ConsoleRecords).
pub(in crate::console) async fn respond(console: &Rc<Console>, question: Bytes) -> Reply {
    let DecodingQuestion { question, decode } = nodes::question(&question)?;
    if question.partitions.len() > PARTITIONS_MAX || question.limit > RECORDS_MAX {
        return Err(RequestFailure::bad_request(
            "too many partitions or records were asked for",
        ));
    }
    let arrived = Instant::now();
    loop {
        // No turn is held during lookups, because looking up a description is itself a question.
        let (reply, missing) = pass(console, &question, decode.as_ref(), arrived).await?;
        let deadline = arrived + LOOKUP_PATIENCE;
        if !lookups::load(console, &question.reader, &missing, deadline).await || Instant::now() >= deadline {
            return Ok(reply);
        }
    }
}

/// Reads the records once. Returns the response, and the types that were missing.
async fn pass(
    console: &Rc<Console>,
    question: &Question,
    decode: Option<&Decode>,
    arrived: Instant,
) -> Result<(Bytes, Vec<Missing>), RequestFailure> {
    let _turn = console.readers.questions.acquire(1).await;
    let memory_bytes = match question.task {
        Task::CountKeys { .. } => COUNTER_BYTES,
        // A page, and the entries that wait to be offered to it.
        _ => 2 * PAGE_BYTES as u64,
    };
    let _memory = console.reserve(memory_bytes).await?;
    let view = console.view().await?;
    let topic = view.image.topic_by_id(&Uuid::from_bytes(question.topic));
    let topic = topic.ok_or_else(|| RequestFailure::not_found("it does not know the topic yet, or any longer"))?;
    admit(console, &view, &question.reader, &topic.name).await?;
    let mut marked = MarkedAnswer::default();
    let wanted = outline(console, &view, topic, question, &mut marked.answer).await;
    let mut reading = Reading::new(console, question, arrived)?;
    let decoding = match decode {
        Some(Decode::Records { may_read_layouts }) => {
            let viewer = lookups::viewer(console, &question.reader, Arc::clone(&view));
            let may_read_layouts = *may_read_layouts && viewer.may(Operation::Read, ResourceType::Topic, TOPIC);
            let (types, has_registry) = (Arc::clone(&console.lookups.types), console.lookups.has_registry());
            Some(Arc::new(Decoding::new(
                types,
                &topic.name,
                has_registry,
                may_read_layouts,
                reading.deadline,
            )))
        }
        _ => None,
    };
    let page = |direction| Merge::new(direction, question.limit).with_decoding(decoding.clone());
    match (decode, &question.task) {
        (Some(Decode::Description(key)), _) => describe(&mut reading, question, key, wanted, &mut marked).await,
        (_, Task::Forward) => forward(&mut reading, question, page(Direction::Forward), wanted, &mut marked).await,
        (_, Task::Backward | Task::Tail) => {
            backward(&mut reading, question, page(Direction::Backward), wanted, &mut marked).await;
        }
        (_, Task::Search { text, as_shown, .. }) => {
            let needle = if *as_shown {
                Needle::as_shown(text)
            } else {
                Needle::exact(text)
            };
            let matches = Matches::of(Sought::Text(Box::new(needle)), question.limit, decoding.clone());
            search(&mut reading, question, matches, None, wanted, &mut marked).await;
        }
        (
            _,
            Task::FindKey {
                key,
                partition_count,
                only,
                ..
            },
        ) => {
            let sought = Sought::Key(KeySearch::new(WantedKey::new(key), None, *partition_count));
            let matches = Matches::of(sought, question.limit, decoding.clone());
            search(&mut reading, question, matches, only.as_ref(), wanted, &mut marked).await;
        }
        (_, Task::CountKeys { bytes_max }) => count_keys(&mut reading, question, *bytes_max, wanted, &mut marked).await,
    }
    marked.answer.bytes = reading.bytes;
    marked.uncommitted = Some(outcomes::marks(&marked.answer, &reading.uncommitted));
    let missing = decoding.map(|decoding| decoding.missing());
    Ok((json(&marked)?, missing.unwrap_or_default()))
}

/// Checks access again for a viewer of another node's console. Listeners, the authorizer and super
/// users are settings of each node, and a client would have to pass this node's.
async fn admit(console: &Rc<Console>, view: &View, reader: &ReadingUser, topic: &str) -> Result<(), RequestFailure> {
    if NodeId(reader.node) == view.me {
        return Ok(());
    }
    if reader.user.is_none() && !serves_stranger(console, view, NodeId(reader.node), reader.host) {
        return Err(RequestFailure::forbidden("its clients must log in, and so must you"));
    }
    let (reader, topic) = (reader.clone(), topic.to_owned());
    let judge = move |service: Rc<Service>| async move {
        let reader = (reader.user.as_deref(), reader.host);
        access::may(&service, reader, Operation::Read, ResourceType::Topic, &topic)
    };
    match console.on_shard_within(0, READ_PATIENCE, judge).await? {
        true => Ok(()),
        false => Err(RequestFailure::forbidden("an ACL must allow you to read this topic")),
    }
}

/// Asks each shard once for the offsets of its partitions. Partitions without any go into the
/// response.
async fn outline(
    console: &Rc<Console>,
    view: &View,
    topic: &TopicImage,
    question: &Question,
    answer: &mut Answer,
) -> Vec<Wanted> {
    let mut here = Vec::new();
    for (index, (partition, _)) in question.partitions.iter().enumerate() {
        match view.resolve_leader(topic, partition.cast_signed()) {
            Ok(found) => {
                let (key, epoch, shard) = (found.key, found.leader_epoch, found.shard);
                here.push((index, shard, Led { key, epoch, shard }));
            }
            Err(error) => answer.problems.push((*partition, Halt::from(error).to_string())),
        }
    }
    let parts = by_shard(here.into_iter());
    let asked = parts.iter().map(|part| {
        let led = part.items.clone();
        console.on_shard_within(part.shard, OUTLINE_PATIENCE, move |service| {
            partitions::outlines(service, led)
        })
    });
    let mut wanted = Vec::new();
    for (outlines, part) in concurrently(parts.len(), asked).await.into_iter().zip(&parts) {
        let outlines: Vec<_> = match outlines {
            Ok(outlines) => outlines.into_iter().map(|one| one.map_err(Halt::from)).collect(),
            Err(failure) => (part.items.iter().map(|_| Err(Halt::Failed(failure.message.clone())))).collect(),
        };
        for ((index, &led), outline) in part.places.iter().zip(&part.items).zip(outlines) {
            let (partition, start) = question.partitions[*index];
            match outline {
                Ok(outline) => wanted.push(Wanted { led, start, outline }),
                Err(halt) => answer.problems.push((partition, halt.to_string())),
            }
        }
    }
    wanted
}

/// Gives `sink` a partition's records from its start on.
async fn read_on<S: Sink + Send + 'static>(
    reading: &mut Reading<'_>,
    question: &Question,
    wanted: &Wanted,
    sink: S,
) -> (S, Option<Walk>, Result<(), Halt>) {
    let bounds = wanted.outline.bounds;
    let start = match reading.resolve(wanted.led, bounds, wanted.start).await {
        Ok(start) => start,
        Err(halt) => return (sink, None, Err(halt)),
    };
    let offsets = start..bounds.end(question.is_committed);
    let (sink, scan, outcome) = reading.scan(wanted.led, start, offsets, sink).await;
    let reached = scan.next;
    (sink, Some(Walk { start, reached }), outcome)
}

async fn describe(
    reading: &mut Reading<'_>,
    question: &Question,
    key: &str,
    wanted: Vec<Wanted>,
    marked: &mut MarkedAnswer,
) {
    let Some(wanted) = wanted.first() else { return };
    let sink = Described {
        key: key.to_owned(),
        text: None,
    };
    let (sink, walk, outcome) = read_on(reading, question, wanted, sink).await;
    note(&mut marked.answer, wanted.span(walk), outcome);
    marked.description = sink.text;
}

async fn forward(
    reading: &mut Reading<'_>,
    question: &Question,
    mut page: Merge,
    wanted: Vec<Wanted>,
    marked: &mut MarkedAnswer,
) {
    let answer = &mut marked.answer;
    for wanted in wanted {
        let (walk, outcome);
        (page, walk, outcome) = read_on(reading, question, &wanted, page).await;
        note(answer, wanted.span(walk), outcome);
    }
    fill(marked, page);
}

async fn backward(
    reading: &mut Reading<'_>,
    question: &Question,
    mut page: Merge,
    mut wanted: Vec<Wanted>,
    marked: &mut MarkedAnswer,
) {
    let answer = &mut marked.answer;
    // Once the partitions with the latest records have filled the page, the others need no read.
    wanted.sort_by_key(|wanted| Reverse((wanted.outline.max_timestamp, wanted.led.key.partition)));
    for wanted in wanted {
        let bounds = wanted.outline.bounds;
        let start = match reading.resolve(wanted.led, bounds, wanted.start).await {
            Ok(start) => start,
            Err(halt) => {
                note(answer, wanted.span(None), Err(halt));
                continue;
            }
        };
        let is_tail = question.task == Task::Tail;
        let offsets = match is_tail {
            true => start..bounds.end(question.is_committed),
            false => bounds.log_start..start,
        };
        let (reached, outcome) = read_back(reading, &wanted, offsets.clone(), &mut page).await;
        // A tail that has shown nothing of a partition tries the same offsets again.
        let is_repeated = is_tail && outcome.is_err() && reached == offsets.end;
        note(
            answer,
            wanted.span((!is_repeated).then_some(Walk { start, reached })),
            outcome,
        );
    }
    fill(marked, page);
}

/// Offers the page a partition's records from the end of `offsets` down, and returns how far it has
/// read. Compaction and transactions leave offsets without records, so it reads ever longer ranges.
async fn read_back(
    reading: &mut Reading<'_>,
    wanted: &Wanted,
    mut offsets: Range<i64>,
    page: &mut Merge,
) -> (i64, Result<(), Halt>) {
    let mut stretch = 1_i64;
    while !offsets.is_empty() && page.may_want(wanted.led.key.partition, wanted.outline.max_timestamp) {
        let from = offsets.end.saturating_sub(stretch).max(offsets.start);
        let (newest, scan, outcome) = (reading.scan(wanted.led, from, offsets.clone(), Newest::new(page))).await;
        if outcome.is_err() {
            return (offsets.end, outcome);
        }
        if let Some(reached) = newest.offer_to(page) {
            return (reached, Ok(()));
        }
        offsets.end = scan.first;
        stretch = stretch.saturating_mul(4);
    }
    (offsets.end, Ok(()))
}

/// Of the partitions that are not among `only`, it searches the first records.
async fn search(
    reading: &mut Reading<'_>,
    question: &Question,
    mut matches: Matches,
    only: Option<&BTreeSet<u32>>,
    mut wanted: Vec<Wanted>,
    marked: &mut MarkedAnswer,
) {
    let answer = &mut marked.answer;
    // The shortest first: a partition that grows faster than it is searched must not keep the others
    // waiting.
    wanted.sort_by_key(|wanted| {
        let bounds = wanted.outline.bounds;
        match wanted.start {
            Start::Offset(offset) => bounds.high_watermark.saturating_sub(offset.max(bounds.log_start)),
            Start::Last(_) | Start::Time(_) => 0,
        }
    });
    if let Sought::Key(search) = &matches.sought {
        let likely = search.likely();
        wanted.sort_by_key(|wanted| !likely.contains(&wanted.led.key.partition));
    }
    for wanted in wanted {
        matches.records_max = match only.is_none_or(|only| only.contains(&wanted.led.key.partition)) {
            true => u64::MAX,
            false => matches.records + SAMPLE_RECORDS as u64,
        };
        let (walk, outcome);
        (matches, walk, outcome) = read_on(reading, question, &wanted, matches).await;
        if matches.is_full() {
            reading.end();
        }
        let outcome = outcome.or_else(|halt| {
            if matches!(halt, Halt::Spent | Halt::Deleted) {
                Ok(())
            } else {
                Err(halt)
            }
        });
        note(answer, wanted.span(walk), outcome);
    }
    marked.undecoded = matches.take_undecoded();
    answer.entries = matches.entries;
    answer.records = matches.records;
    marked.decoded = matches.decoded;
    if let Sought::Key(search) = matches.sought {
        marked.evidence = Some(search.evidence().into());
    }
}

/// Each partition gets the part of `bytes_max` that it has of the offsets.
async fn count_keys(
    reading: &mut Reading<'_>,
    question: &Question,
    bytes_max: u64,
    mut wanted: Vec<Wanted>,
    marked: &mut MarkedAnswer,
) {
    let offsets = |wanted: &Wanted| match wanted.start {
        Start::Last(count) => count.unsigned_abs(),
        Start::Offset(_) | Start::Time(_) => 0,
    };
    let all_offsets = wanted.iter().map(offsets).fold(0, u64::saturating_add);
    // If the time runs out, the smallest are left out.
    wanted.sort_by_key(|wanted| Reverse(offsets(wanted)));
    let mut counts = KeyCounts::default();
    for wanted in wanted {
        let counter = KeyCounter::new((bytes_max / all_offsets.max(1)).saturating_mul(offsets(&wanted)));
        let (counter, walk, outcome) = read_on(reading, question, &wanted, counter).await;
        note(&mut marked.answer, wanted.span(walk), outcome);
        counts.add(counter.into_counts());
    }
    marked.key_counts = Some(counts);
}

fn note(answer: &mut Answer, span: Span, outcome: Result<(), Halt>) {
    answer.spans.push(span);
    (answer.problems).extend(outcome.err().map(|halt| (span.partition, halt.to_string())));
}

fn fill(marked: &mut MarkedAnswer, page: Merge) {
    let answer = &mut marked.answer;
    page.rewind(&mut answer.spans);
    answer.cutoff = page.cutoff();
    answer.entries = page.into_entries_and(&mut marked.decoded);
}
