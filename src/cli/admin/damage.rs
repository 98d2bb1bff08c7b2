//! Finds damaged replicas. Only a replica's own node knows of its damage, so every node is asked.

use millrace_broker::kafka::common::core_dirs::{DAMAGED_DIR_SUFFIX, damaged_offsets_of};
use millrace_cli_common::requests::rights::{Operation, check_right};
use millrace_client::requests::{ClientError, Connection, Target};
use millrace_net::kafka::messages::{DescribeLogDirsRequest, metadata::MetadataResponseBroker};
use serde::Serialize;

use super::snapshot::ask_each;

/// Ranges of offsets that the text names for one replica.
const NAMED_MAX: usize = 5;

/// The damage that the nodes report.
#[derive(Serialize, Default)]
pub(super) struct Damage {
    pub damaged: Vec<DamagedReplica>,
    damaged_offsets: Vec<DamagedOffsets>,
    /// Nodes that are up, and did not say whether they have damaged replicas.
    pub unchecked: Vec<UncheckedNode>,
}

/// Offsets that a replica cannot read.
#[derive(Serialize)]
struct DamagedOffsets {
    #[serde(flatten)]
    replica: DamagedReplica,
    first_offset: i64,
    last_offset: i64,
}

/// A replica whose log has failed, or has a damaged segment.
#[derive(Serialize, PartialEq, Eq)]
pub(super) struct DamagedReplica {
    pub topic: String,
    pub partition: i32,
    pub node: i32,
}

/// A node that could not be asked.
#[derive(Serialize)]
pub(super) struct UncheckedNode {
    pub node: i32,
    pub reason: String,
}

/// Asks these brokers, all at the same time.
pub(super) fn find(target: &Target, brokers: &[MetadataResponseBroker]) -> Damage {
    let mut all = Damage::default();
    for (node, result) in ask_each(target, brokers, ask) {
        match result {
            Ok(mut found) => {
                all.damaged.append(&mut found.damaged);
                all.damaged_offsets.append(&mut found.damaged_offsets);
            }
            Err(error) => all.unchecked.push(UncheckedNode {
                node,
                reason: error.to_string(),
            }),
        }
    }
    all
}

fn ask(node: i32, client: &mut Connection) -> Result<Damage, ClientError> {
    let request = DescribeLogDirsRequest { topics: None };
    let answer = client.call(4, &request)?;
    check_right("the replicas", answer.error_code, Operation::Describe)?;
    let mut found = Damage::default();
    for dir in &answer.results {
        let replicas = dir.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| DamagedReplica {
                topic: topic.name.to_string(),
                partition: partition.partition_index,
                node,
            })
        });
        if dir.log_dir.ends_with(DAMAGED_DIR_SUFFIX) {
            found.damaged.extend(replicas);
        } else if let Some(offsets) = damaged_offsets_of(&dir.log_dir) {
            found.damaged_offsets.extend(replicas.map(|replica| DamagedOffsets {
                replica,
                first_offset: *offsets.start(),
                last_offset: *offsets.end(),
            }));
        }
    }
    found.damaged_offsets.sort_by_key(|offsets| offsets.first_offset);
    Ok(found)
}

impl Damage {
    /// One line about a damaged replica.
    pub(super) fn describe(&self, replica: &DamagedReplica) -> String {
        let DamagedReplica { topic, partition, node } = replica;
        let mut own = self
            .damaged_offsets
            .iter()
            .filter(|offsets| offsets.replica == *replica);
        let named = own.by_ref().take(NAMED_MAX);
        let named: Vec<String> = named.map(|o| format!("{}-{}", o.first_offset, o.last_offset)).collect();
        let offsets = match (named.is_empty(), own.next()) {
            (true, _) => String::new(),
            (false, None) => format!(": offsets {}", named.join(", ")),
            (false, Some(_)) => format!(": offsets {} and more", named.join(", ")),
        };
        format!("damaged: {topic}-{partition} on node {node}, whose log says why{offsets}")
    }

    /// What to do, if any offsets are damaged.
    pub(super) fn advice(&self) -> Option<&'static str> {
        (!self.damaged_offsets.is_empty()).then_some(
            "damaged offsets are repaired as soon as another replica has them: start the nodes that are down. If none \
             has them, save the records before them (`millrace log export`), and delete all up to the damage's end \
             (`millrace topic trim`). If tiered storage has them, lower local.retention.ms instead",
        )
    }
}
