//! What the variables of Kafka's images ask of a broker's start, beyond its settings. `image/` fills it in, and the
//! server acts on it.

use millrace_cluster::{access::scram::ScramMechanism, controller::topics::NewTopic};
use millrace_net::text::Secret;

#[derive(Clone, Default, Debug)]
pub(crate) struct ImageTasks {
    /// A new cluster begins with these.
    pub(crate) users: Vec<ScramUser>,
    /// Each start creates those that are missing.
    pub(crate) topics: Vec<NewTopic>,
}

#[derive(Clone, Debug)]
pub(crate) struct ScramUser {
    pub(crate) name: String,
    pub(crate) password: Secret,
    pub(crate) mechanism: ScramMechanism,
}
