//! What the handlers of `src/kafka/` do with the requests for partitions, on a node with one shard.

use std::time::Duration;

use futures_lite::future;
use millrace::{
    error::BrokerError,
    kafka::{
        errors::{Failure, of_produce},
        fetch::response,
    },
    replication::partition_operations::{
        self, Append, Isolation, Lookup, Read, Wait,
        append::{Client, append_each},
    },
    shard::view::check_epoch,
};
use millrace_engine::{LeaderEpoch, Offset, kafka_batch};
use millrace_net::kafka::messages::{fetch::*, list_offsets::*, produce::*, *};
use millrace_records::fetched;
use uuid::Uuid;

use super::server::encode;
use crate::{clients::NoTimes, cluster::Member, node::MIN_INSYNC};

struct Anonymous;

impl Client for Anonymous {
    fn user(&self) -> Option<&str> {
        None
    }

    fn hold_back(&self) -> impl Sized {}
}

fn code(error: impl Into<Failure>) -> i16 {
    error.into().code()
}

pub(super) async fn produce(member: &Member, version: i16, request: &ProduceRequest) -> ProduceResponse {
    let view = member.context.view();
    let wait = Wait::InSync(Duration::from_millis(request.timeout_ms as u64));
    let append = async |topic: &str, data: &PartitionProduceData| {
        let resolved = view.resolve_leader(view.find(topic, Uuid::nil(), false)?, data.index)?;
        let batches = kafka_batch::split(data.records.clone().unwrap_or_default());
        let appends = vec![Append {
            key: resolved.key,
            epoch: resolved.leader_epoch,
            batches: batches.expect("the client's batches are valid"),
            min_insync: MIN_INSYNC,
        }];
        let mut acked = match &request.transactional_id {
            None => partition_operations::append(&member.replication, appends, wait, || ()).await,
            Some(id) => {
                let one = |append| (member.transactions).append(&Anonymous, (id, version >= 12), append);
                append_each(&member.replication, appends, wait, || (), one).await
            }
        };
        acked.pop().expect("one for each")
    };
    let mut response = ProduceResponse::default();
    for topic in &request.topic_data {
        let mut partition_responses = Vec::new();
        for data in &topic.partition_data {
            let acked = append(&topic.name, data).await;
            partition_responses.push(PartitionProduceResponse {
                index: data.index,
                base_offset: acked.as_ref().map_or(-1, |acked| acked.base_offset.0),
                log_start_offset: acked.as_ref().map_or(-1, |acked| acked.log_start.0),
                error_code: acked.err().map_or(0, |error| of_produce(error, version).code()),
                ..Default::default()
            });
        }
        response.responses.push(TopicProduceResponse {
            name: topic.name.clone(),
            partition_responses,
            ..Default::default()
        });
    }
    response
}

/// The reads of the partitions that this node has, and a response with the errors of the others.
fn plan(member: &Member, topics: &[FetchTopic]) -> (Vec<Read>, FetchResponse) {
    let view = member.context.view();
    let resolve = |topic_id, wanted: &FetchPartition| -> Result<Read, BrokerError> {
        let resolved = view.resolve_replica(view.find("", topic_id, true)?, wanted.partition)?;
        check_epoch(LeaderEpoch(wanted.current_leader_epoch), resolved.leader_epoch)?;
        Ok(Read {
            key: resolved.key,
            epoch: resolved.leader_epoch,
            followers: true,
            rack: None,
            offset: Offset(wanted.fetch_offset),
            max_bytes: wanted.partition_max_bytes as usize,
            last_fetched_epoch: LeaderEpoch(wanted.last_fetched_epoch),
        })
    };
    let (mut reads, mut refused) = (Vec::new(), FetchResponse::default());
    for topic in topics {
        for wanted in &topic.partitions {
            match resolve(topic.topic_id, wanted) {
                Ok(read) => reads.push(read),
                Err(error) => {
                    let data = response::of_error(wanted.partition, code(error));
                    response::append(&mut refused.responses, topic.topic_id, data);
                }
            }
        }
    }
    (reads, refused)
}

/// Adds what the partitions have to a response, and returns its bytes of records. Leaves the reads that
/// can go on, behind these records.
async fn read(member: &Member, reads: &mut Vec<Read>, isolation: Isolation, room: i32, to: &mut FetchResponse) -> i32 {
    let outcomes =
        partition_operations::read_isolated(&member.replication, reads, isolation, room as usize, true).await;
    let mut bytes = 0;
    for (mut read, outcome) in std::mem::take(reads).into_iter().zip(outcomes) {
        let (topic_id, index) = (read.key.topic, read.key.partition.cast_signed());
        let data = match outcome {
            Ok(given) => {
                bytes += given.bytes.len() as i32;
                if let Some(next) = fetched::next_offset(&given.bytes) {
                    (read.offset, read.last_fetched_epoch) = (Offset(next), LeaderEpoch::NONE);
                }
                reads.extend(given.diverging.is_none().then_some(read));
                response::of_read(index, given)
            }
            Err(error) => response::of_error(index, code(error)),
        };
        response::append(&mut to.responses, topic_id, data);
    }
    bytes
}

pub(super) async fn fetch(member: &Member, request: &FetchRequest) -> FetchResponse {
    let (mut reads, mut response) = plan(member, &request.topics);
    let isolation = Isolation::of_level(request.isolation_level);
    if response.responses.is_empty() {
        let news = async { drop(partition_operations::wait_for_news(&member.replication, &reads, isolation).await) };
        let wait = Duration::from_millis(request.max_wait_ms as u64);
        future::or(news, member.context.sleep(wait)).await;
    }
    read(member, &mut reads, isolation, request.max_bytes, &mut response).await;
    response
}

/// The subscription of a connection.
#[derive(Default)]
pub(super) struct Subscription {
    correlation_id: i32,
    isolation_level: i8,
    max_bytes: i32,
    credit_bytes: i32,
    reads: Vec<Read>,
    /// The partitions are read even without news.
    is_due: bool,
}

impl Subscription {
    pub(super) fn replace(
        &mut self,
        member: &Member,
        correlation_id: i32,
        request: &SubscribeRequest,
    ) -> FetchResponse {
        let (reads, response) = plan(member, &request.topics);
        *self = Self {
            correlation_id,
            isolation_level: request.isolation_level,
            max_bytes: request.max_bytes,
            credit_bytes: request.credit_bytes,
            reads,
            is_due: true,
        };
        response
    }

    pub(super) fn grant(&mut self, request: &GrantCreditRequest) -> GrantCreditResponse {
        assert!(request.credit_bytes >= 0, "the client takes credit back");
        self.credit_bytes += request.credit_bytes;
        self.is_due = true;
        GrantCreditResponse {
            error_code: 0,
            credit_bytes: self.credit_bytes,
        }
    }

    /// Waits until there is something to push.
    pub(super) async fn wait(&self, member: &Member) {
        if self.credit_bytes <= 0 || self.reads.is_empty() {
            future::pending::<()>().await;
        }
        if !self.is_due {
            let isolation = Isolation::of_level(self.isolation_level);
            partition_operations::wait_for_news(&member.replication, &self.reads, isolation).await;
        }
    }

    pub(super) async fn push(&mut self, member: &Member) -> bytes::Bytes {
        let (mut response, isolation) = (FetchResponse::default(), Isolation::of_level(self.isolation_level));
        let room = self.max_bytes.min(self.credit_bytes);
        self.is_due = false;
        // Each partition has its turn to come first.
        self.reads.rotate_left(1);
        self.credit_bytes -= read(member, &mut self.reads, isolation, room, &mut response).await;
        encode::<SubscribeRequest>(&response, 18, self.correlation_id)
    }
}

pub(super) async fn list_offsets(member: &Member, request: &ListOffsetsRequest) -> ListOffsetsResponse {
    let (view, isolation) = (member.context.view(), Isolation::of_level(request.isolation_level));
    let look = async |topic: &str, asked: &ListOffsetsPartition| {
        let resolved = view.resolve_leader(view.find(topic, Uuid::nil(), false)?, asked.partition_index)?;
        check_epoch(LeaderEpoch(asked.current_leader_epoch), resolved.leader_epoch)?;
        let lookup = match asked.timestamp {
            -1 => Lookup::Latest,
            -2 => Lookup::Earliest,
            time => Lookup::Time(time),
        };
        let (key, epoch) = (resolved.key, resolved.leader_epoch);
        partition_operations::lookup_isolated(&member.replication, key, epoch, lookup, isolation, &NoTimes).await
    };
    let mut response = ListOffsetsResponse::default();
    for topic in &request.topics {
        let mut partitions = Vec::new();
        for asked in &topic.partitions {
            let found = look(&topic.name, asked).await;
            partitions.push(ListOffsetsPartitionResponse {
                partition_index: asked.partition_index,
                offset: found.as_ref().map_or(-1, |found| found.offset.0),
                leader_epoch: found.as_ref().map_or(-1, |found| found.leader_epoch.0),
                error_code: found.err().map_or(0, code),
                ..Default::default()
            });
        }
        let name = topic.name.clone();
        response.topics.push(ListOffsetsTopicResponse { name, partitions });
    }
    response
}
