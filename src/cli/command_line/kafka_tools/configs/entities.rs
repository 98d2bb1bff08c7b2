//! The flags by which `kafka-configs` names what has the settings.

use clap::{ArgAction, ArgMatches, builder::NonEmptyStringValueParser};
use millrace_client::requests::ClientError;

use crate::command_line::{config::ResourceKind, kafka_tools::tool::refused};

pub(super) const SET_LEVEL: &str = "Set the broker's logging.level with --broker ID --add-config";
pub(super) const NO_METRICS: &str = "Leave it out: Millrace collects no metrics from clients";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EntityType {
    Topic,
    Broker,
    Group,
    User,
    Client,
    Ip,
}

impl EntityType {
    const ALL: [Self; 6] = [
        Self::Topic,
        Self::Broker,
        Self::Group,
        Self::User,
        Self::Client,
        Self::Ip,
    ];

    pub(super) fn singular(self) -> &'static str {
        match self {
            Self::Topic => "topic",
            Self::Broker => "broker",
            Self::Group => "group",
            Self::User => "user",
            Self::Client => "client",
            Self::Ip => "ip",
        }
    }

    /// `None` for the types that have quotas instead of settings.
    pub(super) fn resource(self) -> Option<ResourceKind> {
        match self {
            Self::Topic => Some(ResourceKind::Topic),
            Self::Broker => Some(ResourceKind::Broker),
            Self::Group => Some(ResourceKind::Group),
            Self::User | Self::Client | Self::Ip => None,
        }
    }

    fn parse(plural: &str) -> Result<Self, &'static str> {
        let found = (Self::ALL.into_iter()).find(|kind| plural.strip_suffix('s') == Some(kind.singular()));
        found.ok_or(match plural {
            "broker-loggers" => SET_LEVEL,
            "client-metrics" => NO_METRICS,
            _ => "write topics, brokers, groups, users, clients or ips",
        })
    }
}

#[derive(Clone, PartialEq, Eq)]
pub(super) enum Name {
    Exact(String),
    /// What applies to the entities that have no value of their own.
    Default,
    /// No name was given.
    Any,
}

impl Name {
    pub(super) fn exact(&self) -> Option<&str> {
        match self {
            Self::Exact(name) => Some(name),
            Self::Default | Self::Any => None,
        }
    }
}

pub(super) struct Entity {
    pub(super) kind: EntityType,
    pub(super) name: Name,
}

/// The flags that name entities. An empty name is refused, because requests use it for the default.
#[derive(clap::Args)]
pub(super) struct Entities {
    /// topics, brokers, groups, users, clients or ips. A quota may have both users and clients.
    #[arg(long, value_name = "TYPE", value_parser = EntityType::parse)]
    entity_type: Vec<EntityType>,
    /// Name for the --entity-type in the same position.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    entity_name: Vec<String>,
    /// Instead of --entity-name: the default of all brokers, users, clients or addresses.
    #[arg(long, action = ArgAction::Append, num_args = 0, default_missing_value = "true")]
    entity_default: Vec<bool>,
    /// Short for --entity-type topics --entity-name NAME.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    topic: Option<String>,
    /// The same for a broker.
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    broker: Option<String>,
    /// The same for a group.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// The same for a user.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    user: Option<String>,
    /// The same for a client id.
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    client: Option<String>,
    /// The same for an IP address.
    #[arg(long, value_name = "ADDRESS", value_parser = NonEmptyStringValueParser::new())]
    ip: Option<String>,
    /// Short for --entity-type brokers --entity-default.
    #[arg(long)]
    broker_defaults: bool,
    /// The same for users.
    #[arg(long)]
    user_defaults: bool,
    /// The same for client ids.
    #[arg(long)]
    client_defaults: bool,
    /// The same for IP addresses.
    #[arg(long)]
    ip_defaults: bool,
}

impl Entities {
    /// One entity, or a user and a client id. `matches` has the order of the flags.
    pub(super) fn list(&self, matches: &ArgMatches) -> Result<Vec<Entity>, ClientError> {
        let mut entities = self.by_position(matches)?;
        if entities.is_empty() {
            entities = self.by_short_flags();
        } else if !self.by_short_flags().is_empty() {
            return Err(refused("use either --entity-type or flags such as --topic, not both"));
        }
        let kinds: Vec<_> = entities.iter().map(|entity| entity.kind).collect();
        match kinds[..] {
            [] => Err(refused(
                "name what has the settings, with --entity-type or a flag such as --topic",
            )),
            [EntityType::Topic | EntityType::Group] if entities[0].name == Name::Default => Err(refused(
                "topics and groups have no --entity-default: their defaults are settings of brokers",
            )),
            [_] | [EntityType::User, EntityType::Client] | [EntityType::Client, EntityType::User] => Ok(entities),
            _ => Err(refused("only the types users and clients can be given together")),
        }
    }

    fn by_position(&self, matches: &ArgMatches) -> Result<Vec<Entity>, ClientError> {
        let positions = |id| matches.indices_of(id).into_iter().flatten();
        let exact = positions("entity_name").zip(self.entity_name.iter().cloned().map(Name::Exact));
        let defaults = positions("entity_default").zip(self.entity_default.iter().map(|_| Name::Default));
        let mut names: Vec<_> = exact.chain(defaults).collect();
        if names.len() > self.entity_type.len() {
            return Err(refused(
                "each --entity-name and --entity-default needs its own --entity-type",
            ));
        }
        names.sort_by_key(|(position, _)| *position);
        let mut names = names.into_iter().map(|(_, name)| name);
        let entity = |kind: &EntityType| Entity {
            kind: *kind,
            name: names.next().unwrap_or(Name::Any),
        };
        Ok(self.entity_type.iter().map(entity).collect())
    }

    /// In the order in which Kafka's tool takes them, since its output names the first.
    fn by_short_flags(&self) -> Vec<Entity> {
        let exact = |name: &Option<String>| name.clone().map(Name::Exact);
        let default = |is_given: bool| is_given.then_some(Name::Default);
        let flags = [
            (EntityType::Topic, exact(&self.topic)),
            (EntityType::Client, exact(&self.client)),
            (EntityType::User, exact(&self.user)),
            (EntityType::Broker, exact(&self.broker)),
            (EntityType::Ip, exact(&self.ip)),
            (EntityType::Group, exact(&self.group)),
            (EntityType::Client, default(self.client_defaults)),
            (EntityType::User, default(self.user_defaults)),
            (EntityType::Broker, default(self.broker_defaults)),
            (EntityType::Ip, default(self.ip_defaults)),
        ];
        let given = flags
            .into_iter()
            .filter_map(|(kind, name)| Some(Entity { kind, name: name? }));
        given.collect()
    }
}
