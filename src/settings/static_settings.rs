//! Broker settings as they are after the start, and the typed settings that the broker's code
//! reads.

use std::{collections::BTreeMap, fmt, sync::Arc};

use millrace_runtime::IoDriver;

use super::{
    choices::{AdminProtocol, SaslMechanism, SecurityProtocol, SslClientAuth},
    container_tasks::ContainerTasks,
    entries::BrokerSettings,
    kerberos::{self, KerberosSettings},
    tables::{Scope, SettingRow, find_broker_setting, find_topic_setting},
    topic_entries::TopicSettings,
    users::ListenerUsers,
};

pub(super) const MECHANISMS: &str = "sasl.enabled.mechanisms";
const NO_GSSAPI: &str = "it needs a SASL listener with GSSAPI in sasl.enabled.mechanisms";

/// Broker settings from file, environment and command line, as checked text. DescribeConfigs
/// reports it; everything else reads typed settings, such as [`BrokerSettings`]. Passwords and keys
/// are exposed only as secrets in those types.
#[derive(Clone, Default)]
pub struct StaticSettings {
    set: BTreeMap<&'static str, String>,
    /// Defaults that depend on this host.
    host_defaults: BTreeMap<&'static str, String>,
    ignored: Vec<String>,
    invalid: Vec<String>,
    stops_cleaner: bool,
    /// Warnings about settings that do take effect.
    pub cautions: Vec<String>,
    /// The listeners for clients by name, each with the settings in which it differs.
    listeners: Vec<(String, BTreeMap<&'static str, String>)>,
    /// By the index of a listener that offers GSSAPI.
    kerberos: BTreeMap<usize, Arc<KerberosSettings>>,
    /// By the index of a listener that has its own users.
    users: BTreeMap<usize, Arc<ListenerUsers>>,
    /// `None` outside the container image.
    pub image: Option<ImageUse>,
    pub container_tasks: ContainerTasks,
    /// The value of `zookeeper.connect`, if it has only loopback addresses and `peers` is empty.
    pub local_zookeeper: Option<String>,
}

/// The product that the settings of a container are written for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ImageUse {
    Own,
    ForKafka,
}

impl fmt::Debug for StaticSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.given()).finish()
    }
}

/// How much a listener asks of its clients.
fn strictness(settings: &BrokerSettings) -> u8 {
    match settings.security_protocol {
        SecurityProtocol::Plaintext => 0,
        SecurityProtocol::Ssl => 1,
        SecurityProtocol::SaslPlaintext => 2,
        SecurityProtocol::SaslSsl => 3,
    }
}

impl StaticSettings {
    pub(super) fn new(
        set: BTreeMap<&'static str, String>,
        ignored: Vec<String>,
        listeners: Vec<(String, BTreeMap<&'static str, String>)>,
    ) -> Self {
        Self {
            set,
            ignored,
            listeners,
            ..Self::default()
        }
    }

    pub(super) fn in_image(mut self, image: ImageUse, unused: Vec<String>) -> Self {
        self.image = Some(image);
        self.ignored.extend(unused);
        self
    }

    pub(super) fn with_invalid(self, invalid: Vec<String>, stops_cleaner: bool) -> Self {
        Self {
            invalid,
            stops_cleaner,
            ..self
        }
    }

    /// Checks and keeps the settings of the listeners that offer GSSAPI. The error has the name of
    /// a listener, and the reason for users.
    pub(super) fn read_kerberos(&mut self) -> Result<(), (String, String)> {
        let mut all = BTreeMap::new();
        for (index, (listener, own)) in self.listeners.iter().enumerate() {
            let value = |name| own.get(name).map_or_else(|| self.value(name), String::as_str);
            let mut mechanisms = value(MECHANISMS).split(',');
            if value("security.protocol").starts_with("SASL_") && mechanisms.any(|m| m == SaslMechanism::Gssapi.name())
            {
                let settings = KerberosSettings::new(listener, BrokerSettings::read(value));
                all.insert(index, Arc::new(settings.map_err(|reason| (listener.clone(), reason))?));
            } else {
                let unused = own.keys().filter(|name| kerberos::is_setting(name));
                self.ignored
                    .extend(unused.map(|name| format!("{name} for {listener} ({NO_GSSAPI})")));
            }
        }
        let unused = self
            .set
            .keys()
            .filter(|name| all.is_empty() && kerberos::is_setting(name));
        self.ignored.extend(unused.map(|name| format!("{name} ({NO_GSSAPI})")));
        self.kerberos = all;
        Ok(())
    }

    /// The Kerberos settings of the listener with this index, if it offers GSSAPI.
    pub fn kerberos(&self, listener: usize) -> Option<&Arc<KerberosSettings>> {
        self.kerberos.get(&listener)
    }

    pub(super) fn set_users(&mut self, listener: usize, users: ListenerUsers) {
        self.users.insert(listener, Arc::new(users));
    }

    /// Whether the listener with this index has at least one user of its own.
    pub fn has_users(&self, listener: usize) -> bool {
        self.users(listener).is_some_and(|users| !users.is_empty())
    }

    /// The users who can log in with PLAIN at the listener with this index, if they are not the cluster's.
    pub fn users(&self, listener: usize) -> Option<&Arc<ListenerUsers>> {
        self.users.get(&listener)
    }

    /// Whether a listener offers PLAIN without TLS because a file for Kafka names its users.
    pub fn implies_plain_without_tls(&self, listener: usize) -> bool {
        const NAME: &str = "sasl.plain.without.tls";
        self.image == Some(ImageUse::ForKafka)
            && self.has_users(listener)
            && !self.is_set(NAME)
            && !self.listeners[listener].1.contains_key(NAME)
    }

    /// The listeners for clients by name, each with the settings that count for it.
    #[must_use]
    pub fn listeners(&self) -> Vec<(String, BrokerSettings)> {
        let listeners = self.listeners.iter().map(|(name, own)| {
            let value = |name| own.get(name).map_or_else(|| self.value(name), String::as_str);
            (name.clone(), BrokerSettings::read(value))
        });
        listeners.collect()
    }

    /// The settings that protect the address of metrics and the console. Without
    /// `admin.security.protocol` they are those of the listener that asks most of its clients,
    /// since others may be for this host only; with it, those of the first listener.
    #[must_use]
    pub fn of_admin(&self) -> BrokerSettings {
        let own = self.broker(|_| None);
        let mut all = self.listeners().into_iter().map(|(_, settings)| settings);
        let found = match own.admin_security_protocol {
            AdminProtocol::AsClients => all.max_by_key(strictness),
            _ => all.next(),
        };
        found.unwrap_or(own)
    }

    /// The settings that protect `registry.listen`: those of the listener that asks most of its
    /// clients, among the listeners with `registry.security.protocol` if there are any.
    #[must_use]
    pub fn of_registry(&self) -> BrokerSettings {
        let wanted = match self.broker(|_| None).registry_security_protocol {
            AdminProtocol::AsClients => None,
            AdminProtocol::Plaintext => Some(SecurityProtocol::Plaintext),
            AdminProtocol::Ssl => Some(SecurityProtocol::Ssl),
            AdminProtocol::SaslSsl => Some(SecurityProtocol::SaslSsl),
        };
        let rank = |settings: &BrokerSettings| {
            let is_wanted = Some(settings.security_protocol) == wanted;
            let needs_certificate = settings.ssl_client_auth == SslClientAuth::Required;
            (is_wanted, strictness(settings), needs_certificate)
        };
        let all = self.listeners().into_iter().map(|(_, settings)| settings);
        let mut found = all.max_by_key(rank).unwrap_or_else(|| self.broker(|_| None));
        found.security_protocol = wanted.unwrap_or(found.security_protocol);
        found
    }

    /// Kafka's settings that were given and have no effect.
    #[must_use]
    pub fn ignored(&self) -> &[String] {
        &self.ignored
    }

    /// What is wrong with each value that was given, is invalid, and does not stop the start.
    #[must_use]
    pub fn invalid(&self) -> &[String] {
        &self.invalid
    }

    /// Whether a `log.cleaner.*` value is invalid. The default might remove records that were meant
    /// to stay.
    #[must_use]
    pub fn stops_cleaner(&self) -> bool {
        self.stops_cleaner
    }

    /// The settings that were given, with their values, or `[hidden]` for passwords and keys.
    pub fn given(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.set.keys().map(|name| (*name, self.get(name)))
    }

    /// Replaces the default of a setting on this host.
    ///
    /// # Panics
    /// If there is no such broker setting, or it does not take the value.
    pub fn set_host_default(&mut self, name: &str, value: &str) {
        let entry = entry(name);
        let value = entry
            .check(value)
            .unwrap_or_else(|e| panic!("default on this host: {e}"));
        self.host_defaults.insert(entry.name, value);
    }

    /// Value of a setting, or `[hidden]` for a password or key.
    ///
    /// # Panics
    /// If there is no such broker setting.
    #[must_use]
    pub fn get(&self, name: &str) -> &str {
        entry(name).kind.shown(self.value(name))
    }

    fn value(&self, name: &str) -> &str {
        self.set.get(name).map_or_else(|| self.default_of(name), String::as_str)
    }

    /// Default of a setting on this host.
    ///
    /// # Panics
    /// If there is no such broker setting.
    #[must_use]
    pub fn default_of(&self, name: &str) -> &str {
        (self.host_defaults.get(name)).map_or_else(|| entry(name).default, String::as_str)
    }

    /// The driver that the setting `runtime` names; `None` for `auto`.
    #[must_use]
    pub fn io_driver(&self) -> Option<IoDriver> {
        IoDriver::ALL
            .iter()
            .copied()
            .find(|driver| driver.name() == self.get("runtime"))
    }

    /// Whether file, environment or command line give a value.
    #[must_use]
    pub fn is_set(&self, name: &str) -> bool {
        self.set.contains_key(name)
    }

    /// Typed settings of this broker. `dynamic` gives the values that were set while it runs, if
    /// there are any.
    #[must_use]
    pub fn broker<'a>(&'a self, dynamic: impl Fn(&str) -> Option<&'a str>) -> BrokerSettings {
        BrokerSettings::read(|name| self.in_force(name, &dynamic))
    }

    /// Typed settings of a topic. `configured` gives the values that were set on the topic.
    ///
    /// A value that this version does not know, as another version on another node may have taken
    /// it, counts as not set.
    #[must_use]
    pub fn topic<'a>(&'a self, configured: impl Fn(&str) -> Option<&'a str>) -> TopicSettings {
        self.topic_with_defaults(configured, |_| None)
    }

    /// As [`topic`](Self::topic), where `dynamic` gives the broker settings that were set at run
    /// time: some are defaults of topic settings.
    #[must_use]
    pub(crate) fn topic_with_defaults<'a>(
        &'a self,
        configured: impl Fn(&str) -> Option<&'a str>,
        dynamic: impl Fn(&str) -> Option<&'a str>,
    ) -> TopicSettings {
        TopicSettings::read(|name| {
            let of_topic = configured(name).filter(|value| topic_entry(name).check(value).is_ok());
            of_topic.unwrap_or_else(|| self.topic_default(name, &dynamic))
        })
    }

    /// The checked text of a topic setting that the topic does not have itself.
    pub(super) fn topic_default<'a>(&'a self, name: &str, dynamic: impl Fn(&str) -> Option<&'a str>) -> &'a str {
        let entry = topic_entry(name);
        match entry.scope {
            Scope::Topic { broker: Some(broker) } => self.in_force(broker, dynamic),
            _ => entry.default,
        }
    }

    pub(super) fn in_force<'a>(&'a self, name: &str, dynamic: impl Fn(&str) -> Option<&'a str>) -> &'a str {
        let of_run_time = dynamic(name).filter(|value| entry(name).is_dynamic() && entry(name).check(value).is_ok());
        of_run_time.unwrap_or_else(|| self.value(name))
    }
}

fn entry(name: &str) -> &'static SettingRow {
    find_broker_setting(name).unwrap_or_else(|| panic!("no broker setting {name}"))
}

fn topic_entry(name: &str) -> &'static SettingRow {
    find_topic_setting(name).unwrap_or_else(|| panic!("no topic setting {name}"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use millrace_cluster::metadata::{Image, NodeId};

    use super::*;
    use crate::{
        choices::{CleanupPolicy, CompressionType},
        tables::{broker_settings, topic_settings},
        value::{ByteSize, ValueKind},
    };

    fn set(values: &[(&'static str, &str)]) -> StaticSettings {
        let set = values.iter().map(|(name, value)| (*name, (*value).to_owned()));
        StaticSettings::new(set.collect(), Vec::new(), Vec::new())
    }

    /// The smallest and the largest number, and every word, that a kind allows.
    fn extremes(kind: ValueKind) -> Vec<String> {
        match kind {
            ValueKind::Int(min, max) | ValueKind::Long(min, max) => vec![min.to_string(), max.to_string()],
            ValueKind::IntOr(other, min, max) => [other, min, max].map(|n| n.to_string()).into(),
            ValueKind::OneOf(words) | ValueKind::ListOf(words) => words.iter().map(|w| (*w).to_owned()).collect(),
            _ => Vec::new(),
        }
    }

    #[test]
    fn types_hold_every_value_that_the_registry_allows() {
        for entry in broker_settings() {
            for value in extremes(entry.kind) {
                let given = set(&[(entry.name, &value)]);
                let _ = given.broker(|_| None);
            }
        }
        let defaults = set(&[]).topic_defaults(&Image::default(), NodeId(0));
        for entry in topic_settings() {
            for value in extremes(entry.kind) {
                let _ = defaults.with_own([(entry.name, &*value)].into_iter());
                let _ = StaticSettings::default().topic(|name| (name == entry.name).then_some(&value));
            }
        }
    }

    #[test]
    fn a_topic_has_its_own_settings_before_the_defaults_of_the_broker() {
        let broker = set(&[("log.retention.ms", "5"), ("log.segment.bytes", "65536")]);
        let topic = broker.topic(|name| match name {
            "retention.ms" => Some("-1"),
            "cleanup.policy" => Some(""),
            "compression.type" => Some("brotli"),
            _ => None,
        });
        assert_eq!(topic.retention, None);
        assert_eq!(topic.segment_bytes, ByteSize(65536));
        assert_eq!(topic.cleanup_policy, []);
        assert_eq!(topic.compression_type, CompressionType::Producer, "of a newer version");
        let unset = broker.topic(|_| None);
        assert_eq!(unset.retention, Some(Duration::from_millis(5)));
        assert_eq!(unset.cleanup_policy, [CleanupPolicy::Delete]);
    }

    #[test]
    fn the_word_that_earlier_releases_stored_for_backups_is_read() {
        let broker = set(&[]);
        let auto = |name: &str| name.ends_with("remote.storage.backup").then_some("auto");
        let _ = broker.topic_with_defaults(auto, |_| None);
        let _ = broker.topic_with_defaults(|_| None, auto);
    }

    #[test]
    fn defaults_of_topics_change_while_the_broker_runs() {
        let broker = set(&[("log.cleaner.delete.retention.ms", "5")]);
        let topic = broker.topic_with_defaults(
            |name| (name == "min.compaction.lag.ms").then_some("1"),
            |name| name.ends_with(".ms").then_some("7"),
        );
        assert_eq!(topic.delete_retention, Duration::from_millis(7));
        assert_eq!(topic.min_compaction_lag, Duration::from_millis(1), "the topic's own");
        assert_eq!(topic.segment, Duration::from_millis(7));
    }

    #[test]
    fn only_dynamic_settings_change_while_the_broker_runs() {
        let settings = set(&[("num.partitions", "3")]);
        let changed = settings.broker(|name| match name {
            "num.partitions" => Some("9"),
            "leader.replication.throttled.rate" => Some("1000"),
            _ => None,
        });
        assert_eq!(
            (changed.num_partitions, changed.leader_replication_throttled_rate),
            (3, 1000)
        );
    }

    #[test]
    fn a_default_of_the_host_gives_way_to_a_value() {
        let mut settings = set(&[]);
        settings.set_host_default("memory", "128MiB");
        assert_eq!((settings.get("memory"), settings.is_set("memory")), ("128MiB", false));
        let mut settings = set(&[("memory", "2GiB")]);
        settings.set_host_default("memory", "128MiB");
        assert_eq!(
            (settings.get("memory"), settings.default_of("memory")),
            ("2GiB", "128MiB")
        );
    }
}
