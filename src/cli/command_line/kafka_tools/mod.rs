//! Kafka's tools, which the program becomes when it is started under one of their names.
//!
//! Each file has the flags and the output of one tool, and leaves the work to Millrace's own commands
//! or to the client. `scripts/container/link-tools.sh` gives the program these names in the image.

mod api_versions;
mod cluster;
mod configs;
mod connect;
mod console;
mod console_consumer;
mod console_producer;
mod cub;
mod flags;
mod pattern;
mod tool;
mod topics;

use std::{env, ffi::OsString, fmt::Display, io, path::Path, process::ExitCode};

use millrace_broker::logging;
use millrace_client::requests::{tell, terminal};
use millrace_settings::LogFormat;

use self::tool::Tool;
use super::failure::{tell_failure, tell_usage};

const TOOLS: &[Tool] = &[
    api_versions::TOOL,
    cluster::TOOL,
    configs::TOOL,
    console_consumer::TOOL,
    console_producer::TOOL,
    cub::TOOL,
    topics::TOOL,
];

/// The tools of Kafka that only name their replacement.
const REPLACED: &[(&str, &str)] = &[
    ("kafka-acls", "millrace acl"),
    ("kafka-consumer-groups", "millrace group"),
    ("kafka-delete-records", "millrace topic trim"),
    ("kafka-get-offsets", "millrace topic describe"),
    ("kafka-metadata-quorum", "millrace cluster status"),
    ("kafka-reassign-partitions", "millrace cluster reassign"),
    ("kafka-server-start", "millrace serve --config FILE"),
    ("kafka-storage", "millrace serve"),
];

/// Runs the tool whose name the program was started with. `None` if that is no tool's name.
#[must_use]
pub fn run_by_name() -> Option<ExitCode> {
    let mut words = env::args_os();
    let program = words.next()?;
    let name = Path::new(&program).file_name()?.to_str()?;
    let name = name.strip_suffix(".sh").unwrap_or(name);
    if let Some((_, replacement)) = REPLACED.iter().find(|(replaced, _)| *replaced == name) {
        tell(format_args!("{name}: Millrace lacks this tool: use `{replacement}`"));
        if words.any(|word| word.to_string_lossy().starts_with("--add-scram")) {
            tell(format_args!(
                "{name}: name the first user in MILLRACE_BOOTSTRAP_USER=NAME:PASSWORD:MECHANISM"
            ));
        }
        return Some(ExitCode::FAILURE);
    }
    let tool = TOOLS.iter().find(|tool| tool.name == name)?;
    Some(tool.execute(words.collect()))
}

impl Tool {
    fn execute(&self, words: Vec<OsString>) -> ExitCode {
        let matches = match flags::parse(self, words) {
            Ok(matches) => matches,
            Err(error) => {
                tell_usage(&error);
                return ExitCode::from(if error.use_stderr() { self.usage_code } else { 0 });
            }
        };
        let _flushes_when_dropped = logging::start(LogFormat::Text, None);
        // The tools report the client's events in their own words.
        logging::set_levels("info,millrace_client=off");
        match (self.run)(&matches).map(|text| terminal::write(io::stdout(), &text)) {
            Ok(Err(error)) if error.kind() != io::ErrorKind::BrokenPipe => {
                self.fail(format_args!("cannot print: {error}"))
            }
            Ok(_) => ExitCode::SUCCESS,
            Err(error) => self.fail(error),
        }
    }

    fn fail(&self, error: impl Display) -> ExitCode {
        tell_failure(format_args!("{}: {error}", self.name));
        ExitCode::FAILURE
    }
}
