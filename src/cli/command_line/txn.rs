//! `millrace txn`: lists, describes and aborts transactions, including hanging ones.

use std::collections::BTreeSet;

use bytestring::ByteString;
use clap::{Subcommand, builder::PossibleValuesParser};
use millrace_cli_common::requests::{
    Cluster,
    transactions::{self, Open, TopicPartition},
};
use millrace_client::requests::{ClientError, terminal::escaped};
use millrace_net::kafka::messages::{ListTransactionsRequest, describe_transactions::TransactionState};
use millrace_settings::units::time_text;
use serde::Serialize;
use serde_json::json;

use super::{At, arguments::topic_and_partition};
use crate::output::{Output, or_dash, report, show, table};

const ONGOING: &str = "Ongoing";
/// The states of a transactional id, as Kafka calls them.
const STATES: [&str; 7] = [
    "Empty",
    ONGOING,
    "PrepareCommit",
    "PrepareAbort",
    "PrepareEpochFence",
    "CompleteCommit",
    "CompleteAbort",
];

/// `millrace txn …`
#[derive(Subcommand)]
pub enum Txn {
    /// Lists transactional ids with their states, or hanging transactions.
    List {
        /// Only those in this state. Can be given more than once.
        #[arg(long = "state", value_name = "STATE", value_parser = PossibleValuesParser::new(STATES))]
        states: Vec<String>,
        /// List the transactions that are open on a partition and that no coordinator is going to
        /// end. They stop read_committed consumers. The user must be allowed to describe all
        /// transactional ids, or those of the others seem to hang.
        #[arg(long, conflicts_with = "states")]
        hanging: bool,
        /// With --hanging: look only at this topic.
        #[arg(long, value_name = "NAME", requires = "hanging")]
        topic: Option<String>,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Shows the producer of a transactional id, and the partitions of its open transaction.
    Describe {
        /// The transactional id.
        id: String,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Aborts the open transaction of a transactional id and fences its producer, or aborts a hanging
    /// transaction on one partition.
    Abort {
        /// The transactional id. Its producer cannot go on, and has to be started again.
        #[arg(required_unless_present = "partition", conflicts_with_all = ["partition", "start_offset"])]
        id: Option<String>,
        /// The partition of a hanging transaction, such as orders-3.
        #[arg(long, value_name = "TOPIC-P", value_parser = topic_and_partition, requires = "start_offset")]
        partition: Option<(String, i32)>,
        /// Its start offset, as `millrace txn list --hanging` shows it.
        #[arg(long, value_name = "OFFSET", requires = "partition", value_parser = clap::value_parser!(i64).range(0..))]
        start_offset: Option<i64>,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
}

/// A line of `txn list`.
#[derive(Serialize)]
struct Listed {
    transactional_id: String,
    state: String,
    producer_id: i64,
}

/// A line of `txn list --hanging`.
#[derive(Serialize)]
struct Hanging {
    topic: String,
    partition: i32,
    start_offset: i64,
    producer_id: i64,
    producer_epoch: i32,
    /// Timestamp of the producer's last record, ms since 1970.
    last_timestamp: Option<i64>,
}

/// What `txn describe` shows.
#[derive(Serialize)]
struct Described {
    transactional_id: String,
    state: String,
    producer_id: i64,
    producer_epoch: i16,
    timeout_ms: i32,
    /// When its latest transaction began, ms since 1970.
    start_timestamp: Option<i64>,
    partitions: Vec<TransactionPartition>,
}

#[derive(Serialize, PartialEq, Eq, PartialOrd, Ord)]
struct TransactionPartition {
    topic: String,
    partition: i32,
}

impl Txn {
    /// Runs the command and returns what it prints.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn run(self) -> Result<String, ClientError> {
        let (Self::List { at, .. } | Self::Describe { at, .. } | Self::Abort { at, .. }) = &self;
        let cluster = &mut Cluster::connect(&at.target()?)?;
        match self {
            Self::List {
                hanging: true,
                topic,
                output,
                ..
            } => list_hanging(cluster, topic.map(ByteString::from), output),
            Self::List { states, output, .. } => list(cluster, states, output),
            Self::Describe { id, output, .. } => {
                let described = Described::from(describe(cluster, &id.into())?);
                Ok(show(output, &described, Described::to_text))
            }
            Self::Abort {
                id: Some(id), output, ..
            } => {
                let facts = json!({ "transactional_id": id });
                Ok(report(output, &facts, fence(cluster, &id.into())?))
            }
            Self::Abort {
                partition: Some((topic, index)),
                start_offset: Some(start_offset),
                output,
                ..
            } => {
                let facts = json!({ "topic": topic, "partition": index, "start_offset": start_offset });
                let text = abort_hanging(cluster, &(topic.into(), index), start_offset)?;
                Ok(report(output, &facts, text))
            }
            Self::Abort { .. } => unreachable!("clap asks for an id, or a partition and an offset"),
        }
    }
}

fn list(cluster: &mut Cluster, states: Vec<String>, output: Output) -> Result<String, ClientError> {
    let request = ListTransactionsRequest {
        state_filters: states.into_iter().map(ByteString::from).collect(),
        ..Default::default()
    };
    let listed: Vec<Listed> = (transactions::list(cluster, &request)?.into_iter())
        .map(|listed| Listed {
            transactional_id: listed.transactional_id.to_string(),
            state: listed.transaction_state.to_string(),
            producer_id: listed.producer_id,
        })
        .collect();
    Ok(show(output, &listed, |listed| {
        let row = |t: &Listed| [t.transactional_id.clone(), t.state.clone(), t.producer_id.to_string()];
        let rows: Vec<_> = listed.iter().map(row).collect();
        table(["transactional id", "state", "producer id"], &rows)
    }))
}

fn list_hanging(cluster: &mut Cluster, topic: Option<ByteString>, output: Output) -> Result<String, ClientError> {
    let topics = match topic {
        Some(topic) => vec![cluster.topic(&topic)?],
        None => cluster.metadata(None)?.topics,
    };
    let partitions = topics.into_iter().flat_map(|topic| {
        let name = topic.name.unwrap_or_default();
        (topic.partitions.into_iter()).map(move |partition| (name.clone(), partition.partition_index))
    });
    let hanging: Vec<Hanging> = (transactions::hanging(cluster, partitions.collect())?.into_iter())
        .map(|open| Hanging {
            topic: open.partition.0.to_string(),
            partition: open.partition.1,
            start_offset: open.start_offset,
            producer_id: open.producer_id,
            producer_epoch: open.producer_epoch,
            last_timestamp: known(open.last_timestamp),
        })
        .collect();
    Ok(show(output, &hanging, |hanging| {
        let row = |t: &Hanging| {
            [
                format!("{}-{}", t.topic, t.partition),
                t.start_offset.to_string(),
                t.producer_id.to_string(),
                t.producer_epoch.to_string(),
                or_dash(t.last_timestamp.map(time_text)),
            ]
        };
        let rows: Vec<_> = hanging.iter().map(row).collect();
        table(
            ["partition", "start offset", "producer id", "epoch", "last record"],
            &rows,
        )
    }))
}

fn describe(cluster: &mut Cluster, id: &ByteString) -> Result<TransactionState, ClientError> {
    transactions::describe(cluster, id)?.ok_or_else(|| {
        let id = escaped(id);
        ClientError::Refused(format!(
            "there is no transactional id {id}: `millrace txn list` shows all"
        ))
    })
}

fn fence(cluster: &mut Cluster, id: &ByteString) -> Result<String, ClientError> {
    let described = describe(cluster, id)?;
    if described.transaction_state != ONGOING {
        return Err(ClientError::Refused(format!(
            "transactional id {} has no transaction to abort: its state is {}",
            escaped(id),
            escaped(&described.transaction_state)
        )));
    }
    transactions::fence(cluster, id, described.transaction_timeout_ms)?;
    Ok(format!(
        "the producer of {} is fenced, and what it had not committed is aborted\n",
        escaped(id)
    ))
}

/// A transaction that its coordinator still has is refused: it might be committed on its other partitions.
fn abort_hanging(cluster: &mut Cluster, partition: &TopicPartition, start_offset: i64) -> Result<String, ClientError> {
    let (topic, index) = partition;
    cluster.partition(topic, *index)?;
    let find = |cluster: &mut Cluster| -> Result<Open, ClientError> {
        let mut open = transactions::open(cluster, BTreeSet::from([partition.clone()]))?.into_iter();
        open.find(|open| open.start_offset == start_offset).ok_or_else(|| {
            ClientError::Refused(format!(
                "{topic}-{index} has no open transaction that starts at offset {start_offset}: `millrace txn list \
                 --hanging` shows those that hang"
            ))
        })
    };
    let open = find(cluster)?;
    if let Some(id) = transactions::owners(cluster, &[open])?.pop().flatten() {
        return Err(ClientError::Refused(format!(
            "the transaction at offset {start_offset} of {topic}-{index} does not hang: `millrace txn abort {}` aborts \
             it on all its partitions",
            escaped(&id)
        )));
    }
    // It may have ended before its coordinator was asked.
    let open = find(cluster)?;
    transactions::abort_on_partition(cluster, &open)?;
    Ok(format!(
        "the transaction at offset {start_offset} of {topic}-{index} is aborted\n"
    ))
}

/// The protocol has -1 for a time that is not known.
fn known(timestamp: i64) -> Option<i64> {
    (timestamp >= 0).then_some(timestamp)
}

impl From<TransactionState> for Described {
    fn from(state: TransactionState) -> Self {
        let partitions = state.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| TransactionPartition {
                topic: topic.topic.to_string(),
                partition: *partition,
            })
        });
        let mut partitions: Vec<TransactionPartition> = partitions.collect();
        partitions.sort();
        Self {
            transactional_id: state.transactional_id.to_string(),
            state: state.transaction_state.to_string(),
            producer_id: state.producer_id,
            producer_epoch: state.producer_epoch,
            timeout_ms: state.transaction_timeout_ms,
            start_timestamp: known(state.transaction_start_time_ms),
            partitions,
        }
    }
}

impl Described {
    fn to_text(&self) -> String {
        let mut text = format!(
            "transactional id {}: {}, producer id {}, epoch {}, timeout {} ms\n",
            escaped(&self.transactional_id),
            escaped(&self.state),
            self.producer_id,
            self.producer_epoch,
            self.timeout_ms
        );
        if let Some(start) = self.start_timestamp {
            text += &format!("its latest transaction began at {}\n", time_text(start));
        }
        if !self.partitions.is_empty() {
            let row = |p: &TransactionPartition| [p.topic.clone(), p.partition.to_string()];
            let rows: Vec<_> = self.partitions.iter().map(row).collect();
            text += &format!("\n{}", table(["topic", "partition"], &rows));
        }
        text
    }
}
