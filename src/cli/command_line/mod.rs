//! The commands that are clients of a running cluster, one file for each group: their options, what
//! they ask the cluster through [`client`](crate::client), and how they show it.

use std::{path::PathBuf, sync::Arc};

use clap::builder::ArgPredicate;

pub use super::output::{self, Output};
use crate::{
    address,
    client::{ClientError, Security, Target},
};

pub mod acl;
pub mod cert;
mod client_errors;
pub mod cluster;
pub mod config;
pub mod consume;
pub mod core;
pub mod group;
mod lines;
pub mod produce;
pub mod quota;
mod signals;
pub mod support_bundle;
pub mod text;
pub mod topic;
pub mod txn;
pub mod user;

/// The broker that is asked if none is named.
const LOCAL_BROKER: &str = "127.0.0.1:9092";
/// Stands for `--bootstrap` where only `--command-config` is given. It is no address.
const FROM_FILE: &str = "bootstrap.servers";

/// The cluster that a command is for.
#[derive(clap::Args)]
pub struct At {
    /// Brokers of the cluster, separated by commas. The first that can be reached is used. Without
    /// this option, bootstrap.servers of --command-config counts.
    #[arg(
        long,
        alias = "bootstrap-server",
        value_name = "HOST:PORT",
        default_value = LOCAL_BROKER,
        default_value_if("command_config", ArgPredicate::IsPresent, FROM_FILE)
    )]
    pub bootstrap: String,
    /// File that says how to connect: security.protocol, sasl.username, ssl.ca.location and others,
    /// as for kcat -F or Kafka's tools.
    #[arg(long, value_name = "FILE")]
    pub command_config: Option<PathBuf>,
}

impl At {
    /// The cluster, and how to connect to it.
    ///
    /// # Errors
    /// [`ClientError::Refused`] if the file cannot be used.
    pub fn target(&self) -> Result<Target, ClientError> {
        let security = self.command_config.as_deref().map(Security::load).transpose()?;
        let security = security.unwrap_or_default();
        let bootstrap = match &self.command_config {
            Some(file) if self.bootstrap == FROM_FILE => {
                let brokers = security.brokers().unwrap_or(LOCAL_BROKER);
                for (_, address) in address::of_brokers(brokers) {
                    address::split_told(address).map_err(|reason| {
                        ClientError::Refused(format!("{}: bootstrap.servers {address:?}: {reason}", file.display()))
                    })?;
                }
                brokers
            }
            _ => &self.bootstrap,
        };
        Ok(Target {
            bootstrap: bootstrap.to_owned(),
            security: Arc::new(security),
        })
    }
}

/// Reads an argument of the form NAME=VALUE.
///
/// # Errors
/// A text that says how to write it.
pub fn name_and_value(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("it has no value: write NAME=VALUE")?;
    Ok((name.trim().to_owned(), value.to_owned()))
}
