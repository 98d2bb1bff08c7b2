//! Tasks in the form of partitions, so that they move between members as partitions do.
//!
//! A topology never changes, so a subtopology's index and a [`Role`] can take the place of a topic's
//! id. Such keys stay inside the crate: records and responses name subtopologies.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::Topology;
use crate::group::assignors::Assignment;

/// The partitions of each subtopology, by its id.
pub type TaskIds = BTreeMap<String, Vec<i32>>;

/// The tasks of one member.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Tasks {
    /// The tasks that process records.
    pub active: TaskIds,
    /// The tasks that only keep a copy of the state.
    pub standby: TaskIds,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Role {
    Active,
    Standby,
}

impl Role {
    pub(crate) fn key(self, subtopology: usize) -> Uuid {
        Uuid::from_u64_pair(self as u64, subtopology as u64)
    }

    pub(crate) fn of(key: &Uuid) -> Self {
        match key.as_u64_pair().0 {
            0 => Self::Active,
            _ => Self::Standby,
        }
    }
}

/// The index of the subtopology in a [key](Role::key).
pub(crate) fn subtopology_of(key: &Uuid) -> usize {
    key.as_u64_pair().1 as usize
}

/// The key of the same subtopology in the other role.
pub(crate) fn in_other_role(key: &Uuid) -> Uuid {
    match Role::of(key) {
        Role::Active => Role::Standby.key(subtopology_of(key)),
        Role::Standby => Role::Active.key(subtopology_of(key)),
    }
}

impl Tasks {
    pub(crate) fn named(assignment: &Assignment, topology: &Topology) -> Self {
        let of_role = |role| {
            let keys = assignment.iter().filter(|(key, _)| Role::of(key) == role);
            keys.map(|(key, partitions)| (topology.of_key(key).id.clone(), partitions.clone()))
                .collect()
        };
        Self {
            active: of_role(Role::Active),
            standby: of_role(Role::Standby),
        }
    }

    /// The tasks by their keys. Fails with the id of a subtopology that `topology` lacks.
    pub(crate) fn keyed(&self, topology: &Topology) -> Result<Assignment, &str> {
        let mut assignment = Assignment::new();
        for (role, ids) in [(Role::Active, &self.active), (Role::Standby, &self.standby)] {
            for (id, partitions) in ids {
                let index = topology.index_of(id).ok_or(id.as_str())?;
                assignment.insert(role.key(index), partitions.clone());
            }
        }
        Ok(assignment)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.active.values().chain(self.standby.values()).all(Vec::is_empty)
    }
}
