//! Lists that are put together from the responses of all brokers.

use std::{collections::BTreeMap, io, thread};

use millrace_broker::commands::Arguments;
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::{ClientError, Connection, terminal};
use serde::de::DeserializeOwned;

use crate::admin_command;

/// Brokers that are asked at the same time.
const AT_ONCE: usize = 64;

/// The brokers' responses.
pub(super) struct Answers<T> {
    pub(super) by_broker: BTreeMap<i32, T>,
    /// For each broker that did not respond, a phrase that names it and the reason.
    pub(super) silent: Vec<String>,
}

/// Asks all brokers of the latest metadata at the same time, so that the waits for those that hang
/// do not add up.
pub(super) fn ask_each<T: Send>(
    cluster: &Cluster,
    ask: impl Fn(i32, &mut Connection) -> Result<T, ClientError> + Sync,
) -> BTreeMap<i32, Result<T, ClientError>> {
    let ask = |broker: i32| ask(broker, &mut cluster.open(broker)?);
    let mut results = BTreeMap::new();
    for some in cluster.brokers().chunks(AT_ONCE) {
        thread::scope(|scope| {
            let asked: Vec<_> = some.iter().map(|broker| scope.spawn(|| ask(*broker))).collect();
            let answered = (asked.into_iter()).map(|asked| asked.join().expect("asking does not panic"));
            results.extend(some.iter().copied().zip(answered));
        });
    }
    results
}

/// As [`ask_each`], but fails if a broker refuses.
pub(super) fn ask_all<T: Send>(
    cluster: &Cluster,
    ask: impl Fn(i32, &mut Connection) -> Result<T, ClientError> + Sync,
) -> Result<Answers<T>, ClientError> {
    let mut answers = Answers {
        by_broker: BTreeMap::new(),
        silent: Vec::new(),
    };
    for (broker, result) in ask_each(cluster, ask) {
        match result {
            Ok(answer) => _ = answers.by_broker.insert(broker, answer),
            Err(error @ ClientError::Advertised { .. }) => answers.silent.push(error.to_string()),
            Err(error) if error.passes() => answers.silent.push(format!("broker {broker}: {error}")),
            Err(error) => return Err(error),
        }
    }
    Ok(answers)
}

/// Sends an administrative command to all brokers. One that refuses it counts as silent.
pub(super) fn command_all<T: DeserializeOwned + Send>(
    cluster: &Cluster,
    command: &(impl Arguments + Sync),
) -> Result<Answers<T>, ClientError> {
    let outcomes = ask_all(cluster, |_, connection| admin_command::send(connection, command))?;
    let mut answers = Answers {
        by_broker: BTreeMap::new(),
        silent: outcomes.silent,
    };
    for (broker, outcome) in outcomes.by_broker {
        match outcome {
            Ok(answer) => _ = answers.by_broker.insert(broker, answer),
            Err(failure) => (answers.silent).push(format!("broker {broker}: {}", admin_command::refused(failure))),
        }
    }
    Ok(answers)
}

/// Returns the text of a list of `things` if it is complete. Otherwise prints it, and fails with the
/// reasons why some are `missing`.
pub(super) fn complete(text: String, things: &str, missing: &[String]) -> Result<String, ClientError> {
    if missing.is_empty() {
        return Ok(text);
    }
    // The error matters more than a failure to print.
    _ = terminal::write(io::stdout(), &text);
    let reasons = missing.join("; ");
    Err(ClientError::Refused(format!("some {things} may be missing: {reasons}")))
}
