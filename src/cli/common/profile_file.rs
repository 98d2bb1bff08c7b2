//! The file with a user's profiles: TOML, with a table of Kafka's client properties for each.
//!
//! The file holds passwords, so only its owner may read it, and no error quotes a value other than
//! an address.

use std::{
    collections::BTreeMap,
    env,
    fs::{self, DirBuilder, File, Permissions, TryLockError},
    io::{self, ErrorKind},
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

use millrace_broker::peers::credentials::{CredentialsError, replace};
use millrace_client::{
    Security,
    requests::{ClientError, terminal::escaped},
};
use millrace_net::{address, text};
use thiserror::Error;
use toml::{Table, Value};

use super::properties;
use crate::requests::attempts::Attempts;

/// The property that every profile has.
pub const BROKERS: &str = "bootstrap.servers";
/// The property with the address of the schema registry.
pub const REGISTRY_URL: &str = "schema.registry.url";
/// Confluent's clients take each property of the registry's login with and without this prefix.
pub const REGISTRY_PREFIX: &str = "schema.registry.";
/// The properties of the registry's login, in the order of the fields of `Login`.
pub const REGISTRY_LOGIN: [&str; 5] = [
    "basic.auth.user.info",
    "bearer.auth.token",
    "bearer.auth.token.file",
    "bearer.auth.logical.cluster",
    "bearer.auth.identity.pool.id",
];
const CURRENT: &str = "current";
const PROFILES: &str = "profiles";
const HEADER: &str = "# Written by `millrace profile`, which keeps no other comments. It may hold passwords.\n\n";
/// How long a change waits for another process's lock.
const LOCK_PATIENCE: Duration = Duration::from_secs(10);

/// Why profiles cannot be read or changed.
#[derive(Debug, Error)]
pub enum ProfileError {
    #[error("there is no profile {name:?}: {advice}")]
    Unknown { name: String, advice: &'static str },
    #[error(
        "the current profile {0:?} does not exist: choose another with `millrace profile use`, or \
         run `millrace profile clear`"
    )]
    UnknownCurrent(String),
    #[error("profile {0} exists already: --replace replaces it")]
    Exists(String),
    #[error(
        "{path}: {reason}; correct or remove the file, or name the cluster with --bootstrap",
        path = path.display()
    )]
    Damaged { path: PathBuf, reason: String },
    #[error("{path}: {source}", path = path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Write(#[from] CredentialsError),
    #[error("another process is changing {path}: try again", path = .0.display())]
    Busy(PathBuf),
    #[error("there is no folder for profiles: set HOME or XDG_CONFIG_HOME to an absolute path")]
    NoFolder,
}

impl From<ProfileError> for ClientError {
    fn from(error: ProfileError) -> Self {
        Self::Refused(escaped(&error.to_string()).into_owned())
    }
}

/// One profile: Kafka's client properties, [`BROKERS`] among them.
#[derive(Clone, PartialEq, Eq)]
pub struct Properties(pub BTreeMap<String, String>);

impl Properties {
    pub fn brokers(&self) -> &str {
        self.0.get(BROKERS).map_or("", String::as_str)
    }

    /// Loads its certificates and its login. Errors name it as `name`.
    pub fn security(&self, name: &str) -> Result<Security, ClientError> {
        properties::security(&format!("profile {}", escaped(name)), &self.0)
    }
}

/// The contents of the file.
#[derive(Default, PartialEq, Eq)]
pub struct Profiles {
    /// The profile of commands that name no cluster. It may be missing from `all` after an edit.
    pub current: Option<String>,
    pub all: BTreeMap<String, Properties>,
}

/// Where the file is. As the XDG specification asks, a relative path counts as none.
fn path() -> Option<PathBuf> {
    let folder = |variable| {
        env::var_os(variable)
            .map(PathBuf::from)
            .filter(|path| path.is_absolute())
    };
    let config = folder("XDG_CONFIG_HOME").or_else(|| Some(folder("HOME")?.join(".config")))?;
    Some(config.join("millrace/profiles.toml"))
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> ProfileError + use<'_> {
    move |source| ProfileError::Io {
        path: path.to_owned(),
        source,
    }
}

impl Profiles {
    /// The user's profiles; none without a file.
    pub fn read() -> Result<Self, ProfileError> {
        path().map_or_else(|| Ok(Self::default()), |path| Self::read_from(&path))
    }

    fn read_from(path: &Path) -> Result<Self, ProfileError> {
        // A service's user often has a home that does not exist, or that of another user.
        let is_absent = |e: io::Error| {
            use ErrorKind::{NotADirectory, NotFound, PermissionDenied};
            matches!(e.kind(), NotFound | NotADirectory | PermissionDenied)
        };
        if fs::symlink_metadata(path).is_err_and(is_absent) {
            return Ok(Self::default());
        }
        let text = text::read(path).map_err(failed(path))?;
        Self::parse(&text).map_err(|reason| ProfileError::Damaged {
            path: path.to_owned(),
            reason,
        })
    }

    /// Reads, changes and replaces the file. Other processes that change it wait.
    pub fn change<T>(change: impl FnOnce(&mut Self) -> Result<T, ProfileError>) -> Result<T, ProfileError> {
        let path = path().ok_or(ProfileError::NoFolder)?;
        let folder = path.parent().expect("the path has several parts");
        let created = DirBuilder::new().recursive(true).mode(0o700).create(folder);
        created.map_err(failed(folder))?;
        let _lock = lock(folder)?;
        let mut profiles = Self::read_from(&path)?;
        let result = change(&mut profiles)?;
        // A link, such as one into a folder of dotfiles, stays a link.
        let path = fs::canonicalize(&path).unwrap_or(path);
        if path.exists() {
            // `replace` keeps the mode of the old file, which an editor may have created.
            fs::set_permissions(&path, Permissions::from_mode(0o600)).map_err(failed(&path))?;
        }
        replace(&path, &profiles.to_toml())?;
        Ok(result)
    }

    pub fn get(&self, name: &str) -> Result<&Properties, ProfileError> {
        self.all.get(name).ok_or_else(|| ProfileError::Unknown {
            name: name.to_owned(),
            advice: match self.all.is_empty() {
                true => "`millrace profile create` creates one",
                false => "`millrace profile list` shows all",
            },
        })
    }

    pub fn current(&self) -> Result<Option<(&str, &Properties)>, ProfileError> {
        let Some(name) = &self.current else { return Ok(None) };
        let properties = self.all.get(name);
        let properties = properties.ok_or_else(|| ProfileError::UnknownCurrent(name.clone()))?;
        Ok(Some((name, properties)))
    }

    fn parse(text: &str) -> Result<Self, String> {
        let table: Table = text.parse().map_err(|error: toml::de::Error| {
            // The error's own text shows the line, which may have a password.
            let before = text.bytes().take(error.span().map_or(0, |span| span.start));
            let line = before.filter(|byte| *byte == b'\n').count() + 1;
            format!("line {line} is not valid TOML: {}", error.message())
        })?;
        let mut profiles = Self::default();
        for (key, value) in table {
            match (key.as_str(), value) {
                (CURRENT, Value::String(name)) => profiles.current = Some(name).filter(|name| !name.is_empty()),
                (PROFILES, Value::Table(all)) => {
                    for (name, value) in all {
                        let properties = properties_of(value).map_err(|e| format!("profile {name:?}: {e}"))?;
                        profiles.all.insert(name, properties);
                    }
                }
                _ => {
                    return Err(format!(
                        "{key:?} is neither {CURRENT} = \"NAME\" nor a table [{PROFILES}.NAME]"
                    ));
                }
            }
        }
        Ok(profiles)
    }

    fn to_toml(&self) -> String {
        let table_of = |properties: &Properties| {
            let pairs = (properties.0.iter()).map(|(name, value)| (name.clone(), Value::String(value.clone())));
            Value::Table(pairs.collect())
        };
        let all = self.all.iter().map(|(name, one)| (name.clone(), table_of(one)));
        let mut table = Table::new();
        table.extend(
            self.current
                .clone()
                .map(|name| (CURRENT.to_owned(), Value::String(name))),
        );
        table.insert(PROFILES.to_owned(), Value::Table(all.collect()));
        format!("{HEADER}{table}")
    }
}

/// Locks the folder, because the file itself is replaced.
fn lock(folder: &Path) -> Result<File, ProfileError> {
    let file = File::open(folder).map_err(failed(folder))?;
    let mut attempts = Attempts::new(LOCK_PATIENCE);
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) if attempts.wait_next() => {}
            Err(TryLockError::WouldBlock) => return Err(ProfileError::Busy(folder.to_owned())),
            Err(TryLockError::Error(error)) => return Err(failed(folder)(error)),
        }
    }
}

fn properties_of(value: Value) -> Result<Properties, String> {
    let Value::Table(table) = value else {
        return Err("it is not a table".to_owned());
    };
    let mut properties = Properties(BTreeMap::new());
    flatten("", table, &mut properties.0)?;
    // At the end of the file this key belongs to the last table, and commands would go to another
    // cluster.
    if properties.0.contains_key(CURRENT) {
        return Err(format!("{CURRENT} must stand before the first table"));
    }
    if !properties.0.contains_key(BROKERS) {
        return Err(format!("it has no {BROKERS}"));
    }
    check_brokers(properties.brokers()).map_err(|e| format!("{BROKERS} {e}"))?;
    Ok(properties)
}

/// TOML reads a name with dots and without quotes as nested tables.
fn flatten(prefix: &str, table: Table, properties: &mut BTreeMap<String, String>) -> Result<(), String> {
    for (key, value) in table {
        let name = format!("{prefix}{key}");
        let text = match value {
            Value::Table(inner) => {
                flatten(&format!("{name}."), inner, properties)?;
                continue;
            }
            Value::String(text) => Some(text),
            Value::Boolean(truth) => Some(truth.to_string()),
            Value::Array(items) => {
                let items: Option<Vec<&str>> = items.iter().map(Value::as_str).collect();
                items.map(|items| items.join(","))
            }
            // A number's spelling is lost, and it may be a password.
            Value::Integer(_) | Value::Float(_) | Value::Datetime(_) => None,
        };
        let text = text.ok_or_else(|| format!("the value of {name} needs quotes"))?;
        if properties.insert(name.clone(), text).is_some() {
            return Err(format!("it has {name} twice"));
        }
    }
    Ok(())
}

/// Fails with the first invalid address in the list, and the reason.
pub fn check_brokers(list: &str) -> Result<(), String> {
    for (_, address) in address::of_brokers(list) {
        address::split_told(address).map_err(|reason| format!("{address:?}: {reason}"))?;
    }
    Ok(())
}
