//! `kafka-topics`: creates, lists, describes, enlarges and deletes topics.

mod describe;

use std::io;

use clap::{ArgGroup, ArgMatches, CommandFactory, Parser};
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::{
    ClientError, Target, tell,
    terminal::{self, escaped},
};
use millrace_net::kafka::messages::{
    create_partitions::{CreatePartitionsAssignment, CreatePartitionsTopic},
    create_topics::{CreatableReplicaAssignment, CreatableTopic},
    metadata::MetadataResponseTopic,
};

use self::describe::Filters;
use super::{
    connect::{CHECK_WAIT, Server, WORK_WAIT},
    flags,
    pattern::{self, Pattern, name_of},
    tool::{Tool, refused},
};
use crate::command_line::{name_and_value, topic};

pub(super) const TOOL: Tool = Tool {
    name: "kafka-topics",
    command: TopicsTool::command,
    unsupported: &[
        ("--delete-config", "Use `kafka-configs --alter --delete-config`"),
        ("--disable-rack-aware", "Place the replicas with --replica-assignment"),
        ("--force", "Leave it out: the tool asks nothing"),
        ("--partition-size-limit-per-response", "Leave it out"),
    ],
    usage_code: 1,
    run,
};

/// Scripts may expect this line before that of the new topic.
const COLLISION_WARNING: &str = "WARNING: Due to limitations in metric names, topics with a period ('.') or \
    underscore ('_') could collide. To avoid issues it is best to use either, but not both.\n";

/// Creates, lists, describes, enlarges and deletes topics.
#[derive(Parser)]
#[command(group = ArgGroup::new("action").required(true).args(["create", "list", "describe", "alter", "delete"]))]
struct TopicsTool {
    /// Create a topic.
    #[arg(long, requires = "topic")]
    create: bool,
    /// List the names of topics.
    #[arg(long)]
    list: bool,
    /// Show the settings and partitions of topics.
    #[arg(long)]
    describe: bool,
    /// Add partitions to topics. kafka-configs changes their settings.
    #[arg(long, requires_all = ["topic", "partitions"])]
    alter: bool,
    /// Delete topics.
    #[arg(long, requires = "topic")]
    delete: bool,
    /// Name of the topic. Except with --create it is a regular expression.
    #[arg(long)]
    topic: Option<String>,
    /// With --describe: the id of the topic, instead of its name.
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    #[arg(conflicts_with_all = ["create", "list", "alter", "delete"])]
    topic_id: Option<String>,
    /// Number of partitions.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    #[arg(conflicts_with_all = ["list", "describe", "delete"])]
    partitions: Option<i32>,
    /// With --create: replicas of each partition.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    #[arg(conflicts_with_all = ["list", "describe", "alter", "delete", "replica_assignment"])]
    replication_factor: Option<i16>,
    /// The brokers of each partition, such as 1:2,2:3 for two partitions with two replicas.
    #[arg(long, value_name = "ID:ID,…", value_delimiter = ',', value_parser = replicas)]
    #[arg(conflicts_with_all = ["list", "describe", "delete"])]
    replica_assignment: Vec<Replicas>,
    /// With --create: a setting of the topic. Can be given more than once.
    #[arg(long, value_name = "NAME=VALUE", value_parser = name_and_value)]
    #[arg(conflicts_with_all = ["list", "describe", "delete"])]
    config: Vec<(String, String)>,
    /// Succeed if no topic matches.
    #[arg(long, conflicts_with_all = ["create", "list"])]
    if_exists: bool,
    /// With --create: succeed if the topic exists, and leave it as it is.
    #[arg(long, conflicts_with_all = ["list", "describe", "alter", "delete"])]
    if_not_exists: bool,
    /// Leave out internal topics.
    #[arg(long, conflicts_with_all = ["create", "alter", "delete"])]
    exclude_internal: bool,
    #[command(flatten)]
    filters: Filters,
    #[command(flatten)]
    server: Server,
}

/// The ids of the brokers of one partition.
#[derive(Clone)]
struct Replicas(Vec<i32>);

fn replicas(text: &str) -> Result<Replicas, &'static str> {
    let ids: Result<_, _> = text.split(':').map(|id| id.trim().parse()).collect();
    ids.map(Replicas)
        .map_err(|_| "write the ids of brokers, such as 1:2,2:3")
}

fn run(matches: &ArgMatches) -> Result<String, ClientError> {
    let options: TopicsTool = flags::options(matches);
    if options.alter && !options.config.is_empty() {
        return Err(refused(
            "--alter takes no --config: use `kafka-configs --alter --topic NAME --add-config NAME=VALUE`",
        ));
    }
    if options.create && options.partitions.is_some() && !options.replica_assignment.is_empty() {
        return Err(refused("--create takes either --partitions or --replica-assignment"));
    }
    let client = options.server.client()?;
    let only_looks = options.list || options.describe;
    let mut cluster = client.connect(if only_looks { CHECK_WAIT } else { WORK_WAIT })?;
    options.act(&mut cluster, &client.target).inspect_err(|error| {
        let reason = error.to_string();
        let line = format!("Error while executing topic command : {}\n", escaped(&reason));
        // Standard error gets the reason too, so a failure to print loses nothing.
        _ = terminal::write(io::stdout(), &line);
    })
}

impl TopicsTool {
    fn act(&self, cluster: &mut Cluster, target: &Target) -> Result<String, ClientError> {
        if self.create {
            return self.create(cluster);
        }
        let topics = self.select(cluster)?;
        if self.list {
            return Ok(topics.iter().map(name_of).collect::<Vec<_>>().join("\n") + "\n");
        }
        if topics.is_empty() && !self.if_exists {
            if let Some(id) = &self.topic_id {
                return Err(refused(format!("TopicId '{id}' does not exist as expected")));
            }
            if let Some(name) = &self.topic {
                return Err(refused(format!("Topic '{name}' does not exist as expected")));
            }
        }
        if self.describe {
            return describe::describe(cluster, topics, &self.filters);
        }
        for found in &topics {
            let name = name_of(found);
            if found.is_internal && self.topic.as_deref() != Some(name) {
                tell(format_args!(
                    "kafka-topics: {name} is internal, and changes only if --topic is exactly its name"
                ));
            } else if self.delete {
                topic::delete(target, name, true)?;
            } else {
                topic::add_partitions(cluster, self.enlarged(found))?;
            }
        }
        Ok(String::new())
    }

    fn select(&self, cluster: &mut Cluster) -> Result<Vec<MetadataResponseTopic>, ClientError> {
        let read = |text: &String| Pattern::of_list(text).map_err(|error| refused(format!("--topic {text}: {error}")));
        let by_name = self.topic.as_ref().filter(|_| self.topic_id.is_none());
        let mut topics = pattern::select(cluster, by_name.map(read).transpose()?.as_ref())?;
        topics.retain(|topic| !(topic.is_internal && self.exclude_internal));
        if let Some(id) = &self.topic_id {
            topics.retain(|topic| describe::id_text(topic) == *id);
        }
        Ok(topics)
    }

    fn create(&self, cluster: &mut Cluster) -> Result<String, ClientError> {
        let name = self.topic.as_deref().expect("--create requires it");
        let assignment = |(replicas, partition_index): (&Replicas, i32)| CreatableReplicaAssignment {
            partition_index,
            broker_ids: replicas.0.clone(),
        };
        let trimmed = |(name, value): &(String, String)| (name.clone(), value.trim().to_owned());
        let wanted = CreatableTopic {
            name: name.into(),
            num_partitions: self.partitions.unwrap_or(-1),
            replication_factor: self.replication_factor.unwrap_or(-1),
            assignments: self.replica_assignment.iter().zip(0..).map(assignment).collect(),
            configs: topic::creatable_configs(self.config.iter().map(trimmed).collect())?,
        };
        let warning = if name.contains(['.', '_']) {
            COLLISION_WARNING
        } else {
            ""
        };
        match topic::create(cluster, wanted, true)? {
            Some(_) => Ok(format!("{warning}Created topic {name}.\n")),
            None if self.if_not_exists => Ok(warning.to_owned()),
            None => Err(refused(format!("Topic '{name}' already exists."))),
        }
    }

    /// `--replica-assignment` also lists the partitions that exist, which keep their replicas.
    fn enlarged(&self, topic: &MetadataResponseTopic) -> CreatePartitionsTopic {
        let added = self.replica_assignment.iter().skip(topic.partitions.len());
        let assignments = added.map(|replicas| CreatePartitionsAssignment {
            broker_ids: replicas.0.clone(),
        });
        CreatePartitionsTopic {
            name: name_of(topic).into(),
            count: self.partitions.expect("--alter requires it"),
            assignments: (!self.replica_assignment.is_empty()).then(|| assignments.collect()),
        }
    }
}
