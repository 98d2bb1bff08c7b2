//! Fills the copies that a shard leads. One task follows the metadata of both clusters, and starts a
//! [`lane`] for each broker of the source.

use std::{collections::BTreeSet, rc::Rc, sync::Arc, time::Duration};

use millrace_engine::host::Host;
use millrace_net::kafka::messages::metadata::MetadataResponseTopic;

use super::lane::{self, TICK};
use crate::{
    mirror::{
        client::source,
        history::{surplus::Reversal, track::Track},
        model::{
            error::MirrorError,
            stored::{Copied, Link, Phase},
        },
        shared::state::{Mirror, Mirrors},
    },
    node::services::NodePlatform,
    shard::view::View,
};

/// Time between two reads of the source's metadata: of all topics, and of those with a partition without a leader.
/// Fetches report most changes themselves.
const REFRESH: (Duration, Duration) = (Duration::from_secs(30), Duration::from_millis(500));

/// Runs until the mirror is deleted.
pub(in crate::mirror) async fn run<P: NodePlatform>(mirrors: &Rc<Mirrors<P>>, mirror: &Rc<Mirror>) {
    let context = &mirrors.context;
    let (mut followed, mut refreshed) = (Arc::<View>::default(), (None, None));
    while let Some(link) = mirrors.link_of(mirror) {
        if !Arc::ptr_eq(&followed, &context.view()) {
            followed = context.view();
            follow_view(mirrors, mirror, &followed, link.phase);
        }
        let is_copying = link.phase == Phase::Copying && !mirror.tracks.borrow().is_empty();
        let is_all = refreshed.0.is_none_or(|at| context.now() >= at + REFRESH.0);
        let is_due = is_copying && (is_all || refreshed.1.is_none_or(|at| context.now() >= at + REFRESH.1));
        if is_due && find_leaders(mirrors, mirror, &link, is_all).await {
            let now = Some(context.now());
            refreshed = (if is_all { now } else { refreshed.0 }, now);
        }
        let leaders: BTreeSet<i32> = mirror
            .tracks
            .borrow()
            .values()
            .filter_map(|track| track.leader)
            .collect();
        for broker in leaders {
            if is_copying && mirror.lanes.borrow_mut().insert(broker) {
                (context.host).spawn_background(lane::run(Rc::clone(mirrors), Rc::clone(mirror), broker));
            }
        }
        if !is_copying {
            (mirrors
                .views
                .wait(|| (!Arc::ptr_eq(&followed, &context.view())).then_some(())))
            .await;
        }
        context.sleep(TICK).await;
    }
    mirror.tracks.take();
}

/// Keeps a track for each copy that this shard leads. A new leader epoch begins a new one.
fn follow_view<P: NodePlatform>(mirrors: &Mirrors<P>, mirror: &Mirror, view: &View, phase: Phase) {
    let (mut before, mut tracks) = (mirror.tracks.take(), mirror.tracks.borrow_mut());
    let now_ms = mirrors.context.monotonic_ms();
    for copied in Copied::all(&view.image, &mirror.name)
        .iter()
        .filter(|_| phase.has_copies())
    {
        let name: Arc<str> = copied.name().into();
        let reversals = Reversal::all(&view.image, &copied.image);
        for index in 0..copied.image.partitions.len() as i32 {
            let led = view.resolve_leader(&copied.image, index).ok();
            let Some(led) = led.filter(|led| led.shard == mirrors.context.shard) else {
                continue;
            };
            let known = before
                .remove(&led.key)
                .filter(|track| track.source_id == copied.source_id)
                .filter(|track| !track.is_failed || copied.failed.contains_key(&led.key.partition));
            let current_ms = known.as_ref().map_or(0, |track| track.current_ms);
            let mut track = (known.filter(|track| track.epoch == led.leader_epoch))
                .unwrap_or_else(|| Track::new(Arc::clone(&name), copied.source_id, led.leader_epoch));
            track.current_ms = current_ms.max(copied.current_ms);
            track.reversal = reversals.get(index as usize).copied();
            // Without ids, a failed partition may be the only sign that the whole topic is another one.
            let sibling = || copied.failed.values().next().filter(|_| copied.source_id.is_nil());
            if let Some(reason) = copied.failed.get(&led.key.partition).or_else(sibling) {
                track.is_failed = true;
                track.note_error(MirrorError::failed(&mirror.name, &name, reason), now_ms);
            }
            tracks.insert(led.key, track);
        }
    }
}

/// Reads from the source's metadata which broker leads each partition: of all topics, or of those that lack a
/// leader. Returns whether there are any.
async fn find_leaders<P: NodePlatform>(mirrors: &Rc<Mirrors<P>>, mirror: &Mirror, link: &Link, is_all: bool) -> bool {
    let is_wanted = |track: &&Track| !track.is_failed && (is_all || track.leader.is_none());
    let names: BTreeSet<Arc<str>> = (mirror
        .tracks
        .borrow()
        .values()
        .filter(is_wanted)
        .map(|track| Arc::clone(&track.topic)))
    .collect();
    if names.is_empty() {
        return false;
    }
    let ask = async {
        let (source, names) = (mirrors.source(&mirror.name).await?, names.iter().map(|name| &**name));
        source.metadata(Some(&link.cluster_id), Some(names.collect())).await
    };
    let (metadata, now_ms) = (ask.await, mirrors.context.monotonic_ms());
    let topics = metadata.as_ref().map(|metadata| source::by_name(&metadata.topics));
    // A broker that has just started knows neither brokers nor topics.
    let is_informed = metadata.as_ref().is_ok_and(|metadata| !metadata.brokers.is_empty());
    for (key, track) in mirror
        .tracks
        .borrow_mut()
        .iter_mut()
        .filter(|(_, track)| !track.is_failed && names.contains(&track.topic))
    {
        let found = topics.as_ref().map_err(|error| (*error).clone()).and_then(|topics| {
            let topic: Option<&MetadataResponseTopic> = topics.get(&*track.topic).copied();
            let topic = source::check_same(&mirror.name, &track.topic, track.source_id, topic)?;
            source::leader_of(topic, key.partition)
        });
        match found {
            Ok((leader, epoch)) if epoch >= track.source_epoch => {
                // An election may have truncated the source, which not every source reports.
                track.is_doubted |= epoch > track.source_epoch;
                (track.leader, track.source_epoch) = (Some(leader), epoch);
            }
            // That broker's metadata is older than what is known.
            Ok(_) if track.leader.is_some() => {}
            Ok(_) => {
                let (mirror, topic) = (&mirror.name, &track.topic);
                let reason = format!(
                    "the source tells an earlier leader epoch. If the topic was created again or restored there, run \
                     `millrace mirror resync {mirror} --topic {topic}`"
                );
                track.note_error(MirrorError::not_yet(reason), now_ms);
            }
            Err(error) => {
                let is_missing = is_informed && matches!(error, MirrorError::Orphan { .. });
                track.was_missing |= is_missing && track.source_id.is_nil();
                track.lose_leader();
                track.note_error(error, now_ms);
            }
        }
    }
    true
}
