//! Kafka's broker settings (4.4, and 3.9 with ZooKeeper) that have another name or no effect here,
//! so that a `server.properties` can be used as it is.

use std::net::IpAddr;

use millrace_net::address;

use super::{
    restrictions,
    tables::{find_broker_setting, find_group_setting},
    units,
};

/// What a setting of Kafka does here.
pub(super) enum Meaning {
    /// It is another name.
    Alias(&'static Alias),
    /// It describes listeners: `listeners.rs` reads these together.
    Listener,
    /// It is a setting of one listener, without the prefix of [`of_listener`].
    OfListener,
    /// Nothing. Values that would be dangerous to ignore are refused.
    Ignored(Check),
}

/// Fails with the reason, for users, if a value would be dangerous to ignore.
type Check = fn(name: &str, value: &str) -> Result<(), String>;

/// Another name for settings of ours.
pub(super) struct Alias {
    /// Kafka's name.
    pub(super) name: &'static str,
    /// Our names.
    pub(super) of: &'static [&'static str],
    /// Where several names are given for a setting the lowest rank counts. Our own name has rank 0.
    pub(super) rank: u8,
    /// Converts a value; `None` if it leaves the setting unset.
    pub(super) convert: fn(&str) -> Result<Option<String>, String>,
}

const fn alias(
    name: &'static str,
    of: &'static [&'static str],
    rank: u8,
    convert: fn(&str) -> Result<Option<String>, String>,
) -> Alias {
    Alias {
        name,
        of,
        rank,
        convert,
    }
}

const TIMESTAMPS: &[&str] = &[
    "log.message.timestamp.before.max.ms",
    "log.message.timestamp.after.max.ms",
];

/// All aliases.
pub(super) const ALIASES: &[Alias] = &[
    alias("broker.id", &["node.id"], 0, broker_id),
    alias("log.dir", &["data.dir"], 1, one_folder),
    alias("log.dirs", &["data.dir"], 0, one_folder),
    alias(
        "log.flush.scheduler.interval.ms",
        &["log.flush.interval.ms"],
        1,
        unchanged,
    ),
    alias("log.message.timestamp.difference.max.ms", TIMESTAMPS, 1, unchanged),
    alias("log.retention.hours", &["log.retention.ms"], 2, |v| {
        to_ms(v, 3_600_000, true)
    }),
    alias("log.retention.minutes", &["log.retention.ms"], 1, |v| {
        to_ms(v, 60_000, true)
    }),
    alias("log.roll.hours", &["log.roll.ms"], 1, |v| to_ms(v, 3_600_000, false)),
    alias(
        "max.decompressed.message.bytes",
        &["decompress.max.bytes"],
        0,
        unchanged,
    ),
];

/// Settings that describe listeners, with the setting of ours that has the address.
pub(super) const LISTENERS: &[(&str, Option<&str>)] = &[
    ("advertised.listeners", Some("advertise")),
    ("controller.listener.names", None),
    ("listener.security.protocol.map", None),
    ("listeners", Some("kafka.listen")),
];

/// What a setting of Kafka does here; `None` if Kafka has no setting of this name.
pub(super) fn meaning(name: &str) -> Option<Meaning> {
    if let Some(alias) = ALIASES.iter().find(|a| a.name == name) {
        return Some(Meaning::Alias(alias));
    }
    if LISTENERS.iter().any(|(listener, _)| *listener == name) {
        return Some(Meaning::Listener);
    }
    if of_listener(name).is_some() {
        return Some(Meaning::OfListener);
    }
    match name {
        "process.roles" => Some(Meaning::Ignored(check_roles)),
        "sasl.server.max.receive.size" => Some(Meaning::Ignored(restrictions::check_receive_size)),
        _ if name.ends_with("sasl.jaas.config") => Some(Meaning::Ignored(restrictions::check_jaas)),
        _ if restrictions::is_of_broker(name) => Some(Meaning::Ignored(restrictions::check_broker)),
        _ if of_group(name).is_some() => Some(Meaning::Ignored(refuse_of_group)),
        _ if IGNORED.contains(&name) || IGNORED_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) => {
            Some(Meaning::Ignored(|_, _| Ok(())))
        }
        _ => None,
    }
}

/// The setting of groups that a name spells, with or without `group.`, if brokers have no setting of that name.
fn of_group(name: &str) -> Option<&'static str> {
    let entry = find_group_setting(name.strip_prefix("group.").unwrap_or(name))?;
    find_broker_setting(name).is_none().then_some(entry.name)
}

fn refuse_of_group(name: &str, _: &str) -> Result<(), String> {
    let setting = of_group(name).unwrap_or(name);
    let default = format!("group.{setting}");
    let for_all = find_broker_setting(&default).map(|_| format!(", or {default} for all groups"));
    Err(format!(
        "it is a setting of groups: use `millrace config set group GROUP {setting}=VALUE`{}",
        for_all.unwrap_or_default()
    ))
}

/// Whether an invalid value of this setting of ours is ignored, with a warning. Releases without
/// transactions, compaction, tiered storage and the newer groups start with any value, and their
/// configuration files must still work.
pub(super) fn tolerates_invalid(name: &str) -> bool {
    let prefixes = [
        "delegation.token.",
        "errors.deadletterqueue.",
        "group.consumer.",
        "group.share.",
        "group.streams.",
        "log.cleaner.",
        "log.local.",
        "log.remote.",
        "remote.log.manager.",
        "share.",
        "transaction",
    ];
    prefixes.iter().any(|prefix| name.starts_with(prefix))
}

/// Whether a setting decides who may connect, log in or act.
pub(super) fn is_about_security(name: &str) -> bool {
    let words = [
        "acl",
        "authorizer",
        "listener",
        "sasl",
        "security",
        "ssl",
        "tls",
        "users",
    ];
    name == "listeners" || name.split('.').any(|part| words.contains(&part)) && name != "inter.broker.listener.name"
}

/// The listener and the setting in `listener.name.LISTENER.SETTING`.
pub(super) fn of_listener(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix("listener.name.")?.split_once('.')
}

/// Kafka's other names for a setting of ours.
pub(super) fn aliases_of(name: &str) -> impl Iterator<Item = &'static str> {
    let aliases = ALIASES.iter().filter(move |a| a.of.contains(&name)).map(|a| a.name);
    let listeners = LISTENERS
        .iter()
        .filter(move |(_, of)| *of == Some(name))
        .map(|(listener, _)| *listener);
    aliases.chain(listeners)
}

fn unchanged(value: &str) -> Result<Option<String>, String> {
    Ok(Some(value.into()))
}

/// With -1 a Kafka broker gets its id from ZooKeeper.
fn broker_id(value: &str) -> Result<Option<String>, String> {
    Ok((value != "-1").then(|| value.into()))
}

fn one_folder(value: &str) -> Result<Option<String>, String> {
    if value.contains(',') {
        return Err("a node has one folder for all data: name one, or run a node for each disk".into());
    }
    Ok(Some(value.into()))
}

/// Converts a time to milliseconds. Negative ones mean no limit, where `unlimited` allows that.
fn to_ms(value: &str, unit_ms: i64, unlimited: bool) -> Result<Option<String>, String> {
    if units::has_unit(value) {
        return match units::parse_duration(value) {
            Ok(time) if time.is_zero() => Err("expected a time above 0".into()),
            // The setting in milliseconds reads the unit.
            Ok(_) => Ok(Some(value.into())),
            Err(error) => Err(error.to_string()),
        };
    }
    match value.trim().parse::<i32>() {
        Ok(count) if count < 0 && unlimited => Ok(Some("-1".into())),
        Ok(count) if count > 0 => Ok(Some((i64::from(count) * unit_ms).to_string())),
        _ => Err(format!(
            "expected a whole number from 1 to {}{}",
            i32::MAX,
            if unlimited { ", or -1 for no limit" } else { "" }
        )),
    }
}

fn check_roles(_: &str, value: &str) -> Result<(), String> {
    if elements(value).any(|role| role == "broker") {
        Ok(())
    } else {
        Err("every node is a broker; those in peers also form the metadata quorum".into())
    }
}

/// Whether a setting is for a Kafka node that is not alone: it is no controller itself, or
/// controllers or ZooKeeper are elsewhere. `listeners` are those of the node, as NAME://HOST:PORT.
pub(super) fn names_other_nodes(name: &str, value: &str, node_id: &str, listeners: &[&str]) -> bool {
    match name {
        "process.roles" => elements(value).all(|role| role != "controller"),
        // ID@HOST:PORT
        "controller.quorum.voters" => elements(value).any(|voter| voter.split('@').next() != Some(node_id)),
        "controller.quorum.bootstrap.servers" => {
            let addresses = || listeners.iter().filter_map(|listener| listener.split_once("://"));
            let is_here = |server: &str| is_loopback(server) || addresses().any(|(_, own)| own == server);
            elements(value).count() > 1 || !elements(value).all(is_here)
        }
        // HOST:PORT,HOST:PORT/PATH
        "zookeeper.connect" => !elements(value.split('/').next().unwrap_or_default()).all(is_loopback),
        _ => false,
    }
}

/// Whether a server, as HOST:PORT or HOST, is on this machine by its address alone.
pub(super) fn is_loopback(server: &str) -> bool {
    let host = address::split(server).map_or(server, |(host, _)| host);
    host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// The elements of a list that are not empty.
pub(super) fn elements(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|e| !e.is_empty())
}

/// Prefixes of names without effect: logins of brokers, and the tickets that they get for those;
/// ZooKeeper; plug-ins, threads, buffers and timers that Millrace does not have. A name that is a
/// setting of ours has its effect.
const IGNORED_PREFIXES: &[&str] = &[
    "controller.performance.",
    "delegation.token.",
    "errors.deadletterqueue.",
    "group.consumer.",
    "group.coordinator.",
    "group.streams.",
    "internal.metadata.",
    "kafka.metrics.",
    "log.cleaner.",
    "log.local.",
    "log.remote.",
    "metadata.log.",
    "metrics.",
    "password.encoder.",
    "remote.",
    "rlmm.config.",
    "rsm.config.",
    "sasl.kerberos.",
    "sasl.login.",
    "sasl.oauthbearer.assertion.",
    "sasl.oauthbearer.client.credentials.",
    "sasl.oauthbearer.jwks.endpoint.retry.",
    "share.coordinator.",
    "share.fetch.",
    "transaction.",
    "unstable.",
    "zookeeper.",
];

/// Further names without effect. None of them restricts or identifies clients in Kafka, or
/// `restrictions.rs` checks its value first.
pub(super) const IGNORED: &[&str] = &[
    "add.partitions.to.txn.retry.backoff.max.ms",
    "add.partitions.to.txn.retry.backoff.ms",
    "alter.log.dirs.replication.quota.window.num",
    "alter.log.dirs.replication.quota.window.size.seconds",
    "auto.include.jmx.reporter",
    "background.threads",
    "broker.heartbeat.interval.ms",
    "broker.id.generation.enable",
    "control.plane.listener.name",
    "controlled.shutdown.enable",
    "controlled.shutdown.max.retries",
    "controlled.shutdown.retry.backoff.ms",
    "controller.quorum.append.linger.ms",
    "controller.quorum.auto.join.enable",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.election.backoff.max.ms",
    "controller.quorum.fetch.max.bytes",
    "controller.quorum.fetch.snapshot.max.bytes",
    "controller.quorum.fetch.timeout.ms",
    "controller.quorum.request.timeout.ms",
    "controller.quorum.retry.backoff.ms",
    "controller.quorum.voters",
    "controller.quota.window.num",
    "controller.quota.window.size.seconds",
    "controller.socket.timeout.ms",
    "delete.records.purgatory.purge.interval.requests",
    "early.start.listeners",
    "fetch.purgatory.purge.interval.requests",
    "follower.fetch.last.tiered.offset.enable",
    "group.share.assignor.offload.enable",
    "group.share.assignors",
    "group.share.enable",
    "group.share.initialize.retry.interval.ms",
    "group.share.max.groups",
    "group.share.persister.class.name",
    "initial.broker.registration.timeout.ms",
    "inter.broker.listener.name",
    "inter.broker.protocol.version",
    "leader.imbalance.per.broker.percentage",
    "log.dir.failure.timeout.ms",
    "log.flush.offset.checkpoint.interval.ms",
    "log.flush.start.offset.checkpoint.interval.ms",
    "log.index.interval.bytes",
    "log.index.size.max.bytes",
    "log.initial.task.delay.ms",
    "log.message.downconversion.enable",
    "log.message.format.version",
    "log.preallocate",
    "log.roll.jitter.hours",
    "log.roll.jitter.ms",
    "log.segment.delete.delay.ms",
    "max.connection.creation.rate",
    "max.request.partition.size.limit",
    "metadata.max.idle.interval.ms",
    "metadata.max.retention.bytes",
    "metadata.max.retention.ms",
    "metric.reporters",
    "num.io.threads",
    "num.network.threads",
    "num.recovery.threads.per.data.dir",
    "num.replica.alter.log.dirs.threads",
    "num.replica.fetchers",
    "offsets.commit.required.acks",
    "offsets.commit.timeout.ms",
    "offsets.load.buffer.size",
    "offsets.retention.check.interval.ms",
    "offsets.topic.compression.codec",
    "principal.builder.class",
    "producer.id.expiration.check.interval.ms",
    "producer.purgatory.purge.interval.requests",
    "queued.max.request.bytes",
    "queued.max.requests",
    "quota.window.num",
    "quota.window.size.seconds",
    "replica.fetch.backoff.ms",
    "replica.fetch.max.bytes",
    "replica.fetch.min.bytes",
    "replica.fetch.response.max.bytes",
    "replica.fetch.wait.max.ms",
    "replica.high.watermark.checkpoint.interval.ms",
    "replica.socket.receive.buffer.bytes",
    "replica.socket.timeout.ms",
    "replication.quota.window.num",
    "replication.quota.window.size.seconds",
    "request.timeout.ms",
    "reserved.broker.max.id",
    "security.providers",
    "sasl.client.callback.handler.class",
    "sasl.mechanism.controller.protocol",
    "sasl.mechanism.inter.broker.protocol",
    "sasl.oauthbearer.jwt.retriever.class",
    "sasl.oauthbearer.jwt.validator.class",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.scope.claim.name",
    "sasl.oauthbearer.token.endpoint.url",
    "sasl.server.callback.handler.class",
    "sasl.server.max.receive.size",
    "server.max.startup.time.ms",
    "socket.connection.setup.timeout.max.ms",
    "socket.connection.setup.timeout.ms",
    "socket.listen.backlog.size",
    "socket.receive.buffer.bytes",
    "socket.send.buffer.bytes",
    "ssl.allow.dn.changes",
    "ssl.allow.san.changes",
    "ssl.endpoint.identification.algorithm",
    "ssl.engine.factory.class",
    "ssl.keymanager.algorithm",
    "ssl.keystore.type",
    // It limits the version for Java's clients only: a Kafka broker serves all enabled ones.
    "ssl.protocol",
    "ssl.provider",
    "ssl.secure.random.implementation",
    "ssl.trustmanager.algorithm",
    "ssl.truststore.type",
    "telemetry.max.bytes",
    "unclean.leader.election.interval.ms",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aliases_stand_for_settings_that_exist_and_are_none_themselves() {
        let listeners = LISTENERS.iter().filter_map(|(name, of)| Some((*name, (*of)?)));
        let aliases = ALIASES.iter().flat_map(|a| a.of.iter().map(|of| (a.name, *of)));
        for (name, of) in aliases.chain(listeners) {
            assert!(find_broker_setting(of).is_some(), "{name} stands for {of}");
            assert!(find_broker_setting(name).is_none(), "{name} is a setting of ours");
        }
        for name in IGNORED {
            assert!(find_broker_setting(name).is_none(), "{name} is a setting of ours");
        }
    }

    #[test]
    fn times_are_converted_to_milliseconds() {
        for (value, unlimited, ms) in [
            ("168", true, Some("604800000")),
            (" 1 ", true, Some("3600000")),
            ("-1", true, Some("-1")),
            ("-7", true, Some("-1")),
            ("0", true, None),
            ("1.5", true, None),
            ("2147483648", true, None),
            ("2147483647", false, Some("7730941129200000")),
            ("-1", false, None),
        ] {
            let converted = to_ms(value, 3_600_000, unlimited).ok().flatten();
            assert_eq!(converted.as_deref(), ms, "{value}");
        }
    }
}
