//! Fences the brokers that [`Fencing`] finds silent or dead.

use std::{cell::RefCell, rc::Rc, time::Duration};

use millrace_cluster::{
    controller::brokers,
    health::{Contact, Fencing},
    metadata::{Image, NodeId},
    raft::Quorum,
};

use super::{services::NodePlatform, state::Node};

pub(super) struct FencingDriver<'a, P: NodePlatform> {
    node: &'a Rc<Node<P>>,
    fencing: RefCell<Fencing>,
}

impl<'a, P: NodePlatform> FencingDriver<'a, P> {
    pub(super) fn new(node: &'a Rc<Node<P>>) -> Self {
        let context = &node.context;
        let fencing = Fencing::new(context.failover_timeout(), context.settings().broker_session_timeout);
        Self {
            node,
            fencing: RefCell::new(fencing),
        }
    }

    /// Takes one look while this node does not lead the quorum.
    pub(super) fn watch_leader(&self) {
        if let Some((leader, silence)) = self.node.coordinator().controller.quorum.silence_of_leader() {
            self.look(leader, silence, false);
        }
    }

    /// Takes one look at all other brokers while this node leads the quorum, and fences those that are due.
    pub(super) async fn fence_silent(&self) {
        let controller = &self.node.coordinator().controller;
        let quorum = &controller.quorum;
        let active = quorum.with(|q| {
            self.fencing.borrow_mut().retain(|broker| q.image().is_active(broker));
            Vec::from_iter(q.image().active().filter(|broker| *broker != q.node()))
        });
        let is_due = |broker: NodeId| {
            // Without this node's heartbeats the others have nothing to respond to.
            let silence = quorum.silence(broker).filter(|_| !quorum.with(Quorum::is_mute));
            self.look(broker, silence.unwrap_or_default(), quorum.is_suspected(broker))
        };
        for broker in active.into_iter().filter(|broker| is_due(*broker)) {
            tracing::warn!(%broker, "fencing a broker that does not answer");
            // After a pause of this node another one may lead, and hear the broker.
            let fence = |image: &Image| {
                if is_due(broker) {
                    brokers::fence(image, broker)
                } else {
                    Vec::new()
                }
            };
            if let Err(error) = controller.fence(self.node, fence).await {
                tracing::warn!(%broker, %error, "cannot fence a broker");
            }
        }
    }

    fn look(&self, broker: NodeId, silence: Duration, has_died: bool) -> bool {
        let context = &self.node.context;
        let quorum = &self.node.coordinator().controller.quorum;
        let contact = Contact {
            silence,
            has_died,
            has_long_lease: quorum.with(|q| q.image().is_distant(broker)),
        };
        let led_for = quorum.led_for().filter(|_| quorum.is_leader());
        let is_overloaded = quorum.is_overloaded(context);
        (self.fencing.borrow_mut()).look(broker, contact, led_for, is_overloaded, context.monotonic_ms())
    }
}
