//! Which cluster a command is for: options come first, then variables, then the current profile.
//!
//! A profile's security settings are only ever used with that profile's brokers. The settings of a
//! file go to a profile's brokers only if `--profile` names it, and the file names no others.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    io::{self, IsTerminal},
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use millrace_client::{
    Security,
    requests::{ClientError, Target, tell, terminal::escaped},
};
use millrace_net::address;

use super::{
    profile_file::{Profiles, Properties, check_brokers},
    properties,
};

/// The variable that names brokers.
pub const BOOTSTRAP_VARIABLE: &str = "MILLRACE_BOOTSTRAP";
/// The variable that names a profile.
pub const PROFILE_VARIABLE: &str = "MILLRACE_PROFILE";
/// The broker that is asked if none is named.
pub const LOCAL_BROKER: &str = "127.0.0.1:9092";
/// The placeholder for a missing `--bootstrap`. It is not a valid address.
const NOT_GIVEN: &str = "bootstrap.servers";

/// A process runs one command, for one cluster.
static CHOSEN: OnceLock<String> = OnceLock::new();

/// The cluster that a command is for.
#[derive(clap::Args)]
pub struct At {
    /// Brokers of the cluster, separated by commas. The first that can be reached is used. Without
    /// this option, --profile, bootstrap.servers of --command-config, MILLRACE_BOOTSTRAP or
    /// MILLRACE_PROFILE, and the current profile count, in this order [default: 127.0.0.1:9092]
    #[arg(
        long,
        short,
        alias = "bootstrap-server",
        value_name = "HOST:PORT",
        default_value = NOT_GIVEN,
        hide_default_value = true
    )]
    pub bootstrap: String,
    /// File that says how to connect: security.protocol, sasl.username, ssl.ca.location and others,
    /// as for kcat -F or Kafka's tools. With --profile, it replaces the profile's security settings.
    #[arg(long, value_name = "FILE")]
    pub command_config: Option<PathBuf>,
    /// Profile with the brokers and how to connect to them; `millrace profile list` shows all.
    #[arg(long, value_name = "NAME", conflicts_with = "bootstrap")]
    pub profile: Option<String>,
}

/// The brokers of a command, and where they come from.
enum Choice {
    /// The brokers are in the command's options, or are the default.
    Plain(String),
    Variable(String),
    Profile(String, Properties),
}

impl At {
    /// The cluster, and how to connect to it. If a profile or a variable has chosen the cluster,
    /// prints its name on a terminal.
    ///
    /// # Errors
    /// [`ClientError::Refused`] if a file, a variable or the profile cannot be used.
    pub fn target(&self) -> Result<Target, ClientError> {
        self.target_and_properties().map(|(target, _)| target)
    }

    /// As [`target`](Self::target), with the client properties of the file, or else of the profile.
    pub fn target_and_properties(&self) -> Result<(Target, BTreeMap<String, String>), ClientError> {
        let (given, mut all) = self
            .command_config
            .as_deref()
            .map(properties::load)
            .transpose()?
            .unzip();
        let brokers_in_file = given.as_ref().and_then(Security::brokers);
        let choice = self.choose(self.command_config.as_deref().zip(brokers_in_file))?;
        let (bootstrap, security) = match choice {
            Choice::Plain(brokers) => (brokers, given),
            Choice::Variable(brokers) => {
                announce(&brokers, BOOTSTRAP_VARIABLE);
                (brokers, given)
            }
            Choice::Profile(name, properties) => {
                if let Some(file) = &self.command_config {
                    self.check_file_fits(file, brokers_in_file, &name, properties.brokers())?;
                }
                let security = given.map_or_else(|| properties.security(&name), Ok)?;
                announce(properties.brokers(), &format!("profile {name}"));
                let brokers = properties.brokers().to_owned();
                all.get_or_insert(properties.0);
                (brokers, Some(security))
            }
        };
        let target = Target {
            bootstrap,
            security: Arc::new(security.unwrap_or_default()),
        };
        Ok((target, all.unwrap_or_default()))
    }

    /// Refuses to send the login of a `file` to the `brokers` of a profile that it may not be for.
    fn check_file_fits(
        &self,
        file: &Path,
        in_file: Option<&str>,
        name: &str,
        brokers: &str,
    ) -> Result<(), ClientError> {
        let addresses = |list| BTreeSet::from_iter(address::of_brokers(list).into_iter().map(|(_, address)| address));
        let file = file.display();
        let reason = match in_file {
            Some(others) if addresses(others) != addresses(brokers) => format!(
                "{file} is for {others}, but profile {name} is for {brokers}: leave out --profile or --command-config"
            ),
            None if self.profile.is_none() => format!(
                "{file} has no bootstrap.servers, and its login may not be for profile {name} ({brokers}): name the \
                 cluster with --bootstrap or --profile"
            ),
            _ => return Ok(()),
        };
        Err(ClientError::Refused(escaped(&reason).into_owned()))
    }

    /// `in_file` is the file of `--command-config` with its brokers, if it has any.
    fn choose(&self, in_file: Option<(&Path, &str)>) -> Result<Choice, ClientError> {
        if self.bootstrap != NOT_GIVEN {
            return Ok(Choice::Plain(self.bootstrap.clone()));
        }
        if let Some(name) = &self.profile {
            return Ok(Choice::Profile(name.clone(), Profiles::read()?.get(name)?.clone()));
        }
        if let Some((file, brokers)) = in_file {
            check_brokers(brokers)
                .map_err(|e| ClientError::Refused(format!("{}: bootstrap.servers {e}", file.display())))?;
            return Ok(Choice::Plain(brokers.to_owned()));
        }
        match (variable(BOOTSTRAP_VARIABLE), variable(PROFILE_VARIABLE)) {
            // Either variable may be left from earlier work, and a wrong guess would change the
            // wrong cluster.
            (Some(_), Some(_)) => Err(ClientError::Refused(format!(
                "both {BOOTSTRAP_VARIABLE} and {PROFILE_VARIABLE} are set: unset one, or name the cluster with \
                 --bootstrap or --profile"
            ))),
            (Some(brokers), None) => {
                check_brokers(&brokers).map_err(|e| ClientError::Refused(format!("{BOOTSTRAP_VARIABLE} {e}")))?;
                Ok(Choice::Variable(brokers))
            }
            (None, Some(name)) => {
                let found = Profiles::read()?.get(&name).cloned();
                let properties = found.map_err(|e| ClientError::Refused(format!("{PROFILE_VARIABLE}: {e}")))?;
                Ok(Choice::Profile(name, properties))
            }
            (None, None) => Ok(match Profiles::read()?.current()? {
                Some((name, properties)) => Choice::Profile(name.to_owned(), properties.clone()),
                None => Choice::Plain(LOCAL_BROKER.to_owned()),
            }),
        }
    }
}

/// The brokers that this process has used and the profile or variable that named them, for
/// messages. `None` if they are in its options, or are the default.
#[must_use]
pub fn chosen_cluster() -> Option<&'static str> {
    CHOSEN.get().map(String::as_str)
}

fn announce(brokers: &str, origin: &str) {
    let chosen = format!("cluster {} of {}", escaped(brokers), escaped(origin));
    if CHOSEN.set(chosen.clone()).is_ok() && io::stderr().is_terminal() {
        tell(format_args!("millrace: using {chosen}"));
    }
}

/// The value of a variable, unless it is empty.
pub fn variable(name: &str) -> Option<String> {
    let value = env::var_os(name)?.to_string_lossy().trim().to_owned();
    (!value.is_empty()).then_some(value)
}
