//! A world together with the machine of its clients, which are tasks that send requests over a
//! [`Wire`].

use std::{cell::RefCell, rc::Rc, time::Duration};

use millrace::replication::{
    calls,
    services::{ReceiveFrames, SendFrames},
};
use millrace_cluster::metadata::MetadataRecord;
use millrace_engine::{disk::sim::Process, host::Host};

use crate::{
    call_faults::Repeated,
    wire::Wire,
    world::{RECOVERY_MS, World},
};

pub(crate) struct Stage {
    pub(crate) world: World,
    pub(crate) wire: Rc<Wire>,
    clients: Process,
    /// Requests and calls that came again.
    pub(crate) repeated: usize,
}

/// Takes one of the messages that wait to come again, each after 150 ms on average.
fn take_due<T>(wire: &Wire, waiting: &RefCell<Vec<T>>) -> Option<T> {
    let (index, mut waiting) = (wire.below(150) as usize, waiting.borrow_mut());
    (index < waiting.len()).then(|| waiting.swap_remove(index))
}

impl Stage {
    /// Three brokers that start with this metadata, and no clients yet.
    pub(crate) fn new(seed: u64, founding: Vec<MetadataRecord>) -> Self {
        let world = World::without_clients(seed, founding);
        let wire = Rc::new(Wire::new(seed ^ 0x7a, &world.cluster));
        Self {
            clients: Process::new(&wire.host),
            world,
            wire,
            repeated: 0,
        }
    }

    /// A millisecond.
    pub(crate) fn step(&mut self) -> Result<(), String> {
        self.wire.host.advance(Duration::from_millis(1));
        self.clients.turn();
        self.world.step()
    }

    pub(crate) fn step_for(&mut self, ms: i64) -> Result<(), String> {
        (0..ms).try_for_each(|_| self.step())
    }

    pub(crate) fn step_until(&mut self, what: &str, is_reached: impl Fn(&World) -> bool) -> Result<(), String> {
        let until = self.world.now + RECOVERY_MS;
        while !is_reached(&self.world) {
            self.step()?;
            if self.world.now > until {
                return Err(format!("it does not come about that {what}: {}", self.world.state()));
            }
        }
        Ok(())
    }

    /// Ends the faults, and waits until all replicas are in sync.
    pub(crate) fn heal(&mut self) -> Result<(), String> {
        self.wire.cluster.call_faults.is_on.set(false);
        self.world.heal();
        self.step_until("all replicas are in sync", World::is_restored)
    }

    /// Has a node commit these records of the metadata.
    pub(crate) fn apply(&mut self, node: usize, records: Vec<MetadataRecord>) -> Result<(), String> {
        let member = self.world.cluster.serving(node).ok_or("the node is down")?;
        self.world.admin.apply(&member, records);
        self.step_until("the metadata changes", |world| world.admin.is_idle())
    }

    /// Tells the clients to begin nothing new, and waits until they have ended.
    pub(crate) fn close(&mut self) -> Result<(), String> {
        let wire = Rc::clone(&self.wire);
        wire.is_closing.set(true);
        self.step_until("the clients end", |_| !wire.has_clients())
    }

    /// Runs a task on the clients' machine to its end.
    pub(crate) fn finish<T: 'static>(
        &mut self,
        what: &str,
        task: impl Future<Output = T> + 'static,
    ) -> Result<T, String> {
        let result = Rc::new(RefCell::new(None));
        let told = Rc::clone(&result);
        self.wire
            .host
            .spawn(async move { drop(told.replace(Some(task.await))) });
        self.step_until(what, |_| result.borrow().is_some())?;
        Ok(result.take().expect("it has ended"))
    }

    /// Now and then delivers a request or a call again.
    pub(crate) fn repeat_messages(&mut self) {
        let (wire, cluster) = (&self.wire, &self.wire.cluster);
        if let Some(send) = take_due(wire, &wire.repeated) {
            send(wire);
            self.repeated += 1;
        }
        if let Some(Repeated { to, frame, stray }) = take_due(wire, &cluster.call_faults.repeated)
            && let Some(member) = cluster.member(to)
            && let Ok((_, (mut tx, mut rx), theirs)) = cluster.network.connect(to, to)
        {
            let host = member.context.host.clone();
            host.spawn(async move { drop(calls::serve_stream(&member.replication, theirs.0, theirs.1).await) });
            host.spawn(async move {
                let is_answered = tx.send(vec![vec![frame]]).await.is_ok() && rx.next().await.is_ok();
                if !is_answered {
                    // The handler may still run.
                    std::future::pending::<()>().await;
                }
                drop(stray);
            });
            self.repeated += 1;
        }
    }
}
