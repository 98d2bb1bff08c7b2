//! A world whose history is told by clients of its own, which are tasks that send requests over its
//! [`Wire`].

use std::{cell::RefCell, rc::Rc};

use millrace_broker::replication::{
    calls,
    services::{ReceiveFrames, SendFrames},
};
use millrace_cluster::metadata::MetadataRecord;
use millrace_engine::host::Host;

use crate::{
    call_faults::Repeated,
    plan::Plan,
    wire::Wire,
    world::{RECOVERY_MS, World},
};

pub(crate) struct Stage {
    pub(crate) world: World,
    pub(crate) wire: Rc<Wire>,
    /// Requests and calls that came again.
    pub(crate) repeated: usize,
}

/// Takes one of the messages that wait to come again, each after 150 ms on average.
fn take_due<T>(wire: &Wire, waiting: &RefCell<Vec<T>>) -> Option<T> {
    let (index, mut waiting) = (wire.below(150) as usize, waiting.borrow_mut());
    (index < waiting.len()).then(|| waiting.swap_remove(index))
}

impl Stage {
    /// Three brokers that start.
    pub(crate) fn new(plan: Plan) -> Self {
        let world = World::new(plan);
        Self {
            wire: Rc::clone(&world.wire),
            world,
            repeated: 0,
        }
    }

    /// A millisecond.
    pub(crate) fn step(&mut self) -> Result<(), String> {
        self.world.step()
    }

    pub(crate) fn step_for(&mut self, ms: i64) -> Result<(), String> {
        self.world.step_for(ms)
    }

    pub(crate) fn step_until(&mut self, what: &str, is_reached: impl Fn(&World) -> bool) -> Result<(), String> {
        self.world.step_until(what, RECOVERY_MS, is_reached)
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
        if let Some(request) = take_due(wire, &wire.repeated) {
            wire.repeat(request);
            self.repeated += 1;
        }
        if let Some(Repeated {
            to: (to, shard),
            frame,
            stray,
        }) = take_due(wire, &cluster.call_faults.repeated)
            && let Some(broker) = cluster.port(to, shard)
            && let Ok((_, (mut tx, mut rx), theirs)) = cluster.network.connect(to, to)
        {
            let host = broker.context.host.clone();
            host.spawn(async move { drop(calls::serve_stream(&broker, theirs.0, theirs.1).await) });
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
