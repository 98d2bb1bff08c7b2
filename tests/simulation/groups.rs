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
use millrace_broker::shard::topics::OFFSETS_TOPIC;
use millrace_engine::host::Host;
use millrace_net::kafka::messages::{DeleteGroupsRequest, join_group::*, sync_group::*};
use uuid::Uuid;

use super::{
    admin::SCRATCH,
    clients::{PLAIN_NAME, plain},
    requests::{self, OFFSET_COMMIT, OFFSET_FETCH},
    wire::Wire,
};

/// Groups that commit offsets. With two partitions of the offsets topic, each has two.
pub(crate) const GROUPS: usize = 4;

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
    wire: Rc<Wire>,
    events: Cell<u64>,
    registers: RefCell<Vec<Register>>,
    pub(crate) commits: Cell<usize>,
    pub(crate) reads: Cell<usize>,
    pub(crate) syncs: Cell<usize>,
    /// For each group, the id of the [`SCRATCH`] topic whose offset its last read found.
    pub(crate) of_scratch: RefCell<Vec<Option<Uuid>>>,
}

/// A write in flight. It ends when it is dropped: with its response, or with its broker's process.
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

pub(crate) fn id(group: usize) -> String {
    format!("group-{group}")
}

fn count(counter: &Cell<usize>) {
    counter.set(counter.get() + 1);
}

impl Groups {
    pub(crate) fn new(wire: &Rc<Wire>) -> Rc<Self> {
        let empty = |_| Register {
            writes: vec![Write {
                value: None,
                began: 0,
                ended: 0,
            }],
            floor: 0,
        };
        Rc::new(Self {
            wire: Rc::clone(wire),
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

    /// Begins one request to any node.
    pub(crate) fn act(self: &Rc<Self>) {
        let (wire, groups) = (&self.wire, Rc::clone(self));
        let (node, group) = (wire.any_node(), wire.below(GROUPS as u64) as usize);
        match wire.below(54) {
            0..=11 => wire.host.spawn(async move { _ = groups.commit(node, group).await }),
            12..=49 => self.start_read(node, group),
            50 => wire.host.spawn(async move { _ = groups.delete(node, group).await }),
            51 | 52 => wire.host.spawn(async move { _ = groups.join(node).await }),
            _ => {
                let Some(member) = wire.cluster.serving(node) else {
                    return;
                };
                let host = member.context.host.clone();
                host.spawn(async move { member.coordinator().groups.snapshot().await });
            }
        }
    }

    /// Commits a new offset, and one of [`SCRATCH`] with that topic's id as its metadata.
    async fn commit(self: &Rc<Self>, node: usize, group: usize) -> Option<()> {
        let (view, value) = (self.wire.cluster.serving(node)?.context.view(), self.event() as i64);
        let keys = [plain(0)]
            .into_iter()
            .chain(view.image.topic(SCRATCH).map(|topic| topic.key(0)));
        let offsets: Vec<_> = keys.map(|key| (key, value, key.topic.to_string())).collect();
        let (request, writing) = (requests::commit(&id(group), &offsets), self.begin(group, Some(value)));
        let response = self.wire.exchange(node, OFFSET_COMMIT, &request).await?;
        if requests::is_committed(&response, plain(0)) {
            tracing::debug!(node, group, value, at = self.wire.now(), "an offset is committed");
            count(&self.commits);
            writing.acknowledged();
        }
        Some(())
    }

    async fn delete(self: &Rc<Self>, node: usize, group: usize) -> Option<()> {
        let request = DeleteGroupsRequest {
            groups_names: vec![id(group).into()],
        };
        let writing = self.begin(group, None);
        let response = self.wire.exchange(node, 2, &request).await?;
        let error = response.results[0].error_code;
        tracing::debug!(node, group, error, at = self.wire.now(), "a group is deleted");
        (error == 0).then(|| writing.acknowledged())
    }

    pub(crate) fn start_read(self: &Rc<Self>, node: usize, group: usize) {
        let groups = Rc::clone(self);
        self.wire.host.spawn(async move { _ = groups.read(node, group).await });
    }

    /// Reads the offset. A real client asks only a node that has heard of the offsets topic.
    async fn read(&self, node: usize, group: usize) -> Option<()> {
        self.wire
            .cluster
            .serving(node)?
            .context
            .view()
            .image
            .topic(OFFSETS_TOPIC)?;
        let floor = self.registers.borrow()[group].floor;
        let request = requests::fetch_offsets(&id(group), &[PLAIN_NAME, SCRATCH], 0);
        let response = self.wire.exchange(node, OFFSET_FETCH, &request).await?;
        let offset = requests::offset_of(&response, PLAIN_NAME)?.committed_offset;
        let of_scratch =
            requests::offset_of(&response, SCRATCH).and_then(|found| found.metadata.as_ref()?.parse().ok());
        self.of_scratch.borrow_mut()[group] = of_scratch;
        tracing::debug!(node, group, offset, at = self.wire.now(), "an offset is read");
        self.note_read(group, floor, (offset >= 0).then_some(offset));
        Some(())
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
                self.wire
                    .cluster
                    .violate(format!("group {group} has offset {value:?} after {later:?}"));
            }
        }
    }

    /// A static member joins its group, assigns itself something, and must be told just that.
    async fn join(&self, node: usize) -> Option<()> {
        // Another subscription each time, which begins a rebalance.
        let assignment = Bytes::from(format!("member-{}", self.event()));
        let join = JoinGroupRequest {
            group_id: "members".into(),
            session_timeout_ms: 200,
            rebalance_timeout_ms: 200,
            group_instance_id: Some("static".into()),
            protocol_type: "simulated".into(),
            protocols: vec![JoinGroupRequestProtocol {
                name: "only".into(),
                metadata: assignment.clone(),
            }],
            ..Default::default()
        };
        let joined = self
            .wire
            .exchange(node, 9, &join)
            .await
            .filter(|joined| joined.error_code == 0)?;
        let sync = SyncGroupRequest {
            group_id: join.group_id,
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            group_instance_id: join.group_instance_id,
            protocol_type: joined.protocol_type,
            protocol_name: joined.protocol_name,
            assignments: vec![SyncGroupRequestAssignment {
                member_id: joined.member_id,
                assignment: assignment.clone(),
            }],
        };
        let synced = self
            .wire
            .exchange(node, 5, &sync)
            .await
            .filter(|synced| synced.error_code == 0)?;
        match synced.assignment == assignment {
            true => count(&self.syncs),
            false => self
                .wire
                .cluster
                .violate(format!("{assignment:?} is assigned {:?}", synced.assignment)),
        }
        Some(())
    }
}
