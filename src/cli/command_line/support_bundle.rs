//! `millrace support-bundle`: what somebody needs to know who is asked for help.

use std::{
    fmt::{Display, Write},
    fs, io,
    path::PathBuf,
    time::Duration,
};

use millrace_broker::{
    host::{doctor, https},
    server::journal_folder,
};
use millrace_client::requests::terminal::escaped_lines;
use millrace_settings::StaticSettings;
use serde_json::json;
use ureq::Agent;

use super::At;
use crate::{
    admin::status::Status,
    exposure,
    output::{Output, report},
    progress::ProgressLine,
    settings::node_id_of,
    tune,
};

/// Time for one page of the broker.
const PAGE: Duration = Duration::from_secs(10);
/// Longest page, bytes.
const PAGE_MAX: u64 = 64 << 20;

/// Pages of the broker's admin port.
const PAGES: [&str; 5] = ["readyz", "delays", "metrics", "metrics/partitions", "console/state"];

/// `millrace support-bundle`
#[derive(clap::Args)]
pub struct SupportBundle {
    /// Settings of the broker, to say what is open to whom.
    #[arg(long, value_name = "FILE", env = "MILLRACE_CONFIG")]
    pub config: Option<PathBuf>,
    /// Data folder of the broker [default: that of the settings].
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Where the broker serves metrics: HOST:PORT, or a URL.
    #[arg(long, value_name = "ADDRESS", default_value = "http://127.0.0.1:9644")]
    admin: String,
    /// File to write.
    #[arg(long, value_name = "FILE", default_value = "millrace-support.txt")]
    to: PathBuf,
    /// Form of the output.
    #[arg(long, value_enum, default_value_t)]
    output: Output,
    /// The cluster.
    #[command(flatten)]
    at: At,
}

#[derive(Default)]
struct Bundle {
    text: String,
    missing: Vec<String>,
}

impl Bundle {
    /// A part, or why there is none.
    fn add<E: Display>(&mut self, title: &str, part: Result<String, E>) {
        let text = part.unwrap_or_else(|error| {
            self.missing.push(title.to_owned());
            format!("not available: {error}")
        });
        // Clients choose the names of groups, and people read the bundle in a terminal.
        let text = escaped_lines(text.trim_end());
        writeln!(self.text, "===== {title}\n{text}\n").expect("a String takes everything");
    }
}

/// Asks the broker at this URL.
fn agent(url: &str) -> Result<Agent, String> {
    Ok(https::agent_for([url])?.timeout_global(Some(PAGE)).build().into())
}

impl SupportBundle {
    /// Writes the file, from everything that answers. Returns what to print.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn run(self, settings: &StaticSettings) -> io::Result<String> {
        let target = self.at.target();
        let progress = ProgressLine::waiting("examining this host");
        let mut bundle = Bundle::default();
        let ok = Ok::<_, io::Error>;
        bundle.add("version", ok(env!("CARGO_PKG_VERSION").to_owned()));
        let data_dir = self.data_dir.unwrap_or_else(|| settings.broker(|_| None).data_dir);
        let node_id = node_id_of(settings, &data_dir).unwrap_or_default();
        let findings = doctor::examine(&data_dir, settings, node_id)
            .into_iter()
            .chain(journal_folder::examine(settings, &data_dir))
            .chain(exposure::examine(settings));
        bundle.add("millrace doctor", ok(findings.map(|f| format!("{f}\n")).collect()));
        // Secrets are in files that settings name, and not in settings.
        let given = settings.given().map(|(name, value)| format!("{name}={value}\n"));
        bundle.add("settings that were given", ok(given.collect()));
        bundle.add("millrace tune check", tune::check_host_of(settings, &data_dir));
        progress.describe("asking the cluster for its status");
        let status = target.and_then(|target| Status::of(&target));
        bundle.add("millrace cluster status", status.map(|status| status.to_string()));
        let admin = match self.admin.contains("://") {
            true => self.admin.trim_end_matches('/').to_owned(),
            false => format!("http://{}", self.admin.trim_end_matches('/')),
        };
        let agent = agent(&admin);
        for page in PAGES {
            progress.describe(&format!("fetching /{page}"));
            let url = format!("{admin}/{page}");
            let text = agent.as_ref().map_err(String::clone).and_then(|agent| {
                let answer = agent.get(&url).call();
                let text = answer.and_then(|mut a| a.body_mut().with_config().limit(PAGE_MAX).read_to_string());
                text.map_err(|error| error.to_string())
            });
            // The URL may have a password.
            bundle.add(&format!("/{page}"), text);
        }
        let to = self.to.display();
        let written = fs::write(&self.to, bundle.text);
        written.map_err(|e| io::Error::new(e.kind(), format!("cannot write {to}: {e}")))?;
        let missing = match bundle.missing.is_empty() {
            true => String::new(),
            false => format!(
                "Missing, for the reasons in the file: {}. Name the broker with --bootstrap and --admin. If it needs a \
                 login, give --command-config and --admin http://USER:PASSWORD@HOST:PORT\n",
                bundle.missing.join(", ")
            ),
        };
        let text = format!(
            "{to} is written. It names topics, groups and addresses, and has no records, passwords or keys. Add the \
             broker's log\n{missing}"
        );
        let facts = json!({ "file": to.to_string(), "missing": bundle.missing });
        Ok(report(self.output, &facts, text))
    }
}
