//! The problems that both `cluster status` and the console report, in the same words.

use crate::metadata::NodeId;

/// Something that needs an operator. Callers may go on with the sentence.
#[derive(Debug, thiserror::Error)]
pub enum ClusterProblem<'a> {
    #[error("the metadata quorum has no leader")]
    NoQuorum,
    #[error("the disk of node {node} hangs or crawls, so it hands its partitions to others")]
    SlowDisk { node: NodeId },
    #[error("node {node} cannot use the object store: {cause}")]
    Store { node: NodeId, cause: &'a str },
}
