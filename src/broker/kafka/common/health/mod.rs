//! The one verdict on health. Nodes report facts, and [`ClusterFacts::problems`] judges them for both
//! `millrace cluster status` and the console.

mod node;
mod problems;
mod saturation;

pub use millrace_cluster::sight::Sight;
pub use node::{HealthQuery, HealthReport, NodeNotices, OfflineParts, ShardHealth, visible_jobs};
pub use problems::{ClusterFacts, ClusterProblem, job_problems};
