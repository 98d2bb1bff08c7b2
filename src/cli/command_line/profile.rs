//! `millrace profile`: names for clusters, with their brokers and how to connect to them.

use std::{
    collections::BTreeMap,
    path::{self, PathBuf},
};

use clap::Subcommand;
use millrace_client::requests::{ClientError, tell, terminal::escaped};
use millrace_net::{settings::properties, text::Secret};
use serde::Serialize;
use serde_json::json;

use super::{
    BOOTSTRAP_VARIABLE, PROFILE_VARIABLE,
    at::{LOCAL_BROKER, variable},
    name_and_value,
    profile_file::{
        BROKERS, ProfileError, Profiles, Properties, REGISTRY_LOGIN, REGISTRY_PREFIX, REGISTRY_URL, check_brokers,
    },
    user::read_password,
};
use crate::output::{Output, or_dash, report, show, table};

/// Longest name of a profile, bytes.
const NAME_BYTES_MAX: usize = 128;
/// librdkafka's other name for [`BROKERS`].
const BROKER_LIST: &str = "metadata.broker.list";
/// Properties whose values are shown, beside those that name files. Any other may be a secret.
const PUBLIC: [&str; 13] = [
    "client.id",
    "sasl.kerberos.principal",
    "sasl.kerberos.service.name",
    "sasl.mechanism",
    "sasl.mechanisms",
    "sasl.username",
    "security.protocol",
    "ssl.cipher.suites",
    "ssl.enabled.protocols",
    "ssl.endpoint.identification.algorithm",
    "ssl.keystore.type",
    "ssl.protocol",
    "ssl.truststore.type",
];

/// `millrace profile …`
#[derive(Subcommand)]
pub enum Profile {
    /// Saves the brokers of a cluster, and how to connect to them, under a name.
    #[command(
        after_help = "Example: millrace profile create prod -b kafka1:9093 --set security.protocol=SASL_SSL \
                            --set sasl.username=alice"
    )]
    Create {
        /// Name of the profile.
        #[arg(value_parser = profile_name)]
        name: String,
        /// What it holds.
        #[command(flatten)]
        contents: Contents,
        /// Make it the current profile.
        #[arg(long = "use")]
        is_used: bool,
        /// Replace a profile that has this name.
        #[arg(long)]
        replace: bool,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Lists all profiles.
    List {
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Shows the settings of a profile, without passwords and keys.
    Show {
        /// Name of the profile [default: that of MILLRACE_PROFILE, or the current one]
        name: Option<String>,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Makes a profile the current one: that of all commands that name no cluster.
    Use {
        /// Name of the profile.
        name: String,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Makes no profile the current one. Commands that name no cluster then use 127.0.0.1:9092.
    Clear {
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Deletes a profile.
    Delete {
        /// Name of the profile.
        name: String,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
}

/// What a new profile holds.
#[derive(clap::Args)]
pub struct Contents {
    /// Brokers of the cluster, separated by commas.
    #[arg(
        long,
        short,
        alias = "bootstrap-server",
        value_name = "HOST:PORT",
        required_unless_present = "command_config"
    )]
    bootstrap: Option<String>,
    /// File with client properties, as for kcat -F or Kafka's tools. They are copied.
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// Sets security.protocol, client.id, schema.registry.url, schema.registry.basic.auth.user.info,
    /// or a schema.registry.bearer.auth.*, ssl.* or sasl.* property. Can be given more than once. The
    /// password for sasl.username is read from the terminal or from standard input.
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = name_and_value)]
    sets: Vec<(String, String)>,
}

fn profile_name(text: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_alphanumeric() || "._-@:".contains(c);
    match (1..=NAME_BYTES_MAX).contains(&text.len()) && text.chars().all(is_allowed) && !text.starts_with('-') {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "a name has letters, digits and ._-@: only, and 1 to {NAME_BYTES_MAX} bytes"
        )),
    }
}

impl Contents {
    fn properties(self, profile: &str) -> Result<Properties, ClientError> {
        let mut all = BTreeMap::new();
        if let Some(path) = &self.command_config {
            let read = properties::read_file(path);
            all.extend(read.map_err(|e| ClientError::Refused(format!("{}: {e}", path.display())))?);
        }
        let listed = all.remove(BROKER_LIST);
        let brokers = self.bootstrap.or_else(|| all.remove(BROKERS)).or(listed);
        let no_brokers = || ClientError::Refused(format!("the file has no {BROKERS}: name brokers with --bootstrap"));
        let brokers = brokers.ok_or_else(no_brokers)?;
        check_brokers(&brokers).map_err(|e| ClientError::Refused(format!("broker {e}")))?;
        all.insert(BROKERS.to_owned(), brokers);
        all.extend(self.sets.iter().cloned());
        let protocol = all.get("security.protocol").map(|name| name.to_ascii_uppercase());
        let protocol = protocol.unwrap_or_default();
        for (name, _) in &self.sets {
            check_effect(name, &protocol)?;
        }
        let has_password = all.contains_key("sasl.password") || all.contains_key("sasl.jaas.config");
        if let Some(user) = (all.get("sasl.username")).filter(|_| protocol.starts_with("SASL") && !has_password) {
            let password = read_password(None, user)?;
            all.insert("sasl.password".to_owned(), password);
        }
        // The profile is used from any folder. `probe` is librdkafka's word for the host's CAs.
        // `FILE:` is Kerberos's type of a keytab.
        for (_, file) in (all.iter_mut()).filter(|(name, value)| names_file(name) && *value != "probe") {
            if let Ok(absolute) = path::absolute(file.strip_prefix("FILE:").unwrap_or(file)) {
                *file = absolute.to_string_lossy().into_owned();
            }
        }
        let properties = Properties(all);
        properties.security(profile)?;
        Ok(properties)
    }
}

/// Refuses a property of `--set` that commands would ignore. A value parser would print the value,
/// which may be a password.
fn check_effect(name: &str, protocol: &str) -> Result<(), ClientError> {
    let reason = match name.split_once('.') {
        Some(("ssl", _)) if !protocol.ends_with("SSL") => "it needs security.protocol=SSL or SASL_SSL",
        Some(("sasl", _)) if !protocol.starts_with("SASL") => "it needs security.protocol=SASL_SSL or SASL_PLAINTEXT",
        Some(("ssl" | "sasl", _) | ("security", "protocol") | ("client", "id")) => return Ok(()),
        _ if name == REGISTRY_URL || REGISTRY_LOGIN.contains(&name.strip_prefix(REGISTRY_PREFIX).unwrap_or(name)) => {
            return Ok(());
        }
        _ => "a profile takes security.protocol, client.id, ssl.* and sasl.*, and a schema registry's URL and login",
    };
    Err(ClientError::Refused(format!("--set {}: {reason}", escaped(name))))
}

fn names_file(property: &str) -> bool {
    property.starts_with("ssl.") && property.ends_with(".location")
        || property.ends_with("bearer.auth.token.file")
        || property == "sasl.kerberos.keytab"
}

/// A profile without its secrets.
#[derive(Serialize)]
struct Shown {
    name: String,
    current: bool,
    bootstrap: String,
    /// `None` for a value that may be secret.
    settings: BTreeMap<String, Option<String>>,
}

impl Shown {
    fn of(profiles: &Profiles, name: &str) -> Result<Self, ProfileError> {
        let properties = profiles.get(name)?;
        let settings = properties.0.iter().filter(|(name, _)| *name != BROKERS);
        let settings = settings.map(|(name, value)| {
            let is_url_without_login = name == REGISTRY_URL && !value.contains('@');
            let is_public = PUBLIC.contains(&name.as_str()) || names_file(name) || is_url_without_login;
            (name.clone(), is_public.then(|| value.clone()))
        });
        Ok(Self {
            name: name.to_owned(),
            current: profiles.current.as_deref() == Some(name),
            bootstrap: properties.brokers().to_owned(),
            settings: settings.collect(),
        })
    }

    fn row(&self) -> [String; 4] {
        [
            self.name.clone(),
            if self.current { "*" } else { "" }.to_owned(),
            self.bootstrap.clone(),
            or_dash(self.settings.get("security.protocol").cloned().flatten()),
        ]
    }

    fn to_text(&self) -> String {
        let current = if self.current { " (current)" } else { "" };
        let mut text = format!("profile {}{current}\n", escaped(&self.name));
        text += &format!("{BROKERS}={}\n", escaped(&self.bootstrap));
        for (name, value) in &self.settings {
            let value = value.as_deref().unwrap_or(Secret::HIDDEN);
            text += &format!("{}={}\n", escaped(name), escaped(value));
        }
        text
    }

    fn as_current(&self) -> String {
        let (name, brokers) = (escaped(&self.name), escaped(&self.bootstrap));
        format!("the current profile is {name}: commands that name no cluster use {brokers}\n")
    }
}

impl Profile {
    /// Runs the command and returns what it prints.
    ///
    /// # Errors
    /// [`ClientError::Refused`].
    pub fn run(self) -> Result<String, ClientError> {
        let none_is_current = format!("no profile is current: commands that name no cluster use {LOCAL_BROKER}\n");
        match self {
            Self::Create {
                name,
                contents,
                is_used,
                replace,
                output,
            } => {
                let created = create(&name, contents, is_used, replace)?;
                Ok(show(output, &created, |created| match created.current {
                    true => format!("profile {name} is saved\n{}", created.as_current()),
                    false => {
                        format!("profile {name} is saved: use it with --profile or `millrace profile use {name}`\n")
                    }
                }))
            }
            Self::List { output } => {
                let profiles = Profiles::read()?;
                let all = profiles.all.keys().map(|name| Shown::of(&profiles, name));
                let all = all.collect::<Result<Vec<_>, _>>()?;
                if let Err(error) = profiles.current() {
                    tell(format_args!("millrace: {error}"));
                }
                tell_of_variables();
                Ok(show(output, &all, |all| {
                    let rows: Vec<_> = all.iter().map(Shown::row).collect();
                    table(["profile", "current", "brokers", "protocol"], &rows)
                }))
            }
            Self::Show { name, output } => {
                let profiles = Profiles::read()?;
                let name = name
                    .or_else(|| variable(PROFILE_VARIABLE))
                    .or_else(|| profiles.current.clone());
                let unnamed = "no profile is current: name one of those that `millrace profile list` shows";
                let name = name.ok_or_else(|| ClientError::Refused(unnamed.to_owned()))?;
                Ok(show(output, &Shown::of(&profiles, &name)?, Shown::to_text))
            }
            Self::Use { name, output } => {
                let used = Profiles::change(|profiles| {
                    profiles.current = Some(name.clone());
                    Shown::of(profiles, &name)
                })?;
                tell_of_variables();
                Ok(show(output, &used, Shown::as_current))
            }
            Self::Clear { output } => {
                let previous = Profiles::change(|profiles| Ok(profiles.current.take()))?;
                tell_of_variables();
                Ok(report(output, &json!({ "previous": previous }), none_is_current))
            }
            Self::Delete { name, output } => {
                let deleted = Profiles::change(|profiles| {
                    let deleted = Shown::of(profiles, &name)?;
                    profiles.all.remove(&name);
                    profiles.current.take_if(|current| *current == name);
                    Ok(deleted)
                })?;
                let after = if deleted.current { none_is_current.as_str() } else { "" };
                let text = format!("profile {} is deleted\n{after}", escaped(&name));
                Ok(report(output, &deleted, text))
            }
        }
    }
}

fn create(name: &str, contents: Contents, is_used: bool, replaces: bool) -> Result<Shown, ClientError> {
    let check_free = |profiles: &Profiles| match profiles.all.contains_key(name) && !replaces {
        true => Err(ProfileError::Exists(name.to_owned())),
        false => Ok(()),
    };
    // Check first, so that the password is not requested in vain or while the file is locked.
    check_free(&Profiles::read()?)?;
    let properties = contents.properties(name)?;
    let created = Profiles::change(|profiles| {
        check_free(profiles)?;
        profiles.all.insert(name.to_owned(), properties);
        if is_used {
            profiles.current = Some(name.to_owned());
        }
        Shown::of(profiles, name)
    })?;
    if is_used {
        tell_of_variables();
    }
    Ok(created)
}

/// Says so if the current profile has no effect in this shell.
fn tell_of_variables() {
    for name in [BOOTSTRAP_VARIABLE, PROFILE_VARIABLE] {
        if let Some(value) = variable(name) {
            let value = escaped(&value);
            tell(format_args!(
                "millrace: {name}={value} is set, and takes precedence over the current profile"
            ));
        }
    }
}
