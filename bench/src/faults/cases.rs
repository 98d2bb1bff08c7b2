//! The cases: which fault meets which node.

use std::fmt;

use clap::ValueEnum;
use rustix::process::Signal;
use serde::Serialize;

/// A case. Its comment is its help on the command line and the title of its chart.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Case {
    /// No fault
    None,
    /// A follower is paused
    FollowerPaused,
    /// A follower is cut off from the other nodes
    FollowerCutOff,
    /// A follower's disk hangs
    FollowerDiskHangs,
    /// A follower's disk stalls for 200 ms each second
    FollowerDiskStalls,
    /// A follower that leads the metadata quorum is paused (Millrace only)
    QuorumLeaderPaused,
    /// The leader is paused, and the client times out after 300 ms
    LeaderPaused,
    /// The leader is killed
    LeaderKilled,
    /// The leader is stopped with SIGTERM
    LeaderStopped,
    /// The leader's disk hangs
    LeaderDiskHangs,
    /// The leader's disk stalls for 200 ms each second
    LeaderDiskStalls,
    /// 1 % of the packets between nodes are lost
    PacketLoss,
    /// Bulk fills links of 160 Mbit/s, beside at most 50 records/s
    SaturatedLinks,
}

/// What happens to the victim.
#[derive(Clone, Copy)]
pub(super) enum Fault {
    Pause,
    /// The node gets this signal, and does not return.
    End(Signal),
    CutOff,
    DiskHang,
    DiskStalls,
}

/// A node's part in the partition.
#[derive(Clone, Copy, Debug)]
pub(super) enum Role {
    Leader,
    /// A follower that does not lead the metadata quorum.
    Follower,
    /// A follower that leads the metadata quorum.
    QuorumLeader,
}

impl Case {
    /// The victim and its fault, unless the case treats all nodes alike.
    pub(super) fn victim(self) -> Option<(Role, Fault)> {
        match self {
            Self::None | Self::PacketLoss | Self::SaturatedLinks => None,
            Self::FollowerPaused => Some((Role::Follower, Fault::Pause)),
            Self::FollowerCutOff => Some((Role::Follower, Fault::CutOff)),
            Self::FollowerDiskHangs => Some((Role::Follower, Fault::DiskHang)),
            Self::FollowerDiskStalls => Some((Role::Follower, Fault::DiskStalls)),
            Self::QuorumLeaderPaused => Some((Role::QuorumLeader, Fault::Pause)),
            Self::LeaderPaused => Some((Role::Leader, Fault::Pause)),
            Self::LeaderKilled => Some((Role::Leader, Fault::End(Signal::KILL))),
            Self::LeaderStopped => Some((Role::Leader, Fault::End(Signal::TERM))),
            Self::LeaderDiskHangs => Some((Role::Leader, Fault::DiskHang)),
            Self::LeaderDiskStalls => Some((Role::Leader, Fault::DiskStalls)),
        }
    }

    /// The records per second of the measured producer, given the option.
    pub(super) fn rate(self, wanted: u64) -> u64 {
        match self {
            // A faster producer would send bulk itself.
            Self::SaturatedLinks => wanted.min(50),
            _ => wanted,
        }
    }

    /// Settings of librdkafka for this case only.
    pub(super) fn client_settings(self) -> &'static [(&'static str, &'static str)] {
        match self {
            // With its defaults, librdkafka waits a minute for a silent leader, whatever the
            // cluster does meanwhile.
            Self::LeaderPaused => &[
                ("enable.sparse.connections", "false"),
                ("socket.timeout.ms", "300"),
                ("enable.idempotence", "false"),
            ],
            // Short pauses before retries, so that the cluster's delay is measured.
            Self::LeaderKilled | Self::LeaderStopped => &[
                ("enable.idempotence", "true"),
                ("retry.backoff.ms", "10"),
                ("retry.backoff.max.ms", "50"),
                ("reconnect.backoff.ms", "10"),
                ("reconnect.backoff.max.ms", "100"),
                ("topic.metadata.refresh.fast.interval.ms", "20"),
            ],
            _ => &[],
        }
    }

    pub(super) fn title(self) -> String {
        let value = self.to_possible_value().expect("no case is skipped");
        value.get_help().expect("every case has a comment").to_string()
    }
}

/// The name on the command line.
impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no case is skipped").get_name())
    }
}
