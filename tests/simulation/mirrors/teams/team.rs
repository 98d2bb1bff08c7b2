//! A team's clients, what they know, and the comparison of that with the logs.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
};

use millrace_engine::Offset;
use serde_json::{Value, json};

use crate::{
    mirrors::{
        clients,
        contents::Contents,
        sites::{Named, Sites, key_in},
        switch_offset,
    },
    wire::Wire,
};

/// Longest pause of a producer and of a consumer, ms.
const PAUSE_MS: u64 = 150;

/// A task that repeats one action. Dropping it lets the task end.
pub(super) struct Client {
    is_stopped: Rc<Cell<bool>>,
}

impl Client {
    pub(super) fn start(wire: &Rc<Wire>, act: impl AsyncFn(&Wire) + 'static) -> Self {
        let (own, is_stopped) = (Rc::clone(wire), Rc::new(Cell::new(false)));
        let told = Rc::clone(&is_stopped);
        wire.spawn(async move {
            while !told.get() {
                act(&own).await;
                own.sleep(1 + own.below(PAUSE_MS)).await;
            }
        });
        Self { is_stopped }
    }

    /// Waits until the last action of each has ended.
    pub(super) fn stop_all(sites: &mut Sites, clients: impl IntoIterator<Item = Self>) -> Result<(), String> {
        let running = Vec::from_iter(clients.into_iter().map(|client| Rc::downgrade(&client.is_stopped)));
        sites.step_until("clients end", |_| running.iter().all(|task| task.strong_count() == 0))
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.is_stopped.set(true);
    }
}

/// A cluster's id.
type Site = &'static str;

/// A record that a cluster has acknowledged.
#[derive(Debug)]
struct AcknowledgedRecord {
    site: Site,
    named: Named,
    offset: Offset,
    value: u64,
}

pub(super) struct Team {
    /// Also the name of its group, which reads all its partitions.
    pub(super) name: &'static str,
    pub(super) partitions: &'static [Named],
    written: RefCell<Vec<AcknowledgedRecord>>,
    /// The values that a source which cannot be frozen has acknowledged after the team's move.
    strays: RefCell<Vec<u64>>,
    /// The cluster that each partition belongs to from an offset on, oldest first.
    owners: RefCell<Vec<(Named, Offset, Site)>>,
    /// The group's offsets, as the cluster of its consumer has acknowledged them.
    committed: RefCell<BTreeMap<Named, Offset>>,
}

impl Team {
    pub(super) fn new(name: &'static str, partitions: &'static [Named], site: Site) -> Rc<Self> {
        Rc::new(Self {
            name,
            partitions,
            written: RefCell::default(),
            strays: RefCell::default(),
            owners: RefCell::new(partitions.iter().map(|named| (*named, Offset(0), site)).collect()),
            committed: RefCell::default(),
        })
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = &'static str> + use<> {
        let firsts = self.partitions.iter().filter(|(_, index)| *index == 0);
        firsts.map(|(topic, _)| *topic)
    }

    /// The command that promotes its topics.
    pub(super) fn stage(&self) -> Value {
        let stage = json!({"topics": Vec::from_iter(self.topics()), "split_groups": []});
        json!({"action": "promote_stage", "stage": stage, "quiet_ms": 300})
    }

    /// The records that either cluster has acknowledged.
    pub(super) fn acknowledged(&self) -> usize {
        self.written.borrow().len()
    }

    fn any_partition(&self, wire: &Wire) -> Named {
        self.partitions[wire.below(self.partitions.len() as u64) as usize]
    }

    async fn write(&self, wire: &Wire) -> Option<AcknowledgedRecord> {
        let (site, named) = (wire.cluster.plan.cluster_id, self.any_partition(wire));
        let (offset, value) = clients::write(wire, key_in(&wire.cluster, named)?).await?.ok()?;
        Some(AcknowledgedRecord {
            site,
            named,
            offset,
            value,
        })
    }

    /// Tries to write, wherever the team is.
    pub(super) fn producer(self: &Rc<Self>, wire: &Rc<Wire>) -> Client {
        let team = Rc::clone(self);
        Client::start(wire, async move |wire| {
            let written = team.write(wire).await;
            team.written.borrow_mut().extend(written);
        })
    }

    /// Writes to a source that the team has left, and that cannot be frozen.
    pub(super) fn forgotten_producer(self: &Rc<Self>, wire: &Rc<Wire>) -> Client {
        let team = Rc::clone(self);
        Client::start(wire, async move |wire| {
            if let Some(written) = team.write(wire).await {
                team.strays.borrow_mut().push(written.value);
                wire.cluster.count("records left behind");
            }
        })
    }

    async fn commit(&self, wire: &Wire, named: Named, offset: Offset) {
        while clients::commit(wire, self.name, named, offset).await.is_none() {
            wire.sleep(10).await;
        }
        self.committed.borrow_mut().insert(named, offset);
    }

    /// Sets the group back, or gives it its first offsets.
    pub(super) async fn rewind(&self, wire: &Wire) {
        for &named in self.partitions {
            let own = self.committed.borrow().get(&named).map_or(0, |own| own.0);
            let back = Offset(wire.below(own.max(1) as u64) as i64);
            self.commit(wire, named, back).await;
        }
    }

    /// Checks that this cluster has the group where its last commit in either cluster has left it.
    pub(super) async fn check_offset(&self, wire: &Wire, named: Named) -> Offset {
        let found = clients::committed(wire, self.name, named).await;
        let (name, own) = (self.name, self.committed.borrow()[&named]);
        if found != own {
            (wire.cluster).violate(format!(
                "group {name} was at {own} in {named:?}, and goes on at {found}"
            ));
        }
        wire.cluster.count("offsets checked");
        own
    }

    /// Follows the ends of the partitions.
    pub(super) fn consumer(self: &Rc<Self>, wire: &Rc<Wire>) -> Client {
        let team = Rc::clone(self);
        Client::start(wire, async move |wire| {
            let named = team.any_partition(wire);
            let own = team.check_offset(wire, named).await;
            let next = clients::high_watermark(wire, named).await - wire.below(3) as i64;
            team.commit(wire, named, own.max(next)).await;
        })
    }

    /// Commits any offsets in a cluster that the team has left.
    pub(super) fn forgotten_consumer(self: &Rc<Self>, wire: &Rc<Wire>) -> Client {
        let team = Rc::clone(self);
        Client::start(wire, async move |wire| {
            let named = team.any_partition(wire);
            let any = wire.below(clients::high_watermark(wire, named).await.0 as u64 + 1);
            if clients::commit(wire, team.name, named, Offset(any as i64))
                .await
                .is_some()
            {
                wire.cluster.count("offsets left behind");
            }
        })
    }

    /// Notes the response to the promotion that has moved the team to `site`.
    pub(super) fn note_move(&self, site: Site, switch: &Value) -> Result<(), String> {
        for &named in self.partitions {
            (self.owners.borrow_mut()).push((named, switch_offset(switch, named)?, site));
        }
        Ok(())
    }

    /// Checks that only one cluster has acknowledged records at a time.
    pub(super) fn check_owners(&self) -> Result<(), String> {
        let (owners, written) = (self.owners.borrow(), self.written.borrow());
        let is_misplaced = |written: &&AcknowledgedRecord| {
            let owner = (owners.iter()).rfind(|(named, from, _)| *named == written.named && *from <= written.offset);
            owner.is_none_or(|(.., site)| *site != written.site)
        };
        match written.iter().find(is_misplaced) {
            Some(written) => Err(format!("{written:?} was acknowledged, despite the switches {owners:?}")),
            None => Ok(()),
        }
    }

    /// Checks a replica in the team's last cluster.
    pub(super) fn check_records(&self, named: Named, log: &Contents) -> Result<(), String> {
        let value_at = |offset| Some(log.records.get(&offset)?.value? as u64);
        let (written, strays) = (self.written.borrow(), self.strays.borrow());
        let mut own = written.iter().filter(|written| written.named == named);
        if let Some(lost) = own.find(|written| value_at(written.offset) != Some(written.value)) {
            return Err(format!("{lost:?} is lost"));
        }
        let is_stray = |offset: &&Offset| value_at(**offset).is_some_and(|value| strays.contains(&value));
        match log.records.keys().find(is_stray) {
            Some(offset) => Err(format!(
                "record {offset} of {named:?} has come from the source after the move"
            )),
            None => Ok(()),
        }
    }
}
