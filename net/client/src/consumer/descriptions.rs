//! Reads the description of a layout that a consumer has refused, to name the field that differs.

use std::{
    collections::VecDeque,
    sync::{Arc, OnceLock},
    thread,
    time::{Duration, Instant},
};

use millrace_layout::{Description, LayoutId, TOPIC};

use super::{
    config::ConsumerConfig,
    event::Event,
    machine::ConsumerMachine,
    position::{Seek, TopicPartition},
};
use crate::{
    config::Config,
    driver::{Blocking, Driver, Observer},
    error::{Error, RefusedRecord},
};

/// The time that a consumer gives a search, which delays the first error for a layout.
const SEARCH_TIME: Duration = Duration::from_secs(2);
/// A search that has failed is repeated after this time.
const RETRY_PAUSE: Duration = Duration::from_secs(30);
/// Searches that are remembered, and so the most that run at a time.
const SEARCHES_MAX: usize = 16;

/// Reads the description of a layout from the topic that producers write it to. It blocks, and waits
/// for a description that is not there yet.
///
/// # Errors
/// [`Error::TimedOut`], or why the cluster refuses.
pub fn fetch_description(config: &Config, id: LayoutId, timeout: Duration) -> Result<Description, Error> {
    let (deadline, key) = (Instant::now().checked_add(timeout), id.to_string());
    let start = |network| ConsumerMachine::new(network, ConsumerConfig::new());
    let driver = Driver::<_, Blocking>::start(&config.for_side_task(), start)?;
    driver.with(|machine, _| machine.assign([(TopicPartition::new(TOPIC, 0), Seek::Start)]))?;
    let mut cause = None;
    while deadline.is_none_or(|deadline| Instant::now() < deadline)
        && let Some(event) = driver.wait(deadline, |machine, _| machine.poll())
    {
        let mut batch = match event {
            Ok(Event::Data(batch)) => batch,
            Ok(_) => continue,
            Err(error) if !error.is_retriable() => return Err(error),
            Err(error) => {
                cause = Some(Box::new(error));
                continue;
            }
        };
        while let Some(record) = batch.next_record() {
            // Anyone who may write to the topic can use the key, but cannot supply another text
            // with that hash.
            let record = record.ok().filter(|record| record.key() == Some(key.as_bytes()));
            if let Some(Ok(description)) = record.and_then(|it| Some(Description::parse(id, it.value()?))) {
                return Ok(description);
            }
        }
    }
    let operation = "the search for its description in topic _rkyv_layouts";
    Err(Error::TimedOut { operation, cause })
}

/// Gets its result from the thread that searches.
pub(super) type Search = Arc<OnceLock<Result<Description, String>>>;

/// A consumer's latest searches.
pub(super) struct Searches {
    consumer: Observer<ConsumerMachine>,
    latest: VecDeque<(LayoutId, Instant, Search)>,
}

impl Searches {
    pub(super) fn new(consumer: Observer<ConsumerMachine>) -> Self {
        let latest = VecDeque::new();
        Self { consumer, latest }
    }

    /// The search for a record's layout, which wakes the consumer's caller when it ends. `None` if
    /// the record states none, or if no search can be started.
    pub(super) fn start(&mut self, record: &RefusedRecord) -> Option<Search> {
        let id = record.layout()?;
        let has_failed = |search: &Search| search.get().is_some_and(Result::is_err);
        (self.latest).retain(|(_, start, search)| !has_failed(search) || start.elapsed() < RETRY_PAUSE);
        if let Some((.., search)) = self.latest.iter().find(|(known, ..)| *known == id) {
            return Some(Arc::clone(search));
        }
        if self.latest.len() == SEARCHES_MAX {
            self.latest.pop_front_if(|(.., search)| search.get().is_some())?;
        }
        let search = Search::default();
        let (config, consumer, result) = (self.consumer.config()?, self.consumer.clone(), Arc::clone(&search));
        let run = move || {
            result.get_or_init(|| fetch_description(&config, id, SEARCH_TIME).map_err(|error| error.to_string()));
            consumer.wake_callers();
        };
        thread::Builder::new().name("millrace-layout".into()).spawn(run).ok()?;
        self.latest.push_back((id, Instant::now(), Arc::clone(&search)));
        Some(search)
    }
}

/// Says how a record differs from the types `known` that the consumer reads.
pub(super) fn explain(record: &mut RefusedRecord, search: &Search, known: &[&Description]) {
    let written = match search.get() {
        Some(Ok(written)) => written,
        Some(Err(error)) => return record.reason = format!("{}, and {error}", record.reason),
        None => return,
    };
    // Of equally similar descriptions, the last is taken.
    let nearness = |it: &&&Description| (it.name() == written.name(), it.version() == written.version());
    let difference = known.iter().max_by_key(nearness).and_then(|it| it.difference(written));
    let difference = difference.map_or_else(String::new, |difference| format!(", and {difference}"));
    record.reason = format!("it is version {} of {}{difference}", written.version(), written.name());
}
