//! Log lines and `logging.level` name a module by its public path, such as `millrace::kafka`,
//! whichever crate it is in.

use std::borrow::Cow;

use millrace_settings::LogFormat;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::{
    Registry,
    filter::{Targets, filter_fn},
    layer::Filter,
};

/// A crate that `millrace` re-exports.
#[derive(Clone, Copy)]
pub(crate) struct Part {
    crate_name: &'static str,
    public_path: &'static str,
}

const PARTS: [Part; 5] = [
    Part {
        crate_name: "millrace_broker",
        public_path: "millrace",
    },
    Part {
        crate_name: "millrace_cli",
        public_path: "millrace::cli",
    },
    Part {
        crate_name: "millrace_http",
        public_path: "millrace::http",
    },
    Part {
        crate_name: "millrace_monitoring",
        public_path: "millrace::monitoring",
    },
    Part {
        crate_name: "millrace_registry",
        public_path: "millrace::registry",
    },
];

impl Part {
    /// The part that has the module `target`.
    pub(crate) fn of(target: &str) -> Option<Self> {
        let crate_name = target.split("::").next()?;
        PARTS.into_iter().find(|part| part.crate_name == crate_name)
    }

    /// A formatted line of this part, with the public path as its target.
    pub(crate) fn rename_in(self, line: &str, format: LogFormat) -> String {
        // Users' text follows the target in a line of text. In JSON it comes first, with its quotes escaped.
        let before = match format {
            LogFormat::Text => "",
            LogFormat::Json => r#""target":""#,
        };
        line.replacen(
            &[before, self.crate_name].concat(),
            &[before, self.public_path].concat(),
            1,
        )
    }
}

fn public_path(target: &str) -> Cow<'_, str> {
    Part::of(target).map_or(target.into(), |part| part.rename_in(target, LogFormat::Text).into())
}

/// A filter of log lines.
pub(crate) type Levels = Box<dyn Filter<Registry> + Send + Sync>;

/// Applies `levels` to public paths. `tracing` caches the result for each call site.
pub(crate) fn filter(levels: Targets) -> Levels {
    let all = levels.iter().map(|(_, level)| level).chain(levels.default_level());
    let most_verbose = all.max().unwrap_or(LevelFilter::OFF);
    let filter = filter_fn(move |event| levels.would_enable(&public_path(event.target()), event.level()));
    Box::new(filter.with_max_level_hint(most_verbose))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modules_have_their_public_paths() {
        for (target, path) in [
            (module_path!(), "millrace::log_targets::tests"),
            ("millrace_cli::tune", "millrace::cli::tune"),
            ("millrace_monitoring", "millrace::monitoring"),
            ("millrace_client::requests", "millrace_client::requests"),
            ("millrace::server::shards", "millrace::server::shards"),
        ] {
            assert_eq!(public_path(target), path);
        }
    }

    #[test]
    fn only_the_target_of_a_line_is_renamed() {
        let part = Part::of("millrace_broker::node").expect("a part");
        assert_eq!(
            part.rename_in("INFO millrace_broker::node: topic=millrace_broker", LogFormat::Text),
            "INFO millrace::node: topic=millrace_broker"
        );
        let json =
            |target: &str| serde_json::json!({ "group": r#""target":"millrace_broker"#, "target": target }).to_string();
        assert_eq!(
            part.rename_in(&json("millrace_broker::node"), LogFormat::Json),
            json("millrace::node")
        );
    }
}
