//! Client properties, from a profile or from `--command-config`.

use std::{collections::BTreeMap, path::Path};

use millrace_client::{
    Error, Security,
    requests::{ClientError, tell},
    security::check_spelling,
};
use millrace_net::settings::properties;

/// Loads the file of `--command-config`. It is read once, because it may be a pipe.
pub(crate) fn load(path: &Path) -> Result<(Security, BTreeMap<String, String>), ClientError> {
    let all = read_client_file(path)?;
    Ok((security(&path.display().to_string(), &all)?, all))
}

/// As [`read`], with a warning if the file is empty: the failure that may follow cannot name that cause.
///
/// # Errors
/// As [`read`].
pub fn read_client_file(path: &Path) -> Result<BTreeMap<String, String>, ClientError> {
    let all = read(path)?;
    if all.is_empty() {
        tell(format_args!(
            "millrace: {} has no properties, so it names no brokers, and the connection has no TLS and no login",
            path.display()
        ));
    }
    Ok(all)
}

/// The names and values in a file of properties.
///
/// # Errors
/// [`ClientError::Refused`] if the file cannot be read.
pub fn read(path: &Path) -> Result<BTreeMap<String, String>, ClientError> {
    let read = properties::read_file(path).map_err(|e| ClientError::Refused(format!("{}: {e}", path.display())))?;
    Ok(read.into_iter().collect())
}

/// Loads certificates and the login. Messages begin with `origin`.
///
/// # Errors
/// [`ClientError::Refused`] if a property cannot be used.
pub fn security(origin: &str, all: &BTreeMap<String, String>) -> Result<Security, ClientError> {
    let refused = |reason| ClientError::Refused(format!("{origin}: {reason}"));
    for warning in check_spelling(all).map_err(refused)? {
        tell(format_args!("millrace: {origin}: {warning}"));
    }
    Security::from_properties(all).map_err(|error| match error {
        Error::Config { reason, .. } => refused(reason),
        other => refused(other.to_string()),
    })
}

/// Reads an argument of the form NAME=VALUE.
///
/// # Errors
/// A text that says how to write it.
pub fn name_and_value(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("it has no value: write NAME=VALUE")?;
    Ok((name.trim().to_owned(), value.to_owned()))
}
