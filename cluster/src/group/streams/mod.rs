//! What streams groups (KIP-1071) compute without a group's state.
//!
//! An application sends its [`Topology`]. With the topics that exist, that gives a [`Layout`]: the
//! tasks, and the internal topics that they need. `sticky` assigns the tasks to members, each of
//! which is a thread of a [`Process`]. The members themselves are those of
//! [`modern`](super::modern) groups.

mod layout;
mod process;
pub(super) mod sticky;
pub(super) mod tasks;
mod topology;

pub use self::{
    layout::{Layout, NotReady},
    process::{Endpoint, Process, TaskOffset, TaskOffsets},
    tasks::{TaskIds, Tasks},
    topology::{CopartitionGroup, Subtopology, TopicSpec, Topology, TopologyError},
};
