//! The cores of a node that hold clients back.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use crate::kafka::service::admission::LongWait;

/// Clients that are named for one node.
const CLIENTS_MAX: usize = 3;

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Saturation {
    cores: usize,
    apis: BTreeSet<String>,
    /// What the requests wait for.
    causes: BTreeSet<String>,
    /// Client ids with their hosts.
    clients: BTreeSet<String>,
}

impl Saturation {
    /// `None` unless a request has waited for long in the last seconds.
    pub(super) fn of<'a>(of_shards: impl Iterator<Item = &'a [LongWait]>, names_clients: bool) -> Option<Self> {
        let mut found = Self::default();
        for waits in of_shards {
            found.cores += usize::from(!waits.is_empty());
            for wait in waits {
                found.apis.insert(format!("{:?}", wait.api));
                found.causes.insert(wait.cause.to_owned());
                if names_clients && found.clients.len() < CLIENTS_MAX {
                    found.clients.insert(format!("{:?} at {}", wait.client_id, wait.host));
                }
            }
        }
        (found.cores > 0).then_some(found)
    }
}

/// Continues a sentence that begins with "node N is".
impl fmt::Display for Saturation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |all: &BTreeSet<String>| Vec::from_iter(all.iter().map(String::as_str)).join(", ");
        write!(
            f,
            "saturated on {} of its cores: {} requests wait over a second for {}",
            self.cores,
            list(&self.apis),
            list(&self.causes)
        )?;
        if !self.clients.is_empty() {
            write!(f, ", such as those of {}", list(&self.clients))?;
        }
        Ok(())
    }
}
