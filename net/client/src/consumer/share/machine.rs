//! The share consumer as a state machine. It reads no clock and does no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    task::Waker,
    time::{Duration, Instant},
};

use bytestring::ByteString;

use super::{
    batch::ShareBatch,
    config::ShareConfig,
    demand::Demand,
    ledger::{FlushId, ShareLedger, ShareStats},
    session::{Context, Order, ShareSession},
    sources::Sources,
};
use crate::{
    consumer::{
        config::{ConsumerConfig, check_number},
        group::{
            heartbeats::{HeartbeatState, Heartbeats},
            membership::{Interest, MembershipChange},
        },
        machine::check_topics,
        position::TopicPartition,
        reads::CHECK,
    },
    error::{ConsumeError, Error},
    network::{Machine, Network},
};

/// How long a fetch waits while verdicts may have to wait for it, or while other leaders do.
const SHORT_WAIT: Duration = Duration::from_millis(50);

/// What is behind a [`ShareConsumer`](super::ShareConsumer), for programs and simulations that do
/// the I/O themselves.
///
/// Call [`Machine::step`] after every other call, after the use or drop of a lease or a batch,
/// after I/O, and at [`Machine::next_step`]. The methods are those of the consumer, except that
/// none waits.
pub struct ShareMachine {
    network: Network,
    config: ConsumerConfig,
    member: Heartbeats,
    sources: Sources,
    /// By broker id.
    sessions: BTreeMap<i32, ShareSession>,
    ledger: ShareLedger,
    demand: Demand,
    /// The broker that was last fetched from. The others come first when not all can be asked.
    last_asked: i32,
    next_check: Instant,
    /// The number of empty polls at the last check.
    checked_polls: u64,
    /// Since when the member has been joining, or when that was last reported.
    joining_since: Option<Instant>,
    /// What the last check has found.
    problem: Option<Error>,
    has_news: bool,
    is_closing: bool,
}

impl ShareMachine {
    /// A consumer without topics.
    ///
    /// # Errors
    /// [`Error::Config`] if a setting is invalid.
    pub fn new(mut network: Network, config: ShareConfig) -> Result<Self, Error> {
        config.check()?;
        let now = network.now();
        Ok(Self {
            member: Heartbeats::sharing(&mut network, config.group, config.rack),
            sources: Sources::default(),
            sessions: BTreeMap::new(),
            ledger: ShareLedger::new(config.reading.clone(), now),
            demand: Demand::new(config.max_records, config.work_ahead),
            last_asked: -1,
            next_check: now,
            checked_polls: 0,
            joining_since: None,
            problem: None,
            has_news: false,
            is_closing: false,
            config: config.reading,
            network,
        })
    }

    /// See [`ShareConsumer::subscribe`](super::ShareConsumer::subscribe).
    ///
    /// # Errors
    /// [`Error::Config`] for an impossible name; [`Error::Closed`] after a close.
    pub fn subscribe(&mut self, topics: impl IntoIterator<Item = impl Into<ByteString>>) -> Result<(), Error> {
        if self.is_closing {
            return Err(Error::Closed);
        }
        let topics: BTreeSet<ByteString> = topics.into_iter().map(Into::into).collect();
        check_topics(&topics)?;
        for name in self.member.interest().topics.difference(&topics) {
            self.network.forget_topic(name);
        }
        topics.iter().for_each(|name| self.network.want_topic(name));
        self.member.subscribe(Interest::named(topics));
        self.sources.invalidate();
        self.drop_unwanted();
        self.ledger.forget_refusals(self.network.now());
        self.ledger.active_at = self.network.now();
        Ok(())
    }

    /// See [`ShareConsumer::set_max_records`](super::ShareConsumer::set_max_records).
    ///
    /// # Errors
    /// [`Error::Config`] for 0.
    pub fn set_max_records(&mut self, max_records: usize) -> Result<(), Error> {
        check_number("max_records", max_records).map(|()| self.demand.max_records = max_records)
    }

    /// The next batch or error. A poll that finds neither allows one fetch from each leader. Use
    /// [`ShareBatch::typed`] to read values in place.
    pub fn poll(&mut self) -> Option<Result<ShareBatch, Error>> {
        if self.is_closing {
            return Some(Err(Error::Closed));
        }
        let now = self.network.now();
        self.ledger.active_at = now;
        let failure = self.ledger.failures.pop_front();
        if let Some(error) = failure
            .or_else(|| self.sources.error.take())
            .or_else(|| self.problem.take())
        {
            return Some(Err(error));
        }
        while let Some(batch) = self.ledger.queue.pop_front() {
            if !batch.is_lapsed() {
                self.demand.note_handed_out(now, batch.offset_count());
                return Some(Ok(batch));
            }
        }
        self.ledger.collect(now);
        self.demand.note_empty_poll(now);
        self.ledger.report_stop(now).map(Err)
    }

    /// Sends the verdicts that have been given, without waiting for more.
    pub fn start_flush(&mut self) -> FlushId {
        self.ledger.start_flush(self.network.now())
    }

    /// The outcome of a [flush](super::ShareConsumer::flush), once the verdicts before its start
    /// have theirs. A failure is given once.
    pub fn flush_result(&mut self, id: FlushId) -> Option<Result<(), Error>> {
        let is_held_up = self.ledger.outgoing.iter().any(|one| one.flush <= id)
            || self.sessions.values().any(|session| session.holds_up(id));
        (!is_held_up).then(|| self.ledger.end_flush())
    }

    /// The partitions that the group has assigned, in order.
    #[must_use]
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.sources.assignment()
    }

    /// See [`ShareConsumer::is_drained`](super::ShareConsumer::is_drained).
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.sources.are_drained() && self.ledger.queue.is_empty()
    }

    /// The counters.
    #[must_use]
    pub fn stats(&self) -> ShareStats {
        self.ledger.stats()
    }

    /// Sends the last verdicts, releases all other records, and leaves the group.
    pub fn close(&mut self) {
        self.is_closing = true;
    }

    /// The outcome of [`Self::close`], once it has finished.
    #[must_use]
    pub fn close_result(&self) -> Option<Result<(), Error>> {
        let has_left = !self.member.is_known() && !self.member.is_leaving();
        let has_sent = self.sessions.is_empty() && !self.ledger.mailbox.has_notes();
        (self.is_closing && has_left && has_sent).then(|| self.ledger.outcome())
    }

    /// Sets what is woken when a verdict waits for a step.
    pub(super) fn set_waker(&self, waker: Waker) {
        _ = self.ledger.mailbox.waker.set(waker);
    }

    fn drop_unwanted(&mut self) {
        let topics = &self.member.interest().topics;
        (self.ledger.queue).retain(|batch| !self.is_closing && topics.contains(&batch.partition().topic));
    }

    fn take_responses(&mut self, now: Instant) {
        while let Some((id, response)) = self.network.next_response() {
            self.has_news = true;
            let Some(session) = self.sessions.values_mut().find(|session| session.awaits(id)) else {
                self.member.handle(now, &mut self.network, id, &response);
                continue;
            };
            let mut context = Context {
                network: &mut self.network,
                ledger: &mut self.ledger,
                sources: &mut self.sources,
                member: &self.member.identity,
            };
            session.handle(&mut context, response, self.demand.empty_polls());
            self.drop_unwanted();
        }
    }

    fn follow_group(&mut self, now: Instant) {
        let is_absent = self.ledger.active_at + self.config.max_poll_interval <= now;
        let has_work = !self.member.interest().is_empty() && !is_absent && !self.ledger.is_stopped();
        self.member.advance(now, &mut self.network);
        if self.member.is_known() && (!has_work || self.is_closing && self.sessions.is_empty()) {
            self.member.leave(now);
            self.member.advance(now, &mut self.network);
        } else if has_work && !self.is_closing && self.member.state() == HeartbeatState::Out {
            self.member.join();
            self.member.advance(now, &mut self.network);
        }
        for change in self.member.take_changes() {
            if let MembershipChange::Failed(error) = change {
                self.sources.error.get_or_insert(error);
                self.has_news = true;
            }
        }
        if self.member.take_has_new_target() {
            self.sources.invalidate();
        }
    }

    fn follow_sources(&mut self, now: Instant) {
        let topics = &self.member.interest().topics;
        self.sources
            .advance(now, &mut self.network, topics, self.member.target());
    }

    /// Sends the verdicts, and closes the sessions that are no longer needed.
    fn send_verdicts(&mut self) {
        for one in std::mem::take(&mut self.ledger.outgoing) {
            match (one.claim.loss.get(), self.sessions.get_mut(&one.claim.broker)) {
                (Some(cause), _) => self.ledger.fail(&one, cause),
                (None, session) => session.expect("a session's claims end with it").push(one),
            }
        }
        let mut context = Context {
            network: &mut self.network,
            ledger: &mut self.ledger,
            sources: &mut self.sources,
            member: &self.member.identity,
        };
        self.sessions.retain(|broker, session| {
            session.advance(&mut context);
            let is_needed = context.sources.leaders.contains_key(broker) || context.ledger.expects_verdicts(*broker);
            if is_needed && !self.is_closing {
                return true;
            }
            session.close(&mut context);
            !session.is_closed()
        });
    }

    fn send_fetches(&mut self) {
        if !self.ledger.queue.is_empty() || self.is_closing || self.ledger.is_stopped() {
            return self.demand.close();
        }
        let leaders = self.sources.leaders.len();
        let mut broker = self.last_asked;
        for _ in 0..leaders {
            let later = self.sources.leaders.range(broker.saturating_add(1)..);
            let (id, leader) = later.chain(&self.sources.leaders).next().expect("there are leaders");
            broker = *id;
            let asked = self.sessions.values().map(ShareSession::asked).sum();
            let session = self
                .sessions
                .entry(broker)
                .or_insert_with(|| ShareSession::new(leader.route));
            let records = self.demand.share(leaders, asked);
            let is_due =
                records > 0 && !leader.partitions.is_empty() && self.demand.is_open_after(session.answered_after);
            if !is_due || !session.can_fetch(&mut self.network) {
                continue;
            }
            let is_in_the_way = self.demand.max_records < leaders || self.ledger.expects_verdicts(broker);
            let order = Order {
                records,
                bytes: self.config.fetch_max_bytes,
                wait: (self.config.fetch_wait).min(if is_in_the_way { SHORT_WAIT } else { Duration::MAX }),
            };
            let mut context = Context {
                network: &mut self.network,
                ledger: &mut self.ledger,
                sources: &mut self.sources,
                member: &self.member.identity,
            };
            session.fetch(&mut context, &order);
            self.last_asked = broker;
        }
    }

    /// Problems are not queued, so an application that was busy during an outage hears nothing of
    /// it.
    fn check_progress(&mut self, now: Instant) {
        // The news makes a waiting call poll again, which keeps the member in its group.
        (self.next_check, self.has_news) = (now + CHECK.min(self.config.max_poll_interval / 4), true);
        let has_waited = std::mem::replace(&mut self.checked_polls, self.demand.empty_polls()) != self.checked_polls;
        let stalled = self.sources.check_progress(&mut self.network, &self.config, has_waited);
        let is_joining = self.member.state() == HeartbeatState::Joining;
        // A share group gives every member a partition, unless it cannot store their state.
        let is_waiting = is_joining || (self.is_reading() && self.sources.is_empty() && !self.ledger.is_stopped());
        if !is_waiting {
            self.joining_since = None;
        }
        if !has_waited {
            return;
        }
        let topics = &self.member.interest().topics;
        self.problem = (self.network.fatal_error().cloned())
            .or_else(|| self.sources.check_topics(&self.network, &self.config, topics))
            .or(stalled);
        if is_waiting {
            let (since, after) = (self.joining_since.get_or_insert(now), self.config.stall_timeout);
            if *since + after <= now {
                *since = now;
                let group = self.member.identity.group_id.to_string();
                if is_joining {
                    let cause = self.member.retries.failure.as_ref().or(self.network.last_failure());
                    let cause = cause.cloned().map(Box::new);
                    self.problem = Some(Error::Consume(ConsumeError::NoCoordinator { group, after, cause }));
                } else {
                    (self.problem).get_or_insert(Error::Consume(ConsumeError::Unassigned { group, after }));
                }
            }
        }
    }

    fn is_reading(&self) -> bool {
        !self.member.interest().is_empty() && !self.is_closing
    }
}

impl Machine for ShareMachine {
    fn network(&mut self) -> &mut Network {
        &mut self.network
    }

    fn advance(&mut self, now: Instant) {
        let failed = self.ledger.stats.failed;
        self.take_responses(now);
        if self.is_closing {
            self.drop_unwanted();
            self.ledger.collect(now);
        }
        self.ledger.advance(now);
        self.follow_group(now);
        self.follow_sources(now);
        self.send_verdicts();
        self.send_fetches();
        if self.is_closing {
            // The last session may just have ended.
            self.follow_group(now);
        }
        // A request that could not be sent pauses its partitions.
        self.follow_sources(now);
        if self.is_reading() && self.next_check <= now {
            self.check_progress(now);
        }
        self.has_news |= self.is_closing || self.ledger.stats.failed != failed;
    }

    fn deadline(&self) -> Option<Instant> {
        let check = self.is_reading().then_some(self.next_check);
        let retries = self.sessions.values().map(|session| session.retries.until);
        let own = [
            check,
            self.member.deadline(),
            self.sources.deadline(),
            self.ledger.deadline(),
        ];
        own.into_iter().chain(retries).flatten().min()
    }

    fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    fn abandon(&mut self, _: Instant) {
        self.close();
    }

    fn is_finished(&self) -> bool {
        self.close_result().is_some()
    }
}
