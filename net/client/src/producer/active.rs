//! The partitions that have batches.
//!
//! A partition is *stranded* while it has nothing in flight and no leader that is ready. Scans leave it out, so a broker
//! that is down costs the records for other brokers nothing.

use std::time::{Duration, Instant};

use super::{partition::PartitionQueue, retry::earliest};
use crate::network::{Network, Route};

#[derive(Default)]
pub(super) struct ActivePartitions {
    /// Slots of those that a scan looks at.
    pub(super) scanned: Vec<usize>,
    stranded: Vec<usize>,
    /// Routes that batches wait for.
    awaited: Vec<Route>,
    /// When the first batch of a stranded partition times out.
    pub(super) deadline: Option<Instant>,
}

impl ActivePartitions {
    pub(super) fn slots(&self) -> impl Iterator<Item = usize> {
        self.scanned.iter().chain(&self.stranded).copied()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.scanned.is_empty() && self.stranded.is_empty()
    }

    pub(super) fn stranded_count(&self) -> usize {
        self.stranded.len()
    }

    /// Notes a route that is not ready.
    pub(super) fn await_route(&mut self, route: Route, network: &mut Network) {
        if let Err(place) = self.awaited.binary_search(&route) {
            self.awaited.insert(place, route);
        }
        look_for_other_leaders(route, network);
    }

    /// Takes the stranded partitions out of the scans. The last scan must have settled them.
    pub(super) fn strand(&mut self, partitions: &[PartitionQueue], network: &mut Network, delivery_timeout: Duration) {
        let mut scanned = std::mem::take(&mut self.scanned);
        scanned.retain(|&slot| {
            let partition = &partitions[slot];
            if partition.has_in_flight() || partition.route.is_some_and(|route| network.ready(route)) {
                return true;
            }
            if let Some(route) = partition.route {
                self.await_route(route, network);
            }
            let first = partition.queue.front().expect("an active partition has a batch");
            let created = first.created.unwrap_or(network.now());
            self.deadline = earliest(self.deadline, Some(created + delivery_timeout));
            self.stranded.push(slot);
            false
        });
        self.scanned = scanned;
    }

    /// Whether a waiting batch can now be sent, or has to fail. Asking makes the network connect again.
    pub(super) fn has_news(&self, network: &mut Network, now: Instant) -> bool {
        let is_decided = |route: &Route| {
            let is_ready = network.ready(*route);
            if !is_ready {
                look_for_other_leaders(*route, network);
            }
            is_ready || network.failure(*route).is_some_and(|error| !error.is_retriable())
        };
        self.deadline.is_some_and(|at| at <= now) || self.awaited.iter().any(is_decided)
    }

    /// Makes the next scan look at all partitions.
    pub(super) fn scan_all(&mut self) {
        self.scanned.append(&mut self.stranded);
        self.awaited.clear();
        self.deadline = None;
    }
}

/// The partitions of a broker that cannot be reached may have moved.
fn look_for_other_leaders(route: Route, network: &mut Network) {
    if network.failure(route).is_some() {
        network.refresh_metadata();
    }
}
