//! The list in which brokers enter themselves, and what a broker with a new data folder makes of it.
//!
//! Invariants:
//! - Only the first broker that claims it founds a cluster, and only while the list names no other broker with data.
//! - No entry adds a second cluster to the list.

use std::{collections::BTreeSet, fmt, io, str::FromStr};

use millrace_net::address;

/// Most entries of a list.
const ENTRIES_MAX: usize = 1_000;
/// Longest entry as text. A host's name has at most 253 bytes, and a cluster's id 22.
pub(super) const ENTRY_BYTES_MAX: usize = 330;
pub(super) const BYTES_MAX: usize = ENTRIES_MAX * ENTRY_BYTES_MAX;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum JoinState {
    /// Its folder is new, and it may found a cluster.
    New,
    /// Its folder is new, and it founds the cluster. A broker asks for this state, and the list grants it to one.
    Founding,
    /// Its folder is new, and it only joins.
    Joining,
    /// Its folder belongs to the cluster.
    Member,
    /// Its folder has a cluster that no other broker can join.
    Alone,
}

const STATES: [(JoinState, &str); 5] = [
    (JoinState::New, "new"),
    (JoinState::Joining, "joining"),
    (JoinState::Founding, "founding"),
    (JoinState::Member, "member"),
    (JoinState::Alone, "alone"),
];

/// As text, `ID@HOST:PORT STATE`, and a member's cluster after a further space.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct RosterLine {
    pub(super) id: i32,
    pub(super) address: String,
    pub(super) state: JoinState,
    pub(super) cluster: Option<String>,
}

impl RosterLine {
    /// Its element of `peers`.
    pub(super) fn peer(&self) -> String {
        format!("{}@{}", self.id, self.address)
    }

    fn is_same_node(&self, other: &Self) -> bool {
        self.id == other.id && self.address == other.address
    }

    pub(super) fn has_data(&self) -> bool {
        matches!(self.state, JoinState::Member | JoinState::Alone)
    }

    fn read(line: &str) -> Option<Self> {
        let mut words = line.splitn(3, ' ');
        let peer = words.next()?;
        let word = words.next()?;
        let cluster = words.next();
        let (id, address) = peer.split_once('@')?;
        let is_plain = address
            .bytes()
            .chain(cluster.unwrap_or_default().bytes())
            .all(|byte| byte.is_ascii_graphic() && byte != b',');
        address::split_told(address)
            .ok()
            .filter(|_| is_plain && line.len() < ENTRY_BYTES_MAX)?;
        Some(Self {
            id: id.parse().ok().filter(|id| *id >= 0)?,
            address: address.to_owned(),
            state: STATES.iter().find(|(_, name)| *name == word)?.0,
            cluster: cluster.map(str::to_owned),
        })
    }
}

impl FromStr for RosterLine {
    type Err = io::Error;

    fn from_str(line: &str) -> io::Result<Self> {
        Self::read(line).ok_or_else(|| io::Error::other("the list of brokers has a malformed line"))
    }
}

impl fmt::Display for RosterLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (_, word) = STATES
            .iter()
            .find(|(state, _)| *state == self.state)
            .expect("all are listed");
        write!(f, "{} {word}", self.peer())?;
        self.cluster.iter().try_for_each(|cluster| write!(f, " {cluster}"))
    }
}

/// What a broker with data does to an entry that has its id and another cluster. That may be its own earlier life, or
/// another broker that runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Twin {
    Keep,
    Replace,
}

/// In the order of their first arrival. As text, a line for each.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct Roster(Vec<RosterLine>);

/// What a broker with a new folder does.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum JoinStep {
    Found,
    /// Asks for [`State::Founding`].
    Claim,
    /// Asks these members to admit it.
    Join(Vec<String>),
    /// Waits for these nodes, which have or found the cluster.
    Wait(Vec<String>),
    /// Waits for a broker that may found the cluster.
    NoFounder,
    /// The member at this address runs with the same id.
    Duplicate(String),
    /// This node has the data, and admits no other.
    Alone(String),
}

impl Roster {
    /// Leaves the list unchanged if the entry has data, and a [`stranger`](Self::stranger) would remain.
    pub(super) fn enter(&mut self, entry: &RosterLine, twin: Twin) -> io::Result<()> {
        let founders = self.founders();
        let clusters = self.clusters();
        self.put(entry.clone(), twin)?;
        assert!(self.founders() <= founders.max(1), "a second founder");
        assert!(self.clusters() <= clusters.max(1), "a second cluster");
        Ok(())
    }

    fn founders(&self) -> usize {
        self.0.iter().filter(|entry| entry.state == JoinState::Founding).count()
    }

    fn clusters(&self) -> usize {
        let with_data = self.0.iter().filter(|entry| entry.has_data());
        with_data.map(|entry| &entry.cluster).collect::<BTreeSet<_>>().len()
    }

    fn put(&mut self, mut entry: RosterLine, twin: Twin) -> io::Result<()> {
        if entry.has_data() {
            let is_replaced = |other: &RosterLine| other.id == entry.id && twin == Twin::Replace;
            if self.stranger(&entry).is_some_and(|other| !is_replaced(other)) {
                return Ok(());
            }
            self.0
                .retain(|other| other.id != entry.id || other.address == entry.address);
        }
        let is_ahead = |other: &RosterLine| match other.state {
            JoinState::Founding | JoinState::Alone => !other.is_same_node(&entry),
            JoinState::Member => other.id != entry.id,
            JoinState::New | JoinState::Joining => false,
        };
        if entry.state == JoinState::Founding && self.0.iter().any(is_ahead) {
            entry.state = JoinState::New;
        }
        match self.0.iter().position(|other| other.is_same_node(&entry)) {
            Some(index) => self.0[index] = entry,
            None if self.0.len() < ENTRIES_MAX => self.0.push(entry),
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
    pub(super) fn step(&self, own: &RosterLine, runs: impl Fn(&RosterLine) -> bool) -> JoinStep {
        let members = self.0.iter().filter(|entry| entry.state == JoinState::Member);
        let (twins, members): (Vec<_>, Vec<_>) = members.partition(|member| member.id == own.id);
        if let Some(twin) = twins.into_iter().find(|twin| runs(twin)) {
            return JoinStep::Duplicate(twin.address.clone());
        }
        let peers = Vec::from_iter(members.iter().map(|member| member.peer()));
        if members.iter().any(|member| runs(member)) {
            return JoinStep::Join(peers);
        }
        if !peers.is_empty() {
            return JoinStep::Wait(peers);
        }
        if let Some(lone) = self.0.iter().find(|entry| entry.state == JoinState::Alone) {
            return JoinStep::Alone(lone.peer());
        }
        match self.0.iter().find(|entry| entry.state == JoinState::Founding) {
            Some(founder) if founder.is_same_node(own) => JoinStep::Found,
            Some(founder) => JoinStep::Wait(vec![founder.peer()]),
            None if own.state == JoinState::Joining => JoinStep::NoFounder,
            None => JoinStep::Claim,
        }
    }

    /// The other members of the cluster of `own`, as elements of `peers`.
    pub(super) fn fellows(&self, own: &RosterLine) -> Vec<String> {
        let is_fellow = |entry: &&RosterLine| {
            entry.state == JoinState::Member && entry.cluster == own.cluster && entry.id != own.id
        };
        self.0.iter().filter(is_fellow).map(RosterLine::peer).collect()
    }

    /// A broker with the data of another cluster than that of `own`. It has the id of `own` only if all such brokers do.
    pub(super) fn stranger(&self, own: &RosterLine) -> Option<&RosterLine> {
        let is_stranger = |entry: &&RosterLine| entry.has_data() && entry.cluster != own.cluster;
        self.0.iter().filter(is_stranger).min_by_key(|entry| entry.id == own.id)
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
            ("", "2@b:1 new", JoinStep::Claim),
            ("3@c:1 new", "2@b:1 new", JoinStep::Claim),
            ("3@c:1 joining\n1@a:1 new", "2@b:1 founding", JoinStep::Found),
            (
                "2@b:1 new\n3@c:1 founding",
                "2@b:1 founding",
                JoinStep::Wait(peers("3@c:1")),
            ),
            ("2@a:1 founding", "2@b:1 founding", JoinStep::Wait(peers("2@a:1"))),
            ("1@a:1 alone x", "2@b:1 founding", JoinStep::Alone("1@a:1".into())),
            ("2@a:1 alone x", "2@b:1 new", JoinStep::Alone("2@a:1".into())),
            ("2@b:1 alone x", "2@b:1 new", JoinStep::Claim),
            ("", "2@b:1 joining", JoinStep::NoFounder),
            (
                "2@b:1 member\n1@up:1 member",
                "2@b:1 new",
                JoinStep::Join(peers("1@up:1")),
            ),
            (
                "2@b:1 member\n1@a:1 member",
                "2@b:1 new",
                JoinStep::Wait(peers("1@a:1")),
            ),
            ("2@a:1 member", "2@b:1 founding", JoinStep::Found),
            ("2@up:1 member", "2@b:1 new", JoinStep::Duplicate("up:1".into())),
        ] {
            let mut roster: Roster = listed.parse().expect(listed);
            let own: RosterLine = own.parse().expect(own);
            roster.enter(&own, Twin::Keep).expect("there is room");
            assert_eq!(roster.step(&own, |entry| entry.address == "up:1"), step, "{listed}");
            assert_eq!(roster.to_string().parse::<Roster>().expect("its own text"), roster);
        }
    }

    #[test]
    fn the_list_keeps_its_first_cluster() {
        use Twin::{Keep, Replace};
        for (listed, own, twin, after) in [
            (
                "1@a:1 member x",
                "2@b:1 member x",
                Keep,
                "1@a:1 member x\n2@b:1 member x\n",
            ),
            ("1@a:1 member x", "2@b:1 member y", Replace, "1@a:1 member x\n"),
            ("1@a:1 member x", "2@b:1 alone y", Replace, "1@a:1 member x\n"),
            ("1@a:1 alone x", "1@b:1 alone x", Keep, "1@b:1 alone x\n"),
            ("1@a:1 alone x", "1@a:1 alone y", Keep, "1@a:1 alone x\n"),
            ("1@a:1 alone x", "1@b:1 alone y", Replace, "1@b:1 alone y\n"),
            (
                "1@a:1 member x\n1@b:1 founding",
                "1@b:1 member y",
                Replace,
                "1@b:1 member y\n",
            ),
            (
                "1@a:1 member x\n2@b:1 member x",
                "1@a:1 member y",
                Replace,
                "1@a:1 member x\n2@b:1 member x\n",
            ),
        ] {
            let mut roster: Roster = listed.parse().expect(listed);
            let own: RosterLine = own.parse().expect(own);
            roster.enter(&own, twin).expect("there is room");
            assert_eq!(roster.to_string(), after);
            assert_eq!(roster.stranger(&own).is_none(), roster.0.contains(&own), "{listed}");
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
            "1@a:1 member \x1b",
            "1@a:1",
        ] {
            line.parse::<RosterLine>().expect_err(line);
        }
    }
}
