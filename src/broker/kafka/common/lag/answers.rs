//! Responds to the questions of coordinators, about the partitions that this node leads.

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use millrace_cluster::{
    group::history::shortened,
    lag::calls::{
        Answer, HOLDERS_MAX, Locks, LogFacts, QUESTIONS_MAX, Question, Request, THROTTLED_MAX, ThrottledFetcher,
    },
    metadata::{
        record,
        tier::{Catalog, Role},
    },
    share::state::ShareKey,
};
use millrace_engine::{
    Offset, PartitionKey,
    host::Host,
    log::{LogConfig, retention},
};

use super::{
    ages::{self, led_slot},
    calls::subject,
};
use crate::{
    kafka::service::Service,
    node::services::NodePlatform,
    replication::{
        calls::{Channel, TIMEOUT},
        slot::Slot,
    },
    tiering::newest_ms,
};

/// Records are about to expire once they have used up this part of their retention.
const EXPIRING_PERCENT: i64 = 80;
/// Questions that a shard answers before other tasks run.
const ANSWERED_AT_ONCE: usize = 128;

/// Call it once, on the first shard.
pub(crate) fn serve<P: NodePlatform>(service: &Rc<Service<P>>) {
    let weak = Rc::downgrade(service);
    service.replication.calls.serve_node(Channel::Lag, move |request| {
        let service = weak.upgrade();
        async move {
            let answers = async { answer_all(&service?, &request).await }.await;
            Bytes::from(record::encode(&answers.unwrap_or_default()))
        }
    });
}

/// `None` if the request is invalid.
async fn answer_all<P: NodePlatform>(service: &Rc<Service<P>>, request: &[u8]) -> Option<Vec<Answer>> {
    let request = record::decode::<Request>(request).ok();
    let request = request.filter(|request| request.questions.len() <= QUESTIONS_MAX)?;
    let patience = Duration::from_millis(request.patience_ms.into()).min(TIMEOUT);
    let view = service.context.view();
    let place = |question: Question| {
        let shard = subject(&question, &view.image).and_then(|key| view.placement.get(&key).copied());
        (shard.map_or(0, |shard| shard.index()), question)
    };
    let on_shard = move |service: Rc<Service<P>>, questions: Vec<Question>| async move {
        let mut answers = Vec::with_capacity(questions.len());
        for some in questions.chunks(ANSWERED_AT_ONCE) {
            answers.extend(
                some.iter()
                    .map(|question| answer(&service, question).unwrap_or(Answer::Unknown)),
            );
            service.context.host.yield_now().await;
        }
        for (index, record) in ages::find(&service.replication, &questions, patience).await {
            answers[index] = Answer::Record(record);
        }
        answers
    };
    let placed = request.questions.into_iter().map(place).collect();
    let answers = service.router.scatter(service, placed, on_shard).await;
    Some(Vec::from_iter(
        answers.into_iter().map(|answer| answer.unwrap_or(Answer::Unknown)),
    ))
}

/// What needs no read of a log.
fn answer(service: &Service<impl NodePlatform>, question: &Question) -> Option<Answer> {
    match question {
        Question::Log { key } => log_facts(service, (*key).into()).map(Answer::Log),
        Question::Record { .. } | Question::RecordWithin { .. } => None,
        Question::ShareStart { group, key } => {
            let place = subject(question, &service.context.view().image)?;
            let key = ShareKey::new(group, (*key).into());
            let summary = service.node.share_coordinator.summary(place.partition, &key).ok()?;
            Some(Answer::ShareStart {
                offset: summary.and_then(|summary| summary.start_offset),
                finished: summary.map_or(0, |summary| summary.delivery_complete_count),
            })
        }
        Question::Queue { group, key } => {
            let (mut facts, holders) = service.node.shares.queue_facts(group, (*key).into(), HOLDERS_MAX)?;
            if !holders.is_empty() {
                let members = service.clients.share_sessions.members(group);
                let named = holders.into_iter().map_while(|(holder, jobs)| {
                    let member = shortened(members.get(&holder)?);
                    Some(Locks { member, jobs })
                });
                facts.holders = named.collect();
            }
            Some(Answer::Queue(facts))
        }
        Question::Throttled => {
            let mut fetchers = service.clients.throttled.fetchers(service.context.now());
            fetchers.sort_by_key(|fetcher| std::cmp::Reverse(fetcher.throttled_ms));
            let worst = fetchers
                .into_iter()
                .take(THROTTLED_MAX)
                .map(|fetcher| ThrottledFetcher {
                    client_id: shortened(&fetcher.client_id),
                    host: fetcher.host.to_string(),
                    throttled_ms: fetcher.throttled_ms,
                });
            Some(Answer::Throttled(worst.collect()))
        }
    }
}

fn log_facts(service: &Service<impl NodePlatform>, key: PartitionKey) -> Option<LogFacts> {
    let context = &service.context;
    let (slot, _) = led_slot(&service.replication, key)?;
    let config = context.untiered_log_config(context.view().image.topic_by_id(&key.topic)?);
    let start = slot.log_start();
    let expiring_below = expiring_below(&slot, &config, context.engine.expiry_time_ms(config.retention_ms));
    Some(slot.partition.with_state(|log| {
        let oldest = log.transactions.open().min_by_key(|open| open.first_offset);
        LogFacts {
            start: start.0,
            high_watermark: log.high_watermark().0,
            last_stable_offset: log.last_stable_offset().0,
            open_producer: oldest.map(|open| open.producer_id),
            expiring_below: expiring_below.min(log.high_watermark()).0,
            waits_for_shares: config.expires_below < Offset::MAX,
        }
    }))
}

/// Where the log would start under a somewhat shorter and smaller retention.
fn expiring_below(slot: &Slot, config: &LogConfig, now_ms: i64) -> Offset {
    // -1 is no limit.
    let part = |limit: i64| {
        if limit < 0 {
            limit
        } else {
            limit / 100 * EXPIRING_PERCENT
        }
    };
    let config = LogConfig {
        retention_ms: part(config.retention_ms),
        retention_bytes: part(config.retention_bytes),
        expires_below: Offset::MAX,
        ..*config
    };
    match slot
        .catalog()
        .filter(|catalog| catalog.role == Role::Tier && catalog.has_records())
    {
        Some(catalog) => expired_in_store(&catalog, &config, now_ms),
        None => (slot.partition).with_state(|log| retention::expired_below(log, &config, now_ms)),
    }
}

/// A page counts only as a whole.
fn expired_in_store(catalog: &Catalog, config: &LogConfig, now_ms: i64) -> Offset {
    let expired = catalog.parts.iter().take_while(|part| {
        let later_bytes = catalog.bytes_from(part).saturating_sub(part.bytes);
        config.retention_ms >= 0 && now_ms.saturating_sub(newest_ms(part)) > config.retention_ms
            || u64::try_from(config.retention_bytes).is_ok_and(|bytes| later_bytes >= bytes)
    });
    expired.last().map_or(catalog.start, |part| part.end)
}
