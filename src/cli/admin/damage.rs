//! Finds damaged replicas. Only its own node knows of one, so every node is asked.

use std::thread;

use millrace_net::kafka::messages::{DescribeLogDirsRequest, metadata::MetadataResponseBroker};
use serde::Serialize;

use crate::{
    address,
    client::{ClientError, Connection, Target},
    kafka::common::core_dirs::DAMAGED_DIR_SUFFIX,
};

/// A replica whose log has failed or cannot be read, and takes no records.
#[derive(Serialize)]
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
pub(super) fn find(target: &Target, brokers: &[MetadataResponseBroker]) -> (Vec<DamagedReplica>, Vec<UncheckedNode>) {
    let (mut damaged, mut unchecked) = (Vec::new(), Vec::new());
    thread::scope(|scope| {
        let asked: Vec<_> = (brokers.iter())
            .map(|broker| (broker.node_id, scope.spawn(move || ask(target, broker))))
            .collect();
        for (node, asked) in asked {
            match asked.join().expect("asking does not panic") {
                Ok(replicas) => damaged.extend(replicas),
                Err(error) => unchecked.push(UncheckedNode {
                    node,
                    reason: error.to_string(),
                }),
            }
        }
    });
    (damaged, unchecked)
}

fn ask(target: &Target, broker: &MetadataResponseBroker) -> Result<Vec<DamagedReplica>, ClientError> {
    let request = DescribeLogDirsRequest { topics: None };
    let address = address::join(&broker.host, u16::try_from(broker.port).unwrap_or_default());
    let answer = Connection::open(&address, &target.security)?.call(4, &request)?;
    ClientError::check(answer.error_code, None)?;
    let dirs = answer
        .results
        .iter()
        .filter(|dir| dir.log_dir.ends_with(DAMAGED_DIR_SUFFIX));
    let replicas = dirs.flat_map(|dir| &dir.topics).flat_map(|topic| {
        topic.partitions.iter().map(|partition| DamagedReplica {
            topic: topic.name.to_string(),
            partition: partition.partition_index,
            node: broker.node_id,
        })
    });
    Ok(replicas.collect())
}
