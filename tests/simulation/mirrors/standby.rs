//! A cluster that mirrors the cluster of another history. It has faults while that history has random ones.
//!
//! In the end every replica of a copy has the batches of its source, and consumers skip the same records.

use std::{cell::RefCell, rc::Rc, time::Duration};

use millrace_engine::host::Host;

use super::{
    contents::{Contents, read_replicas, settled_end},
    sites::{self, Named, Pending, key_in},
};
use crate::{
    node::PARTITIONS, plan::Plan, real_clients::sockets::Surroundings, stage::Stage, wire::Wire, workload::Workload,
};

pub(crate) struct Standby {
    copy: Rc<RefCell<Stage>>,
    /// How the copy's brokers reach the source.
    link: Rc<Surroundings>,
    topics: Vec<&'static str>,
}

impl Standby {
    /// Starts a cluster of `plan`, which from now on takes a step with each step of `source`, and creates its mirror.
    pub(crate) fn start(source: &mut Stage, plan: Plan, topics: Vec<&'static str>) -> Result<Self, String> {
        let cluster = Rc::clone(&source.wire.cluster);
        let copy = Stage::new(sites::standby(plan, &cluster.plan));
        let link = Surroundings::new(cluster.plan.seed ^ 0x51, &cluster);
        link.has_faults.set(false);
        copy.wire.cluster.remote.replace(Rc::downgrade(&link));
        let standby = Self {
            copy: Rc::new(RefCell::new(copy)),
            link,
            topics,
        };
        let copy = Rc::clone(&standby.copy);
        let link = Rc::clone(&standby.link);
        source.world.step_neighbour = Some(Box::new(move || step(&mut copy.borrow_mut(), &link)));
        standby.wait_until_restored(source)?;
        let creation = Pending::begin(&standby.wire(), sites::create(&standby.topics));
        source.step_until("the mirror is created", |_| creation.has_ended())?;
        let result = creation.outcome.take().expect("it has ended")?;
        if result["problems"]
            .as_array()
            .is_some_and(|problems| !problems.is_empty())
        {
            return Err(format!("the mirror has problems: {result}"));
        }
        standby.wait_until_restored(source)?;
        Ok(standby)
    }

    fn wire(&self) -> Rc<Wire> {
        Rc::clone(&self.copy.borrow().wire)
    }

    fn wait_until_restored(&self, source: &mut Stage) -> Result<(), String> {
        let restored = source.step_until("the standby is whole", |_| self.copy.borrow().world.is_restored());
        restored.map_err(|found| self.with_state(&found))
    }

    fn with_state(&self, found: &str) -> String {
        format!("{found}\nstandby: {}", self.copy.borrow().world.state())
    }

    fn compare(&self, source: &mut Stage, named: Named) -> Result<(), String> {
        let has_caught_up = |world: &_| {
            let end = settled_end(world, named);
            end.is_some() && end == settled_end(&self.copy.borrow().world, named)
        };
        source.step_until(&format!("the copy of {named:?} catches up"), has_caught_up)?;
        let end = settled_end(&source.world, named).expect("it has settled");
        let source_wire = Rc::clone(&source.wire);
        let deletable = source_wire
            .cluster
            .deletable(key_in(&source_wire.cluster, named).expect("it has settled"));
        let mut read = |wire: Rc<Wire>| -> Result<Vec<Contents>, String> {
            let (send, contents) = flume::bounded(1);
            let key = key_in(&wire.cluster, named).expect("it has settled");
            (wire.host.clone()).spawn(async move { _ = send.send(read_replicas(&wire, key, end).await) });
            source.step_until("the replicas are read", |_| contents.is_full())?;
            Ok(contents.recv().expect("they are read"))
        };
        let original = read(source_wire)?.remove(0);
        for copy in read(self.wire())? {
            if copy.start > deletable {
                return Err(format!("the copy of {named:?} starts at {}", copy.start));
            }
            let checked = copy.check_whole(&original, end, false);
            checked.map_err(|found| format!("the copy of {named:?}: {found}"))?;
            (self.link.cluster.plan.tally.borrow_mut()).add("mirrored records compared", copy.records.len());
        }
        Ok(())
    }
}

/// A millisecond of the standby. Its faults end with those of the source.
fn step(copy: &mut Stage, link: &Surroundings) -> Result<(), String> {
    let has_faults = link.cluster.call_faults.is_on.get();
    copy.wire.cluster.call_faults.is_on.set(has_faults);
    if link.has_faults.replace(has_faults) && !has_faults {
        link.is_unreachable.set(false);
        copy.world.heal();
    }
    link.now.update(|now| now + Duration::from_millis(1));
    copy.step().map_err(|found| format!("the standby, {found}"))
}

impl Workload for Standby {
    fn inject_fault(&mut self, _: &mut Stage) {
        let copy = &mut *self.copy.borrow_mut();
        if copy.wire.one_in(2) {
            copy.world.inject_fault();
        }
        copy.repeat_messages();
        if copy.wire.one_in(1_500) {
            self.link.is_unreachable.update(|is_cut| !is_cut);
        }
    }

    fn check_progress(&mut self, source: &mut Stage) -> Result<(), String> {
        self.wait_until_restored(source)
    }

    fn check_end(&mut self, source: &mut Stage) -> Result<(), String> {
        for topic in &self.topics {
            for partition in 0..PARTITIONS {
                (self.compare(source, (topic, partition))).map_err(|found| self.with_state(&found))?;
            }
        }
        Ok(())
    }
}
