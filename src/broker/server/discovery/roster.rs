//! The list in which brokers enter themselves, and what a broker with a new data folder makes of it.
//!
//! Invariant: only the first new broker founds a cluster, and only while the list names no other member.

use std::{fmt, io, str::FromStr};

use crate::address;

/// Most entries of a list.
const ENTRIES_MAX: usize = 1_000;
/// Longest entry as text. A host's name has at most 253 bytes.
pub(super) const ENTRY_BYTES_MAX: usize = 300;
pub(super) const BYTES_MAX: usize = ENTRIES_MAX * ENTRY_BYTES_MAX;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum State {
    /// Its folder is new, and it may found a cluster.
    New,
    /// Its folder is new, and it only joins.
    Joining,
    /// Its folder belongs to the cluster.
    Member,
}

const STATES: [(State, &str); 3] = [
    (State::New, "new"),
    (State::Joining, "joining"),
    (State::Member, "member"),
];

/// As text, `ID@HOST:PORT STATE`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Entry {
    pub(super) id: i32,
    pub(super) address: String,
    pub(super) state: State,
}

impl Entry {
    /// Its element of `peers`.
    pub(super) fn peer(&self) -> String {
        format!("{}@{}", self.id, self.address)
    }

    fn is_same_node(&self, other: &Self) -> bool {
        self.id == other.id && self.address == other.address
    }

    fn read(line: &str) -> Option<Self> {
        let (peer, word) = line.split_once(' ')?;
        let (id, address) = peer.split_once('@')?;
        let is_plain = address.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',');
        address::split_told(address)
            .ok()
            .filter(|_| is_plain && line.len() < ENTRY_BYTES_MAX)?;
        Some(Self {
            id: id.parse().ok().filter(|id| *id >= 0)?,
            address: address.to_owned(),
            state: STATES.iter().find(|(_, name)| *name == word)?.0,
        })
    }
}

impl FromStr for Entry {
    type Err = io::Error;

    fn from_str(line: &str) -> io::Result<Self> {
        Self::read(line).ok_or_else(|| io::Error::other("the list of brokers has a malformed line"))
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (_, word) = STATES
            .iter()
            .find(|(state, _)| *state == self.state)
            .expect("all are listed");
        write!(f, "{} {word}", self.peer())
    }
}

/// In the order of their first arrival. As text, a line for each.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct Roster(Vec<Entry>);

/// What a broker with a new folder does.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Step {
    Found,
    /// Asks these members to admit it.
    Join(Vec<String>),
    /// Waits for these nodes, which have or found the cluster.
    Wait(Vec<String>),
    /// Waits for a broker that may found the cluster.
    NoFounder,
    /// The member at this address runs with the same id.
    Duplicate(String),
}

impl Roster {
    pub(super) fn enter(&mut self, entry: &Entry) -> io::Result<()> {
        if entry.state == State::Member {
            self.0
                .retain(|other| other.id != entry.id || other.address == entry.address);
        }
        match self.0.iter().position(|other| other.is_same_node(entry)) {
            Some(index) => self.0[index].state = entry.state,
            None if self.0.len() < ENTRIES_MAX => self.0.push(entry.clone()),
            None => {
                return Err(io::Error::other(format!(
                    "the list has its limit of {ENTRIES_MAX} brokers"
                )));
            }
        }
        Ok(())
    }

    /// `runs` tells whether a member's port accepts connections. A member that does not run may return with the
    /// cluster's data, or with a new folder.
    pub(super) fn step(&self, own: &Entry, runs: impl Fn(&Entry) -> bool) -> Step {
        let members = self.0.iter().filter(|entry| entry.state == State::Member);
        let (twins, members): (Vec<_>, Vec<_>) = members.partition(|member| member.id == own.id);
        if let Some(twin) = twins.into_iter().find(|twin| runs(twin)) {
            return Step::Duplicate(twin.address.clone());
        }
        let peers = Vec::from_iter(members.iter().map(|member| member.peer()));
        match self.0.iter().find(|entry| entry.state == State::New) {
            _ if members.iter().any(|member| runs(member)) => Step::Join(peers),
            _ if !peers.is_empty() => Step::Wait(peers),
            Some(first) if first.is_same_node(own) => Step::Found,
            Some(first) => Step::Wait(vec![first.peer()]),
            None => Step::NoFounder,
        }
    }
}

impl FromStr for Roster {
    type Err = io::Error;

    fn from_str(text: &str) -> io::Result<Self> {
        text.lines().map(str::parse).collect::<io::Result<_>>().map(Self)
    }
}

impl fmt::Display for Roster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|entry| writeln!(f, "{entry}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_broker_founds_the_cluster_and_only_without_members() {
        let peers = |peer: &str| vec![peer.to_owned()];
        for (listed, own, step) in [
            ("", "2@b:1 new", Step::Found),
            ("3@c:1 joining", "2@b:1 new", Step::Found),
            ("2@b:1 new\n1@a:1 new", "2@b:1 new", Step::Found),
            ("3@c:1 new", "2@b:1 new", Step::Wait(peers("3@c:1"))),
            ("2@a:1 new", "2@b:1 new", Step::Wait(peers("2@a:1"))),
            ("", "2@b:1 joining", Step::NoFounder),
            ("2@b:1 member\n1@up:1 member", "2@b:1 new", Step::Join(peers("1@up:1"))),
            ("2@b:1 member\n1@a:1 member", "2@b:1 new", Step::Wait(peers("1@a:1"))),
            ("2@a:1 member", "2@b:1 new", Step::Found),
            ("2@up:1 member", "2@b:1 new", Step::Duplicate("up:1".into())),
        ] {
            let mut roster: Roster = listed.parse().expect(listed);
            let own: Entry = own.parse().expect(own);
            roster.enter(&own).expect("there is room");
            assert_eq!(roster.step(&own, |entry| entry.address == "up:1"), step, "{listed}");
            assert_eq!(roster.to_string().parse::<Roster>().expect("its own text"), roster);
        }
    }

    #[test]
    fn a_line_cannot_add_other_peers_or_escapes() {
        for line in [
            "1@a:1,2@b:1 new",
            "1@\x1b:1 new",
            "-1@a:1 new",
            "1@a new",
            "1@a:1 old",
            "1@a:1",
        ] {
            line.parse::<Entry>().expect_err(line);
        }
    }
}
