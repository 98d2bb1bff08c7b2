//! What `kafka-configs --alter` sets and unsets.

use std::{collections::BTreeSet, path::Path};

use millrace_client::requests::ClientError;

use crate::command_line::kafka_tools::{
    connect::{Properties, read_properties},
    tool::refused,
};

pub(super) struct Changes {
    pub(super) added: Properties,
    pub(super) deleted: BTreeSet<String>,
}

impl Changes {
    pub(super) fn read(list: Option<&str>, file: Option<&Path>, deleted: &[String]) -> Result<Self, ClientError> {
        let listed = list.map(pairs).transpose()?.unwrap_or_default();
        let changes = Self {
            added: read_properties(file, &listed)?,
            deleted: deleted.iter().map(|name| name.trim().to_owned()).collect(),
        };
        if changes.names().next().is_none() {
            return Err(refused("the file of --add-config-file has no NAME=VALUE"));
        }
        Ok(changes)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.added.keys().chain(&self.deleted).map(String::as_str)
    }
}

/// Splits at the commas outside brackets. The error leaves out the text, which may have a password.
fn pairs(list: &str) -> Result<Vec<(String, String)>, ClientError> {
    let mut is_in_brackets = false;
    let items = list.split(|character| {
        is_in_brackets = character == '[' || is_in_brackets && character != ']';
        character == ',' && !is_in_brackets
    });
    let pair = |item: &str| {
        let (name, value) = item.split_once('=')?;
        let value = value.trim();
        let value = match value.strip_prefix('[') {
            Some(rest) => rest.strip_suffix(']')?,
            None => value,
        };
        Some((name.trim().to_owned(), value.trim().to_owned()))
    };
    let pairs: Option<_> = items.filter(|item| !item.trim().is_empty()).map(pair).collect();
    pairs.filter(|pairs: &Vec<_>| !pairs.is_empty()).ok_or_else(|| {
        refused("--add-config takes NAME=VALUE,NAME=VALUE. A value with commas stands in brackets: NAME=[A,B]")
    })
}
