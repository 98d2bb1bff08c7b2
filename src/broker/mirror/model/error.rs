//! Why a mirror's command or work fails. Each message names the cause and the next step.

use std::{fmt::Display, ops::RangeInclusive};

use millrace_client::ResponseError;
use millrace_cluster::{
    controller::ControllerError,
    metadata::{NodeId, link::Link},
};
use millrace_net::kafka::{apis::Api, messages::ApiVersionsResponse};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{error::BrokerError, replication::node_calls::NodeCallError, router::Stopping};

/// Texts in one list for users. The rest is counted.
const LISTED_MAX: usize = 20;

#[derive(Clone, Debug, Error)]
pub(in crate::mirror) enum MirrorError {
    #[error("there is no mirror {name}: `millrace mirror status` lists all")]
    Unknown { name: String },
    #[error("mirror {name} is {phase}: {next}")]
    Phase {
        name: String,
        phase: &'static str,
        next: &'static str,
    },
    #[error("another command has changed mirror {name} meanwhile")]
    Overtaken { name: String },
    #[error("the source: {}", explain(.0))]
    Source(#[from] millrace_client::Error),
    #[error(
        "the source offers {} of the API {api:?}, and a mirror needs {}: {}",
        offered.as_ref().map_or("no version".into(), versions),
        versions(needed),
        instead_of(*api)
    )]
    Lacks {
        api: Api,
        needed: RangeInclusive<i16>,
        offered: Option<RangeInclusive<i16>>,
    },
    #[error(
        "the source's address now leads to cluster {found}, and not to {expected}: correct it with `millrace mirror \
         create`, or make the copies writable with `millrace mirror failover`"
    )]
    OtherCluster { expected: String, found: String },
    #[error(
        "topic {topic} was {fate} at the source, and its copy is kept: make the copy writable with `millrace mirror \
         failover {mirror}`, or {next}"
    )]
    Orphan {
        mirror: String,
        topic: String,
        fate: &'static str,
        next: &'static str,
    },
    #[error("node {node} {error}")]
    Node { node: NodeId, error: NodeCallError },
    #[error(transparent)]
    Controller(#[from] ControllerError),
    /// The same command may succeed soon.
    #[error("{reason}")]
    NotYet { reason: String },
    /// The operator has to act first.
    #[error("{reason}")]
    Refused { reason: String },
}

/// Why a command has failed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MirrorRefusal {
    pub reason: String,
    /// The same command may succeed soon.
    pub is_passing: bool,
}

fn versions(range: &RangeInclusive<i16>) -> String {
    match (range.start(), range.end()) {
        (first, last) if first == last => format!("version {first}"),
        (first, last) => format!("versions {first} to {last}"),
    }
}

fn instead_of(api: Api) -> &'static str {
    match api {
        Api::DescribeAcls => "pass --no-acls, and add the ACLs here with `millrace acl`",
        _ => "upgrade the source to the protocol of Kafka 2.8, or copy with MirrorMaker, which does not keep offsets",
    }
}

fn explain(error: &millrace_client::Error) -> String {
    use ResponseError::{ClusterAuthorizationFailed, GroupAuthorizationFailed, TopicAuthorizationFailed};
    let last = match error {
        millrace_client::Error::TimedOut { cause: Some(cause), .. } => cause,
        other => other,
    };
    let next = match (error, error.code()) {
        // A broker closes the connection of a client that has not logged in.
        _ if matches!(last, millrace_client::Error::Disconnected { .. }) => {
            "if the source requires a login, the client file must have its security.protocol and SASL settings"
        }
        (millrace_client::Error::Authentication { .. }, _) => {
            "check the user and the password or keytab in the client file"
        }
        (millrace_client::Error::Token { .. }, _) => "check the settings of OAUTHBEARER in the client file",
        (millrace_client::Error::UnsupportedVersion { .. }, _) => "a source must be Kafka 2.8 or later",
        (millrace_client::Error::TimedOut { .. }, _) => {
            "check that it runs, and that every node here reaches the addresses that it advertises"
        }
        (_, Some(TopicAuthorizationFailed)) => "allow the mirror's user Read and DescribeConfigs on the topic there",
        (_, Some(GroupAuthorizationFailed)) => "allow the mirror's user Describe on the group there",
        (_, Some(ClusterAuthorizationFailed)) => "allow the mirror's user Describe on the cluster there",
        _ => return error.to_string(),
    };
    format!("{error}: {next}")
}

impl MirrorError {
    pub(in crate::mirror) fn not_yet(reason: impl ToString) -> Self {
        let reason = reason.to_string();
        Self::NotYet { reason }
    }

    pub(in crate::mirror) fn refused(reason: impl ToString) -> Self {
        let reason = reason.to_string();
        Self::Refused { reason }
    }

    /// The error of a command that does not fit a mirror's phase.
    pub(in crate::mirror) fn in_phase(name: &str, link: &Link, next: &'static str) -> Self {
        let (name, phase) = (name.to_owned(), link.phase.name());
        Self::Phase { name, phase, next }
    }

    /// The error of a partition that only a resync mends.
    pub(in crate::mirror) fn failed(mirror: &str, topic: &str, reason: &str) -> Self {
        Self::refused(format!(
            "{reason}. The copy is kept: read what you need from it, and run `millrace mirror resync {mirror} --topic {topic}`"
        ))
    }

    fn reworded(&self, reason: String) -> Self {
        let is_passing = self.is_passing();
        MirrorRefusal { reason, is_passing }.into()
    }

    /// Says what the error is about.
    pub(in crate::mirror) fn about(self, subject: impl Display) -> Self {
        self.reworded(format!("{subject}: {self}"))
    }

    /// Adds a sentence.
    pub(in crate::mirror) fn with_note(self, note: &str) -> Self {
        self.reworded(format!("{self}. {note}"))
    }

    /// Makes a failure to connect final, for a command that was just given the address.
    pub(in crate::mirror) fn unless_connected(self) -> Self {
        match &self {
            Self::Source(error) if error.code().is_none() => Self::refused(self),
            _ => self,
        }
    }

    /// Fails if a response of the source has an error code.
    pub(in crate::mirror) fn check(code: i16, about: impl FnOnce() -> String) -> Result<(), Self> {
        match code {
            0 => Ok(()),
            _ => Err(millrace_client::Error::broker(code, about(), None).into()),
        }
    }

    /// Fails unless a broker of the source offers one of the `needed` versions of an API.
    pub(in crate::mirror) fn check_offered(
        all: &ApiVersionsResponse,
        api: Api,
        needed: RangeInclusive<i16>,
    ) -> Result<(), Self> {
        let found = all.api_keys.iter().find(|served| served.api_key == api as i16);
        match found.map(|served| served.min_version..=served.max_version) {
            Some(offered) if offered.start() <= needed.end() && needed.start() <= offered.end() => Ok(()),
            offered => Err(Self::Lacks { api, needed, offered }),
        }
    }

    /// Whether the same attempt may succeed soon.
    pub(in crate::mirror) fn is_passing(&self) -> bool {
        match self {
            Self::Source(error) => error.is_retriable(),
            Self::Overtaken { .. } | Self::Node { .. } | Self::NotYet { .. } => true,
            _ => false,
        }
    }

    /// Fails with all of these errors as one, if there are any.
    pub(in crate::mirror) fn all(errors: &[Self]) -> Result<(), Self> {
        let reason = || abridged(errors.iter().map(ToString::to_string).collect()).join("; ");
        match errors.iter().all(Self::is_passing) {
            _ if errors.is_empty() => Ok(()),
            true => Err(Self::not_yet(reason())),
            false => Err(Self::refused(reason())),
        }
    }
}

impl From<BrokerError> for MirrorError {
    fn from(error: BrokerError) -> Self {
        match error {
            BrokerError::Controller(refused) => refused.into(),
            other => Self::not_yet(other),
        }
    }
}

impl From<Stopping> for MirrorError {
    fn from(error: Stopping) -> Self {
        Self::not_yet(error)
    }
}

impl From<MirrorRefusal> for MirrorError {
    fn from(MirrorRefusal { reason, is_passing }: MirrorRefusal) -> Self {
        if is_passing {
            Self::NotYet { reason }
        } else {
            Self::Refused { reason }
        }
    }
}

impl From<MirrorError> for MirrorRefusal {
    fn from(error: MirrorError) -> Self {
        let (reason, is_passing) = (error.to_string(), error.is_passing());
        Self { reason, is_passing }
    }
}

/// The first different texts of a list, and the number of the others.
pub(in crate::mirror) fn abridged(mut texts: Vec<String>) -> Vec<String> {
    texts.dedup();
    if texts.len() > LISTED_MAX {
        let others = texts.split_off(LISTED_MAX).len();
        texts.push(format!("and {others} more"));
    }
    texts
}
