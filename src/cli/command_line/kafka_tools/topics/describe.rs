//! `kafka-topics --describe`

use std::collections::BTreeMap;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::{ClientError, terminal::escaped};
use millrace_cluster::health::PartitionHealth;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        DescribeTopicPartitionsRequest, ListPartitionReassignmentsRequest,
        describe_topic_partitions::{DescribeTopicPartitionsResponsePartition, TopicRequest},
        list_partition_reassignments::OngoingPartitionReassignment,
        metadata::{MetadataResponsePartition, MetadataResponseTopic},
    },
};

use crate::{
    admin::snapshot,
    command_line::{
        config::{self, ResourceKind, Setting},
        kafka_tools::pattern::name_of,
    },
};

/// The flags that select what is described.
#[derive(clap::Args)]
#[group(conflicts_with_all = ["create", "list", "alter", "delete"])]
pub(super) struct Filters {
    /// With --describe: only partitions with a replica that is not in sync.
    #[arg(long)]
    under_replicated_partitions: bool,
    /// With --describe: only partitions without a leader.
    #[arg(long)]
    unavailable_partitions: bool,
    /// With --describe: only partitions with fewer replicas in sync than min.insync.replicas.
    #[arg(long)]
    under_min_isr_partitions: bool,
    /// With --describe: only partitions with exactly min.insync.replicas in sync.
    #[arg(long)]
    at_min_isr_partitions: bool,
    /// With --describe: only topics with settings that differ from the default, without their partitions.
    #[arg(long, conflicts_with_all = [
        "under_replicated_partitions", "unavailable_partitions", "under_min_isr_partitions", "at_min_isr_partitions"
    ])]
    topics_with_overrides: bool,
}

impl Filters {
    fn selects_partitions(&self) -> bool {
        self.under_replicated_partitions
            || self.unavailable_partitions
            || self.under_min_isr_partitions
            || self.at_min_isr_partitions
    }

    fn shows(&self, partition: &DescribedPartition<'_>, min_isr: usize) -> bool {
        let health = partition.health();
        !self.selects_partitions()
            || self.under_replicated_partitions && health.is_under_replicated()
            || self.unavailable_partitions && health.is_offline()
            || self.under_min_isr_partitions && (health.is_offline() || health.is_under_min_isr(min_isr))
            || self.at_min_isr_partitions && health.in_sync_count == min_isr
    }
}

/// By topic name and partition index.
type ByPartition<T> = BTreeMap<(String, i32), T>;

struct DescribedPartition<'a> {
    metadata: &'a MetadataResponsePartition,
    /// `None` if the broker does not serve DescribeTopicPartitions.
    details: Option<&'a DescribeTopicPartitionsResponsePartition>,
    reassignment: Option<&'a OngoingPartitionReassignment>,
}

impl DescribedPartition<'_> {
    fn health(&self) -> PartitionHealth {
        let adding_count = self.reassignment.map_or(0, |it| it.adding_replicas.len());
        snapshot::health(self.metadata, adding_count)
    }

    fn line(&self, topic: &str) -> String {
        let ids = |ids: &[i32]| ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",");
        let if_known = |known: Option<&[i32]>| known.map_or_else(|| "N/A".to_owned(), ids);
        let leader = match self.metadata.leader_id {
            ..0 => "none".to_owned(),
            id => id.to_string(),
        };
        let moves = self.reassignment.map(|it| {
            let adding = ids(&it.adding_replicas);
            let removing = ids(&it.removing_replicas);
            format!("\tAdding Replicas: {adding}\tRemoving Replicas: {removing}")
        });
        format!(
            "\tTopic: {topic}\tPartition: {}\tLeader: {leader}\tReplicas: {}\tIsr: {}{}\tElr: {}\tLastKnownElr: {}\n",
            self.metadata.partition_index,
            ids(&self.metadata.replica_nodes),
            ids(&self.metadata.isr_nodes),
            moves.unwrap_or_default(),
            if_known((self.details).map(|it| it.eligible_leader_replicas.as_deref().unwrap_or_default())),
            if_known((self.details).map(|it| it.last_known_elr.as_deref().unwrap_or_default())),
        )
    }
}

pub(super) fn id_text(topic: &MetadataResponseTopic) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(topic.topic_id.as_bytes())
}

pub(super) fn describe(
    cluster: &mut Cluster,
    topics: Vec<MetadataResponseTopic>,
    filters: &Filters,
) -> Result<String, ClientError> {
    let details = details(cluster, &topics)?;
    let reassignments = reassignments(cluster)?;
    let mut text = String::new();
    for mut topic in topics {
        topic.partitions.sort_by_key(|partition| partition.partition_index);
        let name = name_of(&topic);
        let partitions: Vec<_> = (topic.partitions.iter())
            .map(|metadata| {
                let key = (name.to_owned(), metadata.partition_index);
                DescribedPartition {
                    metadata,
                    details: details.get(&key),
                    reassignment: reassignments.get(&key),
                }
            })
            .collect();
        let settings = config::describe(cluster, ResourceKind::Topic, name)?;
        let is_left_out = filters.topics_with_overrides && settings.iter().all(Setting::is_default);
        if !filters.selects_partitions() && !is_left_out {
            text += &heading(&topic, &partitions, &settings);
        }
        if !filters.topics_with_overrides {
            let min_isr = settings.iter().find(|setting| setting.name == "min.insync.replicas");
            let min_isr = min_isr.and_then(|it| it.value.as_ref()?.parse().ok()).unwrap_or(1);
            let shown = partitions.iter().filter(|partition| filters.shows(partition, min_isr));
            text.extend(shown.map(|partition| partition.line(name)));
        }
    }
    Ok(text)
}

fn heading(topic: &MetadataResponseTopic, partitions: &[DescribedPartition<'_>], settings: &[Setting]) -> String {
    let overrides: Vec<_> = (settings.iter().filter(|setting| !setting.is_default()))
        .map(|setting| format!("{}={}", setting.name, setting.value.as_deref().unwrap_or("null")))
        .collect();
    format!(
        "Topic: {}\tTopicId: {}\tPartitionCount: {}\tReplicationFactor: {}\tConfigs: {}\n",
        name_of(topic),
        id_text(topic),
        partitions.len(),
        partitions
            .first()
            .map_or(0, |first| first.health().replication_factor()),
        escaped(&overrides.join(",")),
    )
}

/// The eligible leaders, which Metadata lacks.
fn details(
    cluster: &mut Cluster,
    topics: &[MetadataResponseTopic],
) -> Result<ByPartition<DescribeTopicPartitionsResponsePartition>, ClientError> {
    let mut found = ByPartition::new();
    if topics.is_empty() || !cluster.any().serves::<DescribeTopicPartitionsRequest>()? {
        return Ok(found);
    }
    let by_name = |topic| TopicRequest {
        name: name_of(topic).into(),
    };
    let mut request = DescribeTopicPartitionsRequest {
        topics: topics.iter().map(by_name).collect(),
        ..Default::default()
    };
    loop {
        let response = cluster.any().call(0, &request)?;
        let known_count = found.len();
        for topic in response.topics {
            let name = topic.name.unwrap_or_default().to_string();
            found.extend((topic.partitions.into_iter()).map(|it| ((name.clone(), it.partition_index), it)));
        }
        if response.next_cursor.is_none() || found.len() == known_count {
            return Ok(found);
        }
        request.cursor = response.next_cursor;
    }
}

/// Empty for a user who may not describe the cluster, as in Kafka's tool.
fn reassignments(cluster: &mut Cluster) -> Result<ByPartition<OngoingPartitionReassignment>, ClientError> {
    let response = cluster.any().call(0, &ListPartitionReassignmentsRequest::default())?;
    if response.error_code != ResponseError::ClusterAuthorizationFailed.code() {
        ClientError::check(response.error_code, response.error_message.as_ref())?;
    }
    let mut found = ByPartition::new();
    for topic in response.topics {
        found.extend((topic.partitions.into_iter()).map(|it| ((topic.name.to_string(), it.partition_index), it)));
    }
    Ok(found)
}
