//! Why a configuration cannot be used, and where the value in question was given.

use std::{fmt, path::PathBuf};

use thiserror::Error;

/// Where a value was given.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Origin {
    /// A file.
    File {
        /// Its path as given.
        path: PathBuf,
        /// Line, counted from 1.
        line: usize,
    },
    /// An environment variable of this name.
    Environment(String),
    /// An option of the command line, for example `--set`.
    Option(&'static str),
}

impl Origin {
    /// Of two values for a setting, the one whose origin has the higher precedence counts.
    pub(super) fn precedence(&self) -> u8 {
        match self {
            Self::File { .. } => 0,
            Self::Environment(_) => 1,
            Self::Option(_) => 2,
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { path, line } => write!(f, "{}:{line}", path.display()),
            Self::Environment(variable) => f.write_str(variable),
            Self::Option(option) => f.write_str(option),
        }
    }
}

/// A configuration that cannot be used. The text says where it was given and what to do.
#[derive(Debug, Error)]
pub enum ConfigError {
    /// No setting has this name.
    #[error("{origin}: unknown setting {name:?}{}", advice(suggestion.as_deref()))]
    Unknown {
        /// Where it was given.
        origin: Origin,
        /// The name.
        name: String,
        /// A setting with a similar name.
        suggestion: Option<String>,
    },
    /// The setting does not take this value, or another setting of the same meaning has a different
    /// one.
    #[error("{origin}: {reason}")]
    Invalid {
        /// Where it was given.
        origin: Origin,
        /// Why, and what to do.
        reason: String,
    },
    /// A file cannot be read, or not as TOML.
    #[error("{path}: {reason}", path = path.display())]
    File {
        /// Its path as given.
        path: PathBuf,
        /// Why not.
        reason: String,
    },
    /// The value does not fit this host.
    #[error("{setting}: {reason}")]
    Host {
        /// The setting.
        setting: &'static str,
        /// Why not, and what would fit.
        reason: String,
    },
}

fn advice(suggestion: Option<&str>) -> String {
    match suggestion {
        Some(name) => format!(" (did you mean {name:?}?)"),
        None => "; `millrace settings` lists all".into(),
    }
}
