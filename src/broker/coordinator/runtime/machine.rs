//! What the runtime needs of a coordinator's state machine.

use bytes::Bytes;
use millrace_engine::kafka_batch::Marker;

/// Identifies a request that waits for its response.
pub type ReplyId = u64;

/// Key and value of a record. A record without a value removes its key.
pub type Record = (Bytes, Option<Bytes>);

/// Id and epoch of the producer whose transaction a batch belongs to.
pub type Producer = (i64, i16);

/// What a state machine has decided. `entry` names the group or transaction that it concerns.
pub enum Output<R> {
    /// Records of a change that the state already has. Later responses wait until they are
    /// committed.
    Records {
        /// The entry that has changed.
        entry: String,
        /// What is appended.
        records: Vec<Record>,
        /// Whether the entry's responses must be revoked if the log refuses the records. Otherwise
        /// they are sent, and a snapshot repairs the log.
        is_essential: bool,
    },
    /// The response to a request.
    Response {
        /// The entry that the request names.
        entry: String,
        /// The request.
        reply: ReplyId,
        /// The response itself.
        response: R,
    },
}

/// The state of one partition of an internal topic. It does no I/O; times are ms of
/// [`Context::monotonic_ms`](crate::shard::context::Context::monotonic_ms).
///
/// Call order: [`load`](Self::load) for each record of the log, [`loaded`](Self::loaded), then
/// requests and [`tick`](Self::tick), each followed by [`poll_output`](Self::poll_output) until it
/// returns `None`. [`unload`](Self::unload) may come at any time, and is the end.
pub trait StateMachine: 'static {
    /// Name of the internal topic.
    const TOPIC: &'static str;
    /// A response that a request waits for.
    type Response: 'static;

    /// Loads a record of the log. After a failed read the log is loaded again from its start.
    fn load(&mut self, key: &[u8], value: Option<&[u8]>, now: i64);

    /// Loads a record of a transactional batch. Returns false if the state skips it.
    fn load_transactional(&mut self, _producer: Producer, _key: &[u8], _value: Option<&[u8]>, _now: i64) -> bool {
        false
    }

    /// Loads a marker of the log.
    fn load_marker(&mut self, _marker: Marker) {}

    /// Notes that the log is loaded again from its start. A state with transactions must forget
    /// what it has loaded, or an early marker would end a later transaction.
    fn load_again(&mut self) {}

    /// Ends loading.
    fn loaded(&mut self, now: i64);

    /// Drops the state, since another instance has it now, and responds to the waiting requests.
    fn unload(&mut self);

    /// Returns the next output, if there is one.
    fn poll_output(&mut self) -> Option<Output<Self::Response>>;

    /// Turns a response that grants something into a refusal: the next instance may not know of it.
    fn revoke(response: &mut Self::Response);

    /// Notes that the log has refused essential records of an entry.
    fn refused(&mut self, entry: &str);

    /// Notes that clients could not be served until `refused_ms`, so their silence until then means nothing.
    fn excuse_clients(&mut self, _refused_ms: i64) {}

    /// Handles the deadlines that have passed.
    fn tick(&mut self, now: i64);

    /// When [`tick`](Self::tick) has to be called next.
    fn next_deadline(&self) -> Option<i64>;

    /// The names of all entries.
    fn entries(&self) -> Vec<String>;

    /// Records from which [`load`](Self::load) restores these entries.
    fn snapshot(&self, entries: &[String]) -> Vec<Record>;

    /// Records that open transactions have written for these entries. They are appended in this
    /// order after the entries' [`snapshot`](Self::snapshot), as transactional batches.
    fn snapshot_transactions(&self, _entries: &[String]) -> Vec<(Producer, Vec<Record>)> {
        Vec::new()
    }
}
