//! The waiting and failed jobs of a share group, which only the leaders of its partitions know.

use millrace_broker::share::partitions::jobs::{Jobs, JobsQuery, TopicJobs};
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::{ClientError, tell, terminal::escaped};

use crate::{admin_command, command_line::brokers::ask_all};

/// Sums up the brokers' reports, and prints their warnings. `None` for Apache Kafka and for older versions.
pub(super) fn ask(cluster: &Cluster, group: &str) -> Result<Option<Jobs>, ClientError> {
    let Some(topics) = by_topic(cluster, group)? else {
        return Ok(None);
    };
    for problem in topics.iter().flat_map(TopicJobs::problems) {
        tell(escaped(&problem));
    }
    Ok(Some(Jobs::sum(&topics)))
}

/// The brokers' reports. `None` as for [`ask`].
pub(super) fn by_topic(cluster: &Cluster, group: &str) -> Result<Option<Vec<TopicJobs>>, ClientError> {
    let answers = ask_all(cluster, |_, connection| {
        match admin_command::send::<Vec<TopicJobs>>(connection, &JobsQuery::of(group))? {
            Err(failure) if failure.is_unknown() => Ok(None),
            outcome => outcome.map(Some).map_err(admin_command::refused),
        }
    })?;
    if answers.by_broker.values().all(Option::is_none) {
        return Ok(None);
    }
    for reason in &answers.silent {
        tell(format_args!("the counts of jobs may be too low: {reason}"));
    }
    Ok(Some(TopicJobs::merge(
        answers.by_broker.into_values().flatten().flatten(),
    )))
}
