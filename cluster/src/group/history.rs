//! The recent joins, departures and rebalances of a coordinator's groups. They are logged, and kept in memory only: a
//! new coordinator begins without them.
//!
//! Invariants: `order` has one entry for each group, and `bytes` is the sum of their memory, at most [`BYTES_MAX`].

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    fmt,
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use super::member::GroupMember;
use crate::controller::topics::check_name;

/// Events that are kept of one group.
const EVENTS_MAX: usize = 32;
/// Topics that are kept of a group's last member.
const TOPICS_MAX: usize = 16;
/// Memory of the events of one partition of `__consumer_offsets`: about a thousand. Beyond it, the groups that have
/// been quiet for longest lose theirs.
const BYTES_MAX: usize = 256 << 10;
/// Lines that such a partition logs in [`LOG_PERIOD_MS`]. A client can join and leave a thousand times a second.
const LINES_MAX: u32 = 100;
const LOG_PERIOD_MS: i64 = 10_000;
/// Rebalances count as repeated within this time: six times the default `max.poll.interval.ms`.
const CHURN_WINDOW_MS: i64 = 30 * 60_000;
/// They do so from this number on, if members have come back or changed their topics twice.
const CHURN_REBALANCES: usize = 5;
const CHURN_RETURNS: usize = 2;

/// Bytes that are kept of a name or a reason that a client has chosen.
const TEXT_BYTES_MAX: usize = 128;

/// The start of a client's text. Its end is kept too, because that tells member ids apart.
#[must_use]
pub fn shortened(text: &str) -> String {
    if text.len() <= TEXT_BYTES_MAX {
        return text.to_owned();
    }
    let start = &text[..text.floor_char_boundary(TEXT_BYTES_MAX / 2)];
    let end = &text[text.ceil_char_boundary(text.len() - TEXT_BYTES_MAX / 3)..];
    format!("{start}…{end}")
}

/// A member, with [shortened] names.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Client {
    pub member: String,
    pub client_id: String,
    pub host: String,
}

impl Client {
    #[must_use]
    pub fn new(member: &str, client_id: &str, host: &str) -> Self {
        Self {
            member: shortened(member),
            client_id: shortened(client_id),
            // The coordinator stores it as Java prints an address.
            host: shortened(host.trim_start_matches('/')),
        }
    }

    pub(crate) fn of_classic(member: &GroupMember) -> Self {
        Self::new(&member.id, &member.client_id, &member.client_host)
    }

    fn is_same_program(&self, other: &Self) -> bool {
        self.client_id == other.client_id && self.host == other.host
    }
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "member {} (client {:?} at {})",
            self.member, self.client_id, self.host
        )
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    Joined,
    /// A static member has taken the place of its earlier self.
    Returned,
    Rejoined,
    Resubscribed,
    Left,
    /// A static member has left, and keeps its partitions until its session ends.
    Paused,
    SessionExpired,
    MissedRebalance,
    TopicsChanged,
}

impl Change {
    fn is_departure(self) -> bool {
        matches!(self, Self::Left | Self::SessionExpired | Self::MissedRebalance)
    }

    /// A predicate for the member, or for the group if the change has no member.
    fn text(self) -> &'static str {
        match self {
            Self::Joined => "joined",
            Self::Returned => "returned with its instance id",
            Self::Rejoined => "asked for a new assignment",
            Self::Resubscribed => "changed its subscription",
            Self::Left => "left",
            Self::Paused => "left, and keeps its partitions as a static member",
            Self::SessionExpired => "was removed, because it sent no heartbeat within its session timeout",
            Self::MissedRebalance => "was removed, because it did not poll within the timeout of a rebalance",
            Self::TopicsChanged => "got other topics or partitions",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Event {
    pub change: Change,
    pub client: Option<Client>,
    /// What the client has said, [shortened].
    pub reason: Option<String>,
    /// False also if a rebalance was running already.
    pub begins_rebalance: bool,
    /// Those of the group's only member, until the history takes them.
    topics: Vec<String>,
}

impl Event {
    #[must_use]
    pub fn new(change: Change, client: Option<Client>, begins_rebalance: bool) -> Self {
        Self {
            change,
            client,
            reason: None,
            begins_rebalance,
            topics: Vec::new(),
        }
    }

    pub(super) fn with_topics(self, topics: impl IntoIterator<Item = String>) -> Self {
        let mut topics = Vec::from_iter(topics.into_iter().filter(|name| check_name(name).is_ok()));
        topics.sort_unstable();
        topics.truncate(TOPICS_MAX);
        topics.shrink_to_fit();
        Self { topics, ..self }
    }

    pub(super) fn with_reason(self, reason: Option<&str>) -> Self {
        let reason = reason.filter(|reason| !reason.is_empty()).map(shortened);
        Self { reason, ..self }
    }

    fn bytes(&self) -> usize {
        let names = (self.client.iter()).map(|client| client.member.len() + client.client_id.len() + client.host.len());
        // A queue may be half empty.
        2 * size_of::<(i64, Self)>() + names.sum::<usize>() + self.reason.as_ref().map_or(0, String::len)
    }
}

/// What has happened, without a subject.
impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.change.text())?;
        match &self.reason {
            Some(reason) => write!(f, " with the reason {reason:?}"),
            None => Ok(()),
        }
    }
}

/// An [`Event`] as commands and consoles get it. Other versions read it as JSON, so fields are only added.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShownEvent {
    pub ago_ms: i64,
    /// `None` if it happened to the whole group.
    pub client: Option<Client>,
    pub text: String,
    pub begins_rebalance: bool,
}

/// The history of one group at one moment.
#[derive(Clone, Debug, Default)]
pub struct GroupHistory {
    /// Each with the time since, the oldest first.
    pub events: Vec<(i64, Event)>,
    /// Time since the last event, or since the coordinator has loaded the group.
    pub settled_ms: i64,
    /// Since the first event that the coordinator has had.
    pub rebalances: u64,
    /// The first few topics of the last member that was alone. A group without members and offsets has no others.
    pub last_topics: Vec<String>,
}

/// Rebalances that keep coming.
#[derive(Debug)]
pub struct Churn<'a> {
    pub rebalances: usize,
    pub span_ms: i64,
    /// The program whose members have gone or changed their topics most often.
    pub client: &'a Client,
    pub caused: usize,
    /// The last time that it did so.
    pub last: &'a Event,
}

impl GroupHistory {
    #[must_use]
    pub fn shown(&self) -> Vec<ShownEvent> {
        let show = |(ago_ms, event): &(i64, Event)| ShownEvent {
            ago_ms: *ago_ms,
            client: event.client.clone(),
            text: event.to_string(),
            begins_rebalance: event.begins_rebalance,
        };
        self.events.iter().map(show).collect()
    }

    /// `None` also once the group has been quiet for `quiet_ms`, and for twice as long as between those rebalances.
    #[must_use]
    pub fn churn(&self, quiet_ms: i64) -> Option<Churn<'_>> {
        let recent = &self.events[self.events.partition_point(|(ago_ms, _)| *ago_ms > CHURN_WINDOW_MS)..];
        let events = || recent.iter().map(|(_, event)| event);
        let pause_ms = recent
            .array_windows()
            .map(|[earlier, later]| earlier.0 - later.0)
            .max()?;
        let rebalances = events().filter(|event| event.begins_rebalance).count();
        // Members that only come, or only go, are a deployment.
        let has_returned = |[earlier, later]: &[(i64, Event); 2]| {
            later.1.change == Change::Resubscribed || earlier.1.change.is_departure() && !later.1.change.is_departure()
        };
        let returns = recent.array_windows().filter(|pair| has_returned(pair)).count();
        if rebalances < CHURN_REBALANCES || returns < CHURN_RETURNS || self.settled_ms > quiet_ms.max(2 * pause_ms) {
            return None;
        }
        let is_of = |event: &Event, client: &Client| event.client.as_ref().is_some_and(|c| c.is_same_program(client));
        let upsets = || events().filter(|event| event.change.is_departure() || event.change == Change::Resubscribed);
        let suspects = upsets().filter_map(|event| Some((event, event.client.as_ref()?)));
        let (last, client) =
            suspects.max_by_key(|(_, client)| upsets().filter(|event| is_of(event, client)).count())?;
        Some(Churn {
            rebalances,
            span_ms: recent.first()?.0,
            client,
            caused: events()
                .filter(|event| event.begins_rebalance && is_of(event, client))
                .count(),
            last,
        })
    }
}

#[derive(Default, Debug)]
struct KeptEvents {
    events: VecDeque<(i64, Event)>,
    rebalances: u64,
    last_topics: Vec<String>,
    /// Its key in [`History::order`].
    number: u64,
}

impl KeptEvents {
    fn bytes(&self, group: &str) -> usize {
        let events: usize = self.events.iter().map(|(_, event)| event.bytes()).sum();
        let topics: usize = self
            .last_topics
            .iter()
            .map(|name| size_of::<String>() + name.len())
            .sum();
        2 * size_of::<Self>() + group.len() + events + topics
    }
}

#[derive(Default, Debug)]
pub(super) struct History {
    by_group: HashMap<Arc<str>, KeptEvents>,
    /// The groups by the number of their last event.
    order: BTreeMap<u64, Arc<str>>,
    event_count: u64,
    bytes: usize,
    loaded_ms: i64,
    log_period_end_ms: i64,
    logged: u32,
    unlogged: u64,
}

impl History {
    pub(super) fn on_loaded(&mut self, now: i64) {
        self.loaded_ms = now;
    }

    pub(super) fn add(&mut self, group: &str, mut event: Event, now: i64) {
        self.log(group, &event, now);
        let mut kept = self.remove_events(group).unwrap_or_default();
        if kept.events.len() == EVENTS_MAX {
            kept.events.pop_front();
        }
        self.event_count += 1;
        kept.number = self.event_count;
        kept.rebalances += u64::from(event.begins_rebalance);
        if !event.topics.is_empty() {
            kept.last_topics = std::mem::take(&mut event.topics);
        }
        kept.events.push_back((now, event));
        self.bytes += kept.bytes(group);
        let id = Arc::<str>::from(group);
        self.order.insert(kept.number, Arc::clone(&id));
        self.by_group.insert(id, kept);
        while self.bytes > BYTES_MAX {
            let (_, quietest) = self.order.pop_first().expect("only groups take memory");
            self.remove_events(&quietest);
        }
        assert_eq!(self.order.len(), self.by_group.len(), "each group has one last event");
    }

    fn remove_events(&mut self, group: &str) -> Option<KeptEvents> {
        let kept = self.by_group.remove(group)?;
        self.order.remove(&kept.number);
        self.bytes -= kept.bytes(group);
        Some(kept)
    }

    pub(super) fn forget(&mut self, group: &str) {
        self.remove_events(group);
    }

    pub(super) fn of(&self, group: &str, now: i64) -> GroupHistory {
        let kept = self.by_group.get(group);
        let events = kept.into_iter().flat_map(|kept| &kept.events);
        let events = Vec::from_iter(events.map(|(at_ms, event)| (now - at_ms, event.clone())));
        GroupHistory {
            settled_ms: events.last().map_or(now - self.loaded_ms, |(ago_ms, _)| *ago_ms),
            rebalances: kept.map_or(0, |kept| kept.rebalances),
            last_topics: kept.map(|kept| kept.last_topics.clone()).unwrap_or_default(),
            events,
        }
    }

    fn log(&mut self, group: &str, event: &Event, now: i64) {
        if now >= self.log_period_end_ms {
            self.log_period_end_ms = now + LOG_PERIOD_MS;
            self.logged = 0;
        }
        if self.logged == LINES_MAX {
            self.unlogged += 1;
            return;
        }
        self.logged += 1;
        let left_out = Some(std::mem::take(&mut self.unlogged)).filter(|count| *count > 0);
        let client = event.client.as_ref();
        let subject = if client.is_some() { "a member" } else { "a group" };
        tracing::info!(
            group = shortened(group),
            member = client.map(|client| client.member.as_str()),
            client_id = client.map(|client| client.client_id.as_str()),
            host = client.map(|client| client.host.as_str()),
            rebalance = event.begins_rebalance,
            left_out,
            "{subject} {event}"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(change: Change, client_id: &str) -> Event {
        Event::new(change, Some(Client::new("m", client_id, "/10.0.0.1")), true)
    }

    #[test]
    fn the_last_events_of_the_groups_that_changed_last_are_kept() {
        let mut history = History::default();
        for number in 0..5_000 {
            history.add(&number.to_string(), event(Change::Joined, &"c".repeat(30_000)), number);
            history.add("busy", event(Change::Left, "c"), number);
            assert!(history.bytes <= BYTES_MAX);
        }
        let busy = history.of("busy", 5_000);
        assert_eq!(
            (busy.events.len(), busy.rebalances, busy.settled_ms),
            (EVENTS_MAX, 5_000, 1)
        );
        assert_eq!(["0", "4999"].map(|group| history.of(group, 5_000).events.len()), [0, 1]);
    }

    #[test]
    fn a_member_that_keeps_returning_is_churn_and_a_deployment_is_not() {
        let culprit = |changes: &[(Change, &str)], now| {
            let mut history = History::default();
            for (second, (change, client_id)) in (0..).zip(changes) {
                history.add("g", event(*change, client_id), second * 1_000);
            }
            let history = history.of("g", now);
            history
                .churn(60_000)
                .map(|churn| (churn.client.client_id.clone(), churn.caused))
        };
        let cycle = [
            (Change::SessionExpired, "flaky"),
            (Change::Joined, "flaky"),
            (Change::Rejoined, "leader"),
            (Change::Rejoined, "leader"),
        ];
        assert_eq!(culprit(&cycle.repeat(3), 20_000), Some(("flaky".to_owned(), 6)));
        assert_eq!(culprit(&cycle.repeat(3), 200_000), None, "it is over");
        assert_eq!(culprit(&[(Change::Joined, "c"); 10], 20_000), None);
        assert_eq!(culprit(&[(Change::Left, "c"); 10], 20_000), None);
    }
}
