//! `--keep`, which belongs to a site, and the settings that a topic keeps while a reversal makes it a copy.
//!
//! Invariants:
//! - A site's copies have a retention that deletes nothing which its `--keep` has kept.
//! - A retention that one site has raised does not reach the topics that it has copied from.

use std::collections::BTreeMap;

use millrace_cluster::metadata::{ConfigResource, rows};
use millrace_engine::host::Host;
use serde::{Deserialize, Serialize};

use super::stored::Link;
use crate::shard::context::Context;

/// The `--keep` of both clusters of a mirror, in ms.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(in crate::mirror) struct Keeps {
    pub own: Option<i64>,
    pub source: Option<i64>,
}

impl Keeps {
    /// `None` if the mirror has one value for both clusters.
    pub(in crate::mirror) fn of(link: &Link) -> Option<Self> {
        link.source_keep_ms.map(|ms| Self {
            own: link.spec.keep_ms,
            source: (ms >= 0).then_some(ms),
        })
    }

    /// Puts them into a link.
    pub(in crate::mirror) fn store(self, mut link: Link) -> Link {
        link.spec.keep_ms = self.own;
        link.source_keep_ms = Some(self.source.unwrap_or(-1));
        link
    }
}

/// A topic's `retention.ms` and `retention.bytes`; -1 for no limit.
type Retention = [i64; 2];
const NAMES: [&str; 2] = ["retention.ms", "retention.bytes"];

fn raised([ms, bytes]: Retention, keep_ms: Option<i64>) -> Retention {
    keep_ms.map_or([ms, bytes], |keep_ms| [if ms < 0 { -1 } else { ms.max(keep_ms) }, -1])
}

/// The retention of a copy. A topic that was reversed has its `own`, which stays while the source's is just that,
/// raised by the source's `--keep`.
fn retention(source: Retention, own: Option<Retention>, link: &Link) -> Retention {
    let followed = raised(source, link.spec.keep_ms);
    let Some(own) = own else { return followed };
    let (echo, own) = match Keeps::of(link) {
        Some(keeps) => (raised(own, keeps.source), raised(own, keeps.own)),
        None => (raised(own, link.spec.keep_ms), own),
    };
    [0, 1].map(|at| if source[at] == echo[at] { own[at] } else { followed[at] })
}

/// Turns the settings of a source's topic into those that its copy gets. The copy keeps any that is not listed.
pub(in crate::mirror) fn adjust<H: Host>(
    context: &Context<H>,
    link: &Link,
    (topic, settings): (&str, &mut BTreeMap<String, Option<String>>),
) {
    let image = &context.view().image;
    let reversed = (image.topic(topic)).filter(|topic| image.has_row(&rows::REVERSED_MS.of(topic.id)));
    let own = reversed.map(|topic| {
        let own = context.topic_settings(topic);
        [
            (own.retention).map_or(-1, |time| i64::try_from(time.as_millis()).unwrap_or(i64::MAX)),
            (own.retention_bytes).map_or(-1, |size| i64::try_from(size.0).unwrap_or(i64::MAX)),
        ]
    });
    let source = NAMES.map(|name| (settings.get(name).and_then(|text| text.as_ref()?.parse().ok())).unwrap_or(-1));
    let wanted = retention(source, own, link);
    for (at, name) in NAMES.into_iter().enumerate() {
        if own.is_some_and(|own| own[at] == wanted[at]) {
            settings.remove(name);
        } else if link.spec.keep_ms.is_some() {
            settings.insert(name.into(), Some(wanted[at].to_string()));
        }
    }
    if reversed.is_some() {
        // The other cluster has stored some defaults of this one as settings of its copy. Here they stay defaults.
        let (resource, shared) = (ConfigResource::Topic(topic.into()), &context.shared);
        settings.retain(|name, value| {
            image.config(&resource, name).is_some()
                || value.as_deref() != shared.static_settings.topic_default_on(image, shared.node_id, name)
        });
    }
}

/// What `--keep` means for a cluster that has just become the copy.
pub(in crate::mirror) fn note(link: &Link) -> Option<String> {
    let keep_ms = Keeps::of(link).map_or(link.spec.keep_ms, |keeps| keeps.source)?;
    Some(format!(
        "the source has a --keep of {keep_ms} ms, and the copies hold all that it holds: check the room on the disks. \
         Their own retention applies again after a promotion"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mirror::model::stored::{Phase, Spec};

    const MAIN: Retention = [1, 1_000];
    const STANDBY: Retention = [7, -1];

    fn link(keep_ms: Option<i64>, source_keep_ms: Option<i64>) -> Link {
        let spec = Spec {
            keep_ms,
            ..Spec::default()
        };
        Link {
            source_keep_ms,
            ..Link::new(spec, String::new(), Phase::Copying)
        }
    }

    #[test]
    fn each_site_has_its_retention_after_a_switch_and_a_switch_back() {
        let (at_main, at_standby, shared) = (link(None, Some(7)), link(Some(7), Some(-1)), link(Some(7), None));
        for (at_main, at_standby) in [(&at_main, &at_standby), (&shared, &shared)] {
            assert_eq!(retention(MAIN, None, at_standby), STANDBY);
            assert_eq!(retention(STANDBY, Some(MAIN), at_main), MAIN);
            assert_eq!(retention(MAIN, Some(STANDBY), at_standby), STANDBY);
        }
    }

    #[test]
    fn a_change_at_the_source_and_a_new_keep_still_count() {
        assert_eq!(retention([30, -1], Some(MAIN), &link(None, Some(7))), [30, 1_000]);
        assert_eq!(retention([7, 500], Some(MAIN), &link(None, Some(7))), [1, 500]);
        assert_eq!(retention(STANDBY, Some(MAIN), &link(Some(3), Some(7))), [3, -1]);
    }
}
