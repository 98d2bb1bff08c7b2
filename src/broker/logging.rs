//! The log on standard error: its format, its levels, which may change while the broker serves, and
//! the names of topics in it. The audit log in a file of its own.

use std::{
    fs::File,
    io::{self, IsTerminal, Write},
    sync::{Mutex, OnceLock, PoisonError, RwLock},
    thread,
    time::Duration,
};

use millrace_cluster::metadata::Image;
use millrace_settings::LogFormat;
use tracing::{Level, Metadata, Subscriber};
use tracing_appender::non_blocking::{NonBlocking, NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::{
    Layer, Registry,
    filter::{FilterExt, Targets, filter_fn},
    fmt::{self, MakeWriter},
    layer::SubscriberExt,
    registry::LookupSpan,
    reload,
    util::SubscriberInitExt,
};
use uuid::Uuid;

use crate::log_targets::{self, Levels, Part};

/// Lines that are buffered for standard error, or for a file. Further ones are dropped, so that a
/// suspended terminal, a full pipe or a slow disk does not block a shard.
const LINES_MAX: usize = 8192;

/// Module whose lines say who did what. On `debug` it has data access, too.
pub(crate) const AUDIT: &str = "audit";

/// What changes the levels, and the levels in force.
static LEVELS: OnceLock<(reload::Handle<Levels, Registry>, Mutex<String>)> = OnceLock::new();

/// The metadata that topics are named from; `None` before the broker has any.
static TOPICS: RwLock<Option<Image>> = RwLock::new(None);

/// A file for the audit log.
#[derive(Debug)]
pub struct AuditFile {
    /// The file, opened to append.
    pub file: File,
    /// Whether it has data access, too.
    pub has_data_access: bool,
}

/// Writes what is buffered when it is dropped.
pub struct Buffers {
    _of_lines: WorkerGuard,
    _of_audit: Option<WorkerGuard>,
}

fn buffered(to: impl Write + Send + 'static) -> (NonBlocking, WorkerGuard) {
    let buffers = NonBlockingBuilder::default().buffered_lines_limit(LINES_MAX);
    buffers.finish(to)
}

/// Has the process end within a second, by `end`: also if nobody reads standard error, where the last
/// line is about to be written and the log's writer may hang.
pub fn end_soon(end: fn() -> !) {
    let ending = thread::Builder::new().name("last-second".into());
    _ = ending.spawn(move || {
        thread::sleep(Duration::from_secs(1));
        end()
    });
}

/// Begins to log. With `audit`, audit lines go there and not to standard error.
///
/// # Panics
/// On the second call.
pub fn start(format: LogFormat, audit: Option<AuditFile>) -> Buffers {
    let (buffer, of_lines) = buffered(io::stderr());
    let (levels, handle) = reload::Layer::new(log_targets::filter(Targets::new().with_default(Level::INFO)));
    let lines = fmt::layer().with_writer(Lines {
        buffer,
        format,
        part: None,
    });
    let lines = match format {
        LogFormat::Text => lines.with_ansi(io::stderr().is_terminal()).boxed(),
        LogFormat::Json => lines.json().flatten_event(true).boxed(),
    };
    let (audit, of_audit) = audit.map(audit_lines).unzip();
    let has_own_file = audit.is_some();
    // Without a hint no level is ruled out in advance, and quinn would make its spans for every packet.
    let is_for_lines =
        filter_fn(move |event| !(has_own_file && event.target() == AUDIT)).with_max_level_hint(Level::TRACE);
    tracing_subscriber::registry()
        .with(lines.with_filter(levels.and(is_for_lines)))
        .with(audit)
        .init();
    let is_first = LEVELS.set((handle, Mutex::default())).is_ok();
    assert!(is_first, "the log begins once");
    Buffers {
        _of_lines: of_lines,
        _of_audit: of_audit,
    }
}

/// Writes the audit log to its file, an object a line.
fn audit_lines<S: Subscriber + for<'a> LookupSpan<'a>>(to: AuditFile) -> (impl Layer<S>, WorkerGuard) {
    let (buffer, guard) = buffered(to.file);
    let level = if to.has_data_access { Level::DEBUG } else { Level::INFO };
    let lines = fmt::layer()
        .json()
        .flatten_event(true)
        .with_level(false)
        .with_target(false);
    let of_audit = Targets::new().with_target(AUDIT, level);
    (lines.with_writer(buffer).with_filter(of_audit), guard)
}

/// Logs only what these levels allow from here on: the value of `logging.level`.
pub fn set_levels(levels: &str) {
    let Some((handle, current)) = LEVELS.get() else { return };
    let mut current = current.lock().unwrap_or_else(PoisonError::into_inner);
    if *current == levels {
        return;
    }
    if let Ok(parsed) = levels.parse::<Targets>() {
        levels.clone_into(&mut current);
        // Fails only if the log has ended.
        _ = handle.reload(log_targets::filter(parsed));
    }
}

/// Names topics as `image` does from here on.
pub(crate) fn name_topics(image: &Image) {
    *TOPICS.write().unwrap_or_else(PoisonError::into_inner) = Some(image.clone());
}

/// Writes lines with the names of partitions, `orders-3`, in place of their keys: the layers below
/// the metadata know topics by their ids alone. Modules get their public paths.
#[derive(Clone)]
struct Lines {
    buffer: NonBlocking,
    format: LogFormat,
    /// The crate that the next line comes from, if its modules have other public paths.
    part: Option<Part>,
}

impl MakeWriter<'_> for Lines {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        self.clone()
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Self {
        Self {
            part: Part::of(event.target()),
            ..self.clone()
        }
    }
}

impl Write for Lines {
    /// Takes whole lines, as `tracing_subscriber` writes them.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut line = String::from_utf8_lossy(bytes);
        if let Some(part) = self.part {
            line = part.rename_in(&line, self.format).into();
        }
        let topics = TOPICS.read().unwrap_or_else(PoisonError::into_inner);
        let name_of = |id: Uuid| Some(topics.as_ref()?.topic_by_id(&id)?.name.clone());
        let named = with_names(&line, name_of);
        self.buffer.write_all(named.as_deref().unwrap_or(&line).as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.buffer.flush()
    }
}

/// Hexadecimal digits of a topic id.
const ID_DIGITS: usize = 32;

/// The line with names for keys of partitions; `None` if it has no key of a known topic.
fn with_names(line: &str, name_of: impl Fn(Uuid) -> Option<String>) -> Option<String> {
    let (mut named, mut copied) = (String::new(), 0);
    for (dash, _) in line.match_indices('-') {
        let Some(id) = dash.checked_sub(ID_DIGITS).and_then(|start| line.get(start..dash)) else {
            continue;
        };
        let is_key = line[dash + 1..].starts_with(|c: char| c.is_ascii_digit());
        let id = Uuid::try_parse(id).ok().filter(|_| is_key);
        if let Some(name) = id.and_then(&name_of) {
            named.push_str(&line[copied..dash - ID_DIGITS]);
            named.push_str(&name);
            copied = dash;
        }
    }
    (copied > 0).then(|| named + &line[copied..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_named() {
        let known = Uuid::from_u128(7);
        let name_of = |id| (id == known).then(|| "orders".to_owned());
        let id = known.simple();
        for (line, named) in [
            (
                format!("removed partition={id}-3 at=5"),
                Some("removed partition=orders-3 at=5".to_owned()),
            ),
            (format!("{id}-0, {id}-12"), Some("orders-0, orders-12".to_owned())),
            (format!("/data/logs/{id}/3: {id}"), None),
            (format!("{}-3", Uuid::from_u128(8).simple()), None),
            ("-1 é-5 a short line".to_owned(), None),
        ] {
            assert_eq!(with_names(&line, name_of), named, "{line}");
        }
    }
}
