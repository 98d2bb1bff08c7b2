//! Orders the work that waits for a resource, so that all flows get their shares of it.
//!
//! In a queue that serves in order of arrival, whoever sends most gets most, and a heartbeat waits behind all the bulk
//! that came before it. A *flow* is whatever deserves a share: a connection, a topic, or write-back.
//!
//! This is weighted fair queuing (Demers, Keshav and Shenker). Imagine that the resource served all waiting flows at
//! once, each at the rate of its shares. The *virtual time* is the work that one share would have had by now. An item is
//! *due* at the virtual time at which it would be complete, and the item that is due first goes next. So cheap work
//! passes expensive work. An idle flow saves up for one item at most, which lets a flow with one item at a time keep its
//! share. Where many idle flows return at once, the queue has [no savings](FairQueue::without_savings).
//!
//! Round robin was rejected, because a light flow would wait for one large item of every other flow. Self-clocked
//! queuing, which takes the last item's due time for the virtual time, has the same fault: after the first of a hundred
//! large items, a new small one is due behind the other 99.
//!
//! Only the first item of each flow has a due time. So a cost may be an estimate, and a later
//! [charge](FairQueue::charge) moves all items of the flow.
//!
//! # Invariants
//!
//! - The items of one flow are served in the order in which they came.
//! - No item is due before the virtual time, so a new flow waits for at most its own cost of each other share, and for
//!   the items that idle flows have saved up for.
//! - The totals of items, costs and shares are zero exactly while nothing waits.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

/// Units of virtual time in one unit of cost. It is large, so that the least cost still counts among a million shares.
const SCALE: u128 = 1 << 32;
/// Idle flows are forgotten once the flows have doubled and grown by this number.
const IDLE_FLOWS: usize = 64;
/// Empty lists of items that are kept, so that a new flow seldom allocates.
const SPARE_LISTS: usize = 8;

/// Names a waiting item.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QueueKey<F> {
    flow: F,
    number: u64,
}

impl<F: Copy> QueueKey<F> {
    /// The item's flow.
    pub(crate) fn flow(&self) -> F {
        self.flow
    }
}

/// An item that has had its turn.
#[derive(Debug)]
pub struct ServedItem<F, T> {
    /// What [`FairQueue::push`] has returned.
    pub key: QueueKey<F>,
    /// The cost that the flow has been charged.
    pub cost: u64,
    /// The item.
    pub item: T,
}

#[derive(Debug)]
struct QueuedItem<T> {
    number: u64,
    cost: u64,
    item: T,
}

/// Orders the first items of the flows. Of two that are due together, the earlier one goes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct DueTime {
    virtual_time: u128,
    number: u64,
}

#[derive(Debug)]
struct FlowState<T> {
    shares: u64,
    /// The virtual time by which the flow has earned what it has had.
    start: u128,
    /// The number of the item that was served last.
    served: u64,
    items: VecDeque<QueuedItem<T>>,
}

impl<T> FlowState<T> {
    fn due_time(&self) -> Option<DueTime> {
        let first = self.items.front()?;
        Some(DueTime {
            virtual_time: self.start + span(first.cost, self.shares),
            number: first.number,
        })
    }

    fn take_first(&mut self) -> QueuedItem<T> {
        let first = self.items.pop_front().expect("the flow waits");
        assert!(self.served < first.number, "item {} was passed", first.number);
        self.served = first.number;
        first
    }

    fn index_of(&self, number: u64) -> Option<usize> {
        self.items.binary_search_by_key(&number, |item| item.number).ok()
    }
}

/// The virtual time in which `shares` earn `cost`.
fn span(cost: u64, shares: u64) -> u128 {
    u128::from(cost) * SCALE / u128::from(shares)
}

/// Items of type `T` that wait for a resource, in flows of type `F`. The owner bounds their number.
#[derive(Debug)]
pub struct FairQueue<F, T> {
    shares_of: fn(F) -> u64,
    allows_savings: bool,
    virtual_time: u128,
    /// The flows that wait, and idle ones that may have had more than their shares.
    flows: BTreeMap<F, FlowState<T>>,
    /// The size of `flows` at which idle ones are forgotten.
    flows_max: usize,
    order: BTreeMap<DueTime, F>,
    spare_lists: Vec<VecDeque<QueuedItem<T>>>,
    numbers: u64,
    /// Totals of the waiting items and flows.
    len: usize,
    cost: u64,
    shares: u64,
}

impl<F: Copy + Ord, T> Default for FairQueue<F, T> {
    /// A queue whose flows have one share each.
    fn default() -> Self {
        Self::with_shares(|_| 1)
    }
}

impl<F: Copy + Ord, T> FairQueue<F, T> {
    /// A queue in which each flow has the shares that `shares_of` returns, at least one.
    #[must_use]
    pub fn with_shares(shares_of: fn(F) -> u64) -> Self {
        Self {
            shares_of,
            allows_savings: true,
            virtual_time: 0,
            flows: BTreeMap::new(),
            flows_max: IDLE_FLOWS,
            order: BTreeMap::new(),
            spare_lists: Vec::new(),
            numbers: 0,
            len: 0,
            cost: 0,
            shares: 0,
        }
    }

    /// Lets idle flows save nothing, so that a cheap item passes even a burst of flows that have been idle.
    #[must_use]
    pub fn without_savings(mut self) -> Self {
        self.allows_savings = false;
        self
    }

    /// Adds an item behind the others of its flow. Its cost counts as at least 1, or it could pass others for ever.
    pub fn push(&mut self, flow: F, cost: u64, item: T) -> QueueKey<F> {
        let cost = cost.max(1);
        self.numbers += 1;
        let number = self.numbers;
        self.len += 1;
        self.cost += cost;
        let waiting = QueuedItem { number, cost, item };
        if let Some(state) = self.flows.get_mut(&flow).filter(|state| !state.items.is_empty()) {
            state.items.push_back(waiting);
        } else {
            let virtual_time = self.virtual_time;
            let saved = if self.allows_savings { cost } else { 0 };
            self.change(flow, |state| {
                state.start = state.start.max(virtual_time.saturating_sub(span(saved, state.shares)));
                state.items.push_back(waiting);
            });
        }
        self.end_step();
        QueueKey { flow, number }
    }

    /// Serves the item that is due first.
    pub fn pop(&mut self) -> Option<ServedItem<F, T>> {
        let flow = self.next_flow()?;
        let start = self.flows[&flow].start;
        let served = self.serve(flow);
        // The virtual time lags after items were withdrawn, and newcomers would pass this flow for ever.
        self.virtual_time = self.virtual_time.max(start);
        self.end_step();
        served
    }

    /// Serves the first item of `flow`, even if others are due before it.
    pub fn pop_of(&mut self, flow: F) -> Option<ServedItem<F, T>> {
        let served = self.serve(flow);
        self.end_step();
        served
    }

    /// Serves the first items of `flow` in one step, for as long as `is_wanted` accepts their costs.
    pub fn pop_while(&mut self, flow: F, mut is_wanted: impl FnMut(u64) -> bool, mut take: impl FnMut(T)) {
        let shares = self.shares.max(1);
        let mut count = 0;
        let mut cost = 0;
        self.change(flow, |state| {
            while state.items.front().is_some_and(|first| is_wanted(first.cost)) {
                let first = state.take_first();
                count += 1;
                cost += first.cost;
                take(first.item);
            }
            state.start += span(cost, state.shares);
        });
        self.len -= count;
        self.cost -= cost;
        self.advance(span(cost, shares), flow);
        self.end_step();
    }

    fn serve(&mut self, flow: F) -> Option<ServedItem<F, T>> {
        let cost = self.flows.get(&flow)?.items.front()?.cost;
        let step = span(cost, self.shares);
        self.len -= 1;
        self.cost -= cost;
        let first = self.change(flow, |state| {
            state.start += span(cost, state.shares);
            state.take_first()
        });
        self.advance(step, flow);
        Some(ServedItem {
            key: QueueKey {
                flow,
                number: first.number,
            },
            cost,
            item: first.item,
        })
    }

    /// Takes an item out without charging its flow. Returns its cost, unless it has left already.
    pub fn withdraw(&mut self, key: QueueKey<F>) -> Option<u64> {
        let state = self.flows.get(&key.flow)?;
        let index = state.index_of(key.number)?;
        let cost = state.items[index].cost;
        self.len -= 1;
        self.cost -= cost;
        self.change(key.flow, |state| state.items.remove(index));
        self.end_step();
        Some(cost)
    }

    /// Charges a flow for work that was not in the queue, or corrects an estimate. `cost` may be negative.
    pub fn charge(&mut self, flow: F, cost: i64) {
        if cost == 0 {
            return;
        }
        let amount = cost.unsigned_abs();
        self.change(flow, |state| {
            if cost > 0 {
                state.start += span(amount, state.shares);
            } else {
                state.start = state.start.saturating_sub(span(amount, state.shares));
            }
        });
        let idle_shares = if self.has(flow) { 0 } else { (self.shares_of)(flow) };
        let step = span(amount, self.shares + idle_shares);
        if cost > 0 {
            self.advance(step, flow);
        } else {
            // The estimate has moved the virtual time too far.
            self.virtual_time = self.virtual_time.min(self.first_due()).saturating_sub(step);
        }
        self.end_step();
    }

    /// Moves the virtual time for work of `flow`, but not beyond the end of that work. A flow whose only item is being
    /// served does not count among the waiting shares, and would otherwise lose a part of its share at each turn.
    fn advance(&mut self, step: u128, flow: F) {
        let end = self.flows.get(&flow).map_or(0, |state| state.start);
        self.virtual_time += step.min(end.saturating_sub(self.virtual_time));
    }

    /// Changes a flow, and moves it to its new place in the order.
    fn change<R>(&mut self, flow: F, change: impl FnOnce(&mut FlowState<T>) -> R) -> R {
        let state = self.flows.entry(flow).or_insert_with(|| FlowState {
            shares: (self.shares_of)(flow),
            start: self.virtual_time,
            served: 0,
            items: VecDeque::new(),
        });
        if let Some(due_time) = state.due_time() {
            self.order.remove(&due_time);
            self.shares -= state.shares;
        } else {
            state.items = self.spare_lists.pop().unwrap_or_default();
        }
        let result = change(state);
        if let Some(due_time) = state.due_time() {
            self.order.insert(due_time, flow);
            self.shares += state.shares;
        } else {
            let list = std::mem::take(&mut state.items);
            if self.spare_lists.len() < SPARE_LISTS {
                self.spare_lists.push(list);
            }
        }
        result
    }

    fn first_due(&self) -> u128 {
        self.order.keys().next().map_or(u128::MAX, |due| due.virtual_time)
    }

    fn end_step(&mut self) {
        // A correction or an item out of turn may have left a flow behind.
        self.virtual_time = self.virtual_time.min(self.first_due());
        if self.flows.len() > self.flows_max {
            let virtual_time = self.virtual_time;
            self.flows
                .retain(|_, state| !state.items.is_empty() || state.start > virtual_time);
            self.flows_max = 2 * self.flows.len() + IDLE_FLOWS;
        }
        self.assert_invariants();
    }

    fn assert_invariants(&self) {
        assert!(self.virtual_time <= self.first_due(), "an item is overdue");
        let is_empty = self.order.is_empty();
        assert!(
            [self.len == 0, self.cost == 0, self.shares == 0] == [is_empty; 3],
            "{} flows wait with {} items, {} shares and a cost of {}",
            self.order.len(),
            self.len,
            self.shares,
            self.cost
        );
    }

    /// The flow of the item that is due first.
    pub fn next_flow(&self) -> Option<F> {
        self.order.values().next().copied()
    }

    /// The first item of each flow, in the order in which they are due.
    pub fn first_items(&self) -> impl Iterator<Item = &T> {
        self.order.values().map(|flow| &self.flows[flow].items[0].item)
    }

    /// The cost of the first item of `flow`.
    pub(crate) fn next_cost_of(&self, flow: F) -> Option<u64> {
        Some(self.flows.get(&flow)?.items.front()?.cost)
    }

    /// Whether items of `flow` wait.
    pub fn has(&self, flow: F) -> bool {
        self.next_cost_of(flow).is_some()
    }

    /// An item, unless it has left.
    pub fn get_mut(&mut self, key: QueueKey<F>) -> Option<&mut T> {
        let state = self.flows.get_mut(&key.flow)?;
        let index = state.index_of(key.number)?;
        Some(&mut state.items[index].item)
    }

    /// The number of waiting items.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether no item waits.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The cost of all waiting items.
    pub fn cost(&self) -> u64 {
        self.cost
    }
}
