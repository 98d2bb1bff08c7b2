//! Clients of the group coordinator: they commit, read and delete offsets at any node, and join
//! groups.
//!
//! The offset of each group is a register. A read has to give the value of a write, unless another
//! write began after that one had ended, and was acknowledged or read before the read began. Times
//! are counts of events. A write that failed may have taken effect, but not after its failure.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use bytes::Bytes;
use millrace::{hangups::Hangup, shard::topics::OFFSETS_TOPIC};
use millrace_cluster::group::{
    GroupError,
    coordinator::{Caller, Join},
    offsets::Committed,
};
use millrace_engine::{LeaderEpoch, Offset, host::Host};
use uuid::Uuid;

use super::{
    admin::SCRATCH,
    cluster::{Cluster, Member},
    node::TOPIC_NAME,
};

/// Groups that commit offsets. With two partitions of the offsets topic, each has two.
pub(crate) const GROUPS: usize = 4;

/// A client without a group, which may commit while the group has no members.
pub(crate) const NO_MEMBER: Caller<'static> = Caller {
    member_id: "",
    instance_id: None,
    generation: -1,
};

struct Write {
    /// `None` for a deletion.
    value: Option<i64>,
    began: u64,
    /// `u64::MAX` while it is in flight.
    ended: u64,
}

struct Register {
    writes: Vec<Write>,
    /// Start of the latest write that is known to have taken effect.
    floor: u64,
}

pub(crate) struct Groups {
    cluster: Rc<Cluster>,
    events: Cell<u64>,
    registers: RefCell<Vec<Register>>,
    pub(crate) commits: Cell<usize>,
    pub(crate) reads: Cell<usize>,
    pub(crate) syncs: Cell<usize>,
    /// For each group, the id of the [`SCRATCH`] topic whose offset its last read found.
    pub(crate) of_scratch: RefCell<Vec<Option<Uuid>>>,
}

/// A write in flight. It ends when it is dropped, also with its broker's process.
struct Writing {
    groups: Rc<Groups>,
    group: usize,
    index: usize,
}

impl Writing {
    fn acknowledged(self) {
        let register = &mut self.groups.registers.borrow_mut()[self.group];
        register.floor = register.floor.max(register.writes[self.index].began);
    }
}

impl Drop for Writing {
    fn drop(&mut self) {
        self.groups.registers.borrow_mut()[self.group].writes[self.index].ended = self.groups.event();
    }
}

fn id(group: usize) -> String {
    format!("group-{group}")
}

fn count(counter: &Cell<usize>) {
    counter.set(counter.get() + 1);
}

impl Groups {
    pub(crate) fn new(cluster: &Rc<Cluster>) -> Rc<Self> {
        let empty = |_| Register {
            writes: vec![Write {
                value: None,
                began: 0,
                ended: 0,
            }],
            floor: 0,
        };
        Rc::new(Self {
            cluster: Rc::clone(cluster),
            events: Cell::new(0),
            registers: RefCell::new((0..GROUPS).map(empty).collect()),
            commits: Cell::new(0),
            reads: Cell::new(0),
            syncs: Cell::new(0),
            of_scratch: RefCell::new(vec![None; GROUPS]),
        })
    }

    fn event(&self) -> u64 {
        self.events.set(self.events.get() + 1);
        self.events.get()
    }

    fn begin(self: &Rc<Self>, group: usize, value: Option<i64>) -> Writing {
        let writes = &mut self.registers.borrow_mut()[group].writes;
        writes.push(Write {
            value,
            began: self.event(),
            ended: u64::MAX,
        });
        Writing {
            groups: Rc::clone(self),
            group,
            index: writes.len() - 1,
        }
    }

    /// Commits a new offset, and one of [`SCRATCH`] if the node knows that topic.
    pub(crate) fn commit(self: &Rc<Self>, member: &Member, group: usize) {
        let value = self.event() as i64;
        let (writing, member) = (self.begin(group, Some(value)), Rc::clone(member));
        member.context.host.clone().spawn(async move {
            let view = member.context.view();
            let offset_of = |topic: &str| {
                let committed = Committed {
                    offset: Offset(value),
                    leader_epoch: LeaderEpoch::NONE,
                    metadata: String::new(),
                    commit_ms: member.context.wall_ms(),
                    topic_id: Some(view.image.topic(topic)?.id),
                };
                Some((topic.to_owned(), 0, committed))
            };
            let offsets = [TOPIC_NAME, SCRATCH].into_iter().filter_map(offset_of).collect();
            let groups = &member.coordinator().groups;
            if groups
                .commit(&member.replication, &id(group), NO_MEMBER, offsets)
                .await
                .is_ok()
            {
                count(&writing.groups.commits);
                writing.acknowledged();
            }
        });
    }

    pub(crate) fn delete(self: &Rc<Self>, member: &Member, group: usize) {
        let (writing, member) = (self.begin(group, None), Rc::clone(member));
        member.context.host.clone().spawn(async move {
            let (coordinator, id) = (member.coordinator(), id(group));
            if coordinator
                .groups
                .remove(&member.replication, &id, |state| state.delete(&id))
                .await
                .is_ok()
            {
                writing.acknowledged();
            }
        });
    }

    /// Reads the offset. A real client asks only a node that has heard of the offsets topic.
    pub(crate) fn read(self: &Rc<Self>, member: &Member, group: usize) {
        if member.context.view().image.topic(OFFSETS_TOPIC).is_none() {
            return;
        }
        let floor = self.registers.borrow()[group].floor;
        let (groups, member) = (Rc::clone(self), Rc::clone(member));
        member.context.host.clone().spawn(async move {
            let (coordinator, id) = (member.coordinator(), id(group));
            let read = coordinator.groups.read(&member.replication, &id, |found| {
                [TOPIC_NAME, SCRATCH].map(|topic| found?.offsets.get(topic, 0).cloned())
            });
            if let Ok([offset, of_scratch]) = read.await {
                groups.of_scratch.borrow_mut()[group] = of_scratch.and_then(|committed| committed.topic_id);
                groups.note_read(group, floor, offset.map(|committed| committed.offset.0));
            }
        });
    }

    fn note_read(&self, group: usize, floor: u64, value: Option<i64>) {
        count(&self.reads);
        let register = &mut self.registers.borrow_mut()[group];
        let possible = register
            .writes
            .iter()
            .filter(|write| write.value == value && write.ended >= floor);
        match possible.map(|write| write.began).min() {
            Some(began) => register.floor = register.floor.max(began),
            None => {
                let later = register
                    .writes
                    .iter()
                    .find(|write| write.began == floor)
                    .map(|write| write.value);
                (self.cluster).violate(format!("group {group} has offset {value:?} after {later:?}"));
            }
        }
    }

    /// A static member joins its group, assigns itself something, and must be told just that.
    pub(crate) fn join(self: &Rc<Self>, member: &Member) {
        let (groups, member, name) = (Rc::clone(self), Rc::clone(member), format!("member-{}", self.event()));
        let join = Join {
            group: "members".into(),
            member_id: String::new(),
            instance_id: Some("static".into()),
            client_id: String::new(),
            client_host: String::new(),
            session_timeout_ms: 200,
            rebalance_timeout_ms: 200,
            protocol_type: "simulated".into(),
            // Another subscription each time, which begins a rebalance.
            protocols: vec![("only".to_owned(), Bytes::from(name.clone()))].into(),
            require_member_id: false,
            knows_skip_assignment: true,
            new_member_id: name.clone(),
        };
        member.context.host.clone().spawn(async move {
            let (coordinator, hangup, assignment) = (member.coordinator(), Hangup::default(), Bytes::from(name));
            let synced = async {
                let joined = coordinator.groups.join(&member.replication, join, &hangup).await;
                let joined = joined.map_err(|(error, _)| error)?;
                let caller = Caller {
                    member_id: &joined.member_id,
                    instance_id: Some("static"),
                    generation: joined.generation,
                };
                let assignments = vec![(joined.member_id.clone(), assignment.clone())];
                let synced = coordinator.groups.sync(
                    &member.replication,
                    "members",
                    caller,
                    (None, None),
                    assignments,
                    &hangup,
                );
                Ok::<_, GroupError>(synced.await?.assignment)
            };
            match synced.await {
                Ok(told) if told == assignment => count(&groups.syncs),
                Ok(told) => groups.cluster.violate(format!("{assignment:?} is assigned {told:?}")),
                Err(_) => {}
            }
        });
    }
}
