//! Reaches the list of brokers, wherever it is kept.

use std::io;

use millrace_settings::container_tasks::Directory;

use super::{
    controller,
    roster::{Roster, RosterLine, Twin},
    zookeeper::ZooKeeper,
};

pub(super) enum DirectoryClient {
    ZooKeeper(ZooKeeper),
    /// HOST:PORT of the voter with the lowest id.
    Voter(String),
    /// The voters are whole nodes.
    Unneeded,
}

impl DirectoryClient {
    pub(super) fn new(directory: &Directory) -> Self {
        match directory {
            Directory::ZooKeeper(setting) => Self::ZooKeeper(ZooKeeper::new(setting)),
            Directory::Controllers { first: Some(first), .. } => Self::Voter(first.clone()),
            Directory::Controllers { first: None, .. } => Self::Unneeded,
        }
    }

    /// Returns the list after [`Roster::enter`]; `None` if the voters are whole nodes, which need no list.
    pub(super) fn enter(&mut self, entry: &RosterLine, twin: Twin) -> io::Result<Option<Roster>> {
        match self {
            Self::ZooKeeper(zookeeper) => zookeeper.enter(entry, twin).map(Some),
            Self::Voter(address) => controller::enter(address, entry, twin),
            Self::Unneeded => Ok(None),
        }
    }
}

/// For messages.
pub(super) fn name(directory: &Directory) -> String {
    match directory {
        Directory::ZooKeeper(setting) => format!("ZooKeeper at {setting}"),
        Directory::Controllers { voters, first } => format!("the controller at {}", first.as_ref().unwrap_or(voters)),
    }
}
