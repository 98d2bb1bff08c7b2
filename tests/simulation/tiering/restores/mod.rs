//! Restore points, and what is restored from them.
//!
//! Transactional producers write to a tiered and a compacted topic, and an exactly-once job copies their records
//! (`clients.rs`). `operator.rs` sends the steps of the commands. A [`site::Site`] is a cluster that may share its store
//! with another. `history.rs` loses a cluster amid faults and restores it, and `scenarios.rs` has the scripts.
//!
//! Checked all the time (`audit.rs`): the store has every object that a point of the newest backup needs.
//!
//! And after a restore (`ledger.rs`), by a `read_committed` consumer:
//!
//! 1. A transaction is whole or absent, and absent unless its producer has asked for a commit.
//! 2. What was committed before a completed `backup now` is there, unless an earlier point was chosen.
//! 3. The job has one copy of each input below its offsets, and no other copy. Its next input is not deleted,
//!    except where `docs/guides/backups.md` allows that.

mod audit;
mod clients;
mod deletions;
pub(crate) mod history;
mod ledger;
mod operator;
mod scenarios;
mod site;

use millrace_cluster::metadata::MetadataRecord;
use uuid::Uuid;

use super::TIERED;
use crate::{
    exactly_once,
    node::{self, TABLE_NAME, TOPIC_NAME},
    plan::Plan,
};

type Outcome<T = ()> = Result<T, String>;

/// A topic's name and a partition's index. A topic that is restored alone gets another id.
type Place = (&'static str, u32);

/// A tiered partition without transactions.
const EVENTS: Place = ("events", 0);
/// The partitions that the job reads.
const INPUTS: [Place; 4] = [(TOPIC_NAME, 0), (TOPIC_NAME, 1), (TOPIC_NAME, 2), EVENTS];
/// The job's copies. The key of each is the number of its input.
const OUTPUT: Place = ("output", 0);
/// A compacted partition, in which transactions replace values.
const STATE: Place = (TABLE_NAME, 0);
/// The job's group and transactional id.
const JOB: &str = "job";

const RETENTION: &str = "remote.storage.backup.retention.ms";

fn places() -> impl Iterator<Item = Place> {
    INPUTS.into_iter().chain([OUTPUT, STATE])
}

/// The topics beside the one that every history has. The output is compacted or, without that, backed up.
fn topics(compacts_output: bool) -> Vec<MetadataRecord> {
    let small = ("segment.bytes", "16384");
    let output = match compacts_output {
        true => ("cleanup.policy", "compact"),
        false => ("remote.storage.backup", "true"),
    };
    [
        exactly_once::founding(),
        node::topic(Uuid::from_u128(40), EVENTS.0, 1, &[TIERED[0], TIERED[1], small]),
        node::topic(Uuid::from_u128(41), OUTPUT.0, 1, &[output, small]),
    ]
    .concat()
}

/// A cluster with a store that keeps its objects, and with the topics of the clients.
fn with_topics(mut plan: Plan, compacts_output: bool) -> Plan {
    plan.spares_objects = true;
    (plan.tiered().with(topics(compacts_output))).set("transaction.state.log.num.partitions", 2)
}
