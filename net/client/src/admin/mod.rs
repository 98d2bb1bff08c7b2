//! Creates, deletes and inspects topics, changes the settings of topics and groups, and reads the
//! offsets of groups. `machine.rs` runs the operations of `operations.rs`.

mod machine;
mod operations;

use std::collections::BTreeMap;

pub use self::operations::{NewTopic, OffsetSpec, Setting};
use self::{
    machine::AdminMachine,
    operations::{AdminChange, DescribeTopic, ListOffsets, Resource, Settings},
};
pub use crate::network::{KnownTopic, PartitionPlace};
use crate::{
    calls::{ListTopics, Operation, Outcome},
    config::Config,
    consumer::{Lag, Offsets, ReadLag, ReadOffsets, TopicPartition},
    driver::{AsyncRuntime, Blocking, Driver, Runtime},
    error::Error,
    isolation::Isolation,
};

/// A client for administering topics and groups. Clones share its connections.
///
/// A call retries until [`Config::request_timeout`] has passed, and then fails with
/// [`Error::TimedOut`]. If a response is lost, the retry of a change may report that it has already
/// been made. A call whose future is dropped still runs to its end.
///
/// ```no_run
/// # use millrace_client::{Admin, Config, admin::NewTopic};
/// let admin = Admin::new(&Config::new("localhost:9092"))?;
/// admin.create_topic(&NewTopic::new("orders", 6).setting("retention.ms", "86400000"))?;
/// assert_eq!(admin.describe_topic("orders")?.partitions.len(), 6);
/// # Ok::<(), millrace_client::Error>(())
/// ```
pub struct Admin<R: Runtime = Blocking> {
    driver: Driver<AdminMachine, R>,
}

impl<R: Runtime> Clone for Admin<R> {
    fn clone(&self) -> Self {
        let driver = self.driver.clone();
        Self { driver }
    }
}

impl<R: Runtime> std::fmt::Debug for Admin<R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Admin").finish_non_exhaustive()
    }
}

impl<R: Runtime> Admin<R> {
    /// A client on the given runtime. It connects on the first call.
    ///
    /// # Errors
    /// [`Error::Config`] if a setting is invalid; [`Error::Runtime`] if the background work cannot
    /// start.
    pub fn with_runtime(config: &Config, _runtime: R) -> Result<Self, Error> {
        let driver = Driver::start(config, |network| Ok(AdminMachine::new(network)))?;
        Ok(Self { driver })
    }

    fn start<O: Operation>(&self, operation: O) -> Outcome<O::Output> {
        self.driver.with(|machine, _| machine.start(operation))
    }
}

impl Admin<Blocking> {
    /// A blocking client. It connects on the first call.
    ///
    /// # Errors
    /// [`Error::Config`] if a setting is invalid; [`Error::Runtime`] if the background work cannot
    /// start.
    pub fn new(config: &Config) -> Result<Self, Error> {
        Self::with_runtime(config, Blocking)
    }
}

/// Defines each method twice: blocking, and async.
macro_rules! methods {
    ($($(#[$doc:meta])* fn $name:ident($($argument:ident: $type:ty),*) -> $output:ty = $operation:expr;)*) => {
        impl Admin<Blocking> {$(
            $(#[$doc])*
            pub fn $name(&self, $($argument: $type),*) -> Result<$output, Error> {
                let outcome = self.start($operation);
                self.driver.wait(None, |_, _| outcome.try_recv().ok()).expect("there is no deadline")
            }
        )*}

        impl<R: AsyncRuntime> Admin<R> {$(
            $(#[$doc])*
            pub async fn $name(&self, $($argument: $type),*) -> Result<$output, Error> {
                self.driver.check_runtime()?;
                let outcome = self.start($operation);
                self.driver.wait(None, move |_, _| outcome.try_recv().ok()).await.expect("there is no deadline")
            }
        )*}
    };
}

methods! {
    /// Creates a topic, and waits until its partitions have leaders.
    ///
    /// # Errors
    /// [`Error::Broker`], for example with `TopicAlreadyExists` or `InvalidConfig`.
    fn create_topic(topic: &NewTopic) -> () = AdminChange::create(topic);

    /// Deletes a topic with all its records.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`] if the topic does not exist; [`Error::Broker`] if the broker
    /// refuses.
    fn delete_topic(name: &str) -> () = AdminChange::delete(name);

    /// Raises a topic's number of partitions to `total`, and waits until they have leaders.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`]; [`Error::Broker`] with `InvalidPartitions` if it has as many already.
    fn add_partitions(name: &str, total: i32) -> () = AdminChange::add_partitions(name, total);

    /// Changes some of a topic's settings; `None` restores the default. Other brokers apply the
    /// change a moment later.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`]; [`Error::Broker`] with `InvalidConfig`, and then nothing is changed.
    fn set_topic_settings(name: &str, settings: &[(&str, Option<&str>)]) -> ()
        = AdminChange::settings(Resource::Topic, name, settings);

    /// Changes some of a group's settings, such as `share.auto.offset.reset`; `None` restores the
    /// default. The group need not exist yet. Other brokers apply the change a moment later.
    ///
    /// # Errors
    /// [`Error::Broker`] with `InvalidConfig`, and then nothing is changed.
    fn set_group_settings(group: &str, settings: &[(&str, Option<&str>)]) -> () =
        AdminChange::settings(Resource::Group, group, settings);

    /// The names of the topics that this client may describe, sorted, without internal ones.
    ///
    /// # Errors
    /// [`Error::TimedOut`], or why the cluster rejects this client.
    fn list_topics() -> Vec<String> = ListTopics;

    /// A topic's partitions with their leaders and replicas.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`] if the topic does not exist; [`Error::Broker`] if the broker
    /// refuses.
    fn describe_topic(name: &str) -> KnownTopic = DescribeTopic(name.to_owned());

    /// All settings of a topic by name, including the defaults.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`] if the topic does not exist; [`Error::Broker`] if the broker
    /// refuses.
    fn topic_settings(name: &str) -> BTreeMap<String, Setting> = Settings(Resource::Topic, name.to_owned());

    /// All settings of a group by name, including the defaults.
    ///
    /// # Errors
    /// [`Error::Broker`] if the broker refuses, for example for lack of an ACL.
    fn group_settings(group: &str) -> BTreeMap<String, Setting> = Settings(Resource::Group, group.to_owned());

    /// An offset for each of a topic's partitions, by index.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`] if the topic does not exist; [`Error::Broker`] if the broker
    /// refuses.
    fn list_offsets(name: &str, spec: OffsetSpec) -> Vec<i64> = ListOffsets::new(name, spec);

    /// All committed offsets of a consumer group. A group that does not exist has none.
    ///
    /// # Errors
    /// [`Error::TimedOut`] if no coordinator responds in time; [`Error::Broker`] if it refuses.
    fn committed_offsets(group: &str) -> Offsets = ReadOffsets::all(group);

    /// How far each committed offset of a consumer group is behind the end of its partition, for
    /// members with this isolation. Partitions without a commit, and deleted ones, are left out.
    ///
    /// # Errors
    /// [`Error::TimedOut`], for example while a partition has no leader; [`Error::Broker`].
    fn group_lag(group: &str, isolation: Isolation) -> BTreeMap<TopicPartition, Lag> =
        ReadLag::of_group(group, isolation);
}
