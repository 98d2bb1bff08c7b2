//! Which topics can be promoted together while the others stay copies, and the change that does so.

use std::collections::{BTreeMap, BTreeSet};

use millrace_cluster::{
    access::letter_topics::own_topic,
    metadata::{Image, MetadataRecord, rows},
};
use uuid::Uuid;

use super::{
    api::{Bundle, Stage, TopicEnds},
    error::{MirrorError, abridged},
    stored::{self, Copied, Link, Moved, Phase},
};

/// Topics of one stage. They become writable in one change of the metadata, with up to six records each,
/// and as many for their dead letters.
const TOPICS_MAX: usize = 1_000;

/// Each group with the copies in which it has offsets at the source.
pub(in crate::mirror) type Readers = BTreeMap<String, BTreeSet<String>>;

/// Divides topics into the smallest sets that split no group, and keep dead letters with their jobs.
pub(in crate::mirror) fn bundles(topics: &BTreeSet<String>, readers: &Readers) -> Vec<Bundle> {
    let mut groups_of = BTreeMap::<&str, Vec<&String>>::from_iter(topics.iter().map(|topic| (&**topic, Vec::new())));
    for (group, topic) in (readers.iter()).flat_map(|(group, topics)| topics.iter().map(move |topic| (group, topic))) {
        groups_of.entry(topic).or_default().push(group);
    }
    let mut partners = BTreeMap::<&str, Vec<&str>>::new();
    for (topic, letters) in topics
        .iter()
        .filter_map(|topic| Some((topic, topics.get(&own_topic(topic))?)))
    {
        partners.entry(topic).or_default().push(letters);
        partners.entry(letters).or_default().push(topic);
    }
    let mut bundles = Vec::new();
    while let Some(first) = groups_of.keys().next() {
        let (mut bundle, mut due) = (Bundle::default(), vec![*first]);
        while let Some(topic) = due.pop() {
            bundle.topics.insert(topic.to_owned());
            due.extend(partners.remove(topic).unwrap_or_default());
            for group in groups_of.remove(topic).unwrap_or_default() {
                if bundle.groups.insert(group.clone()) {
                    due.extend(readers[group].iter().map(String::as_str));
                }
            }
        }
        bundles.push(bundle);
    }
    let groups: usize = bundles.iter().map(|bundle| bundle.groups.len()).sum();
    assert_eq!(groups, readers.len(), "each group is in one bundle");
    bundles
}

/// The topics of a stage that are still in the mirror, with their dead letters.
pub(in crate::mirror) fn unmoved(image: &Image, mirror: &str, stage: &Stage) -> Result<BTreeSet<String>, MirrorError> {
    if !(1..=TOPICS_MAX).contains(&stage.topics.len()) {
        return Err(MirrorError::refused(format!(
            "a stage has from 1 to {TOPICS_MAX} topics: divide it, or promote all that is left without --topic"
        )));
    }
    let mut topics = &stage.topics - &stored::moved_names(image, mirror);
    (topics.iter()).try_for_each(|topic| Copied::named(image, mirror, topic).map(drop))?;
    let letters = Vec::from_iter(topics.iter().map(|topic| own_topic(topic)));
    topics.extend((letters.into_iter()).filter(|letters| Copied::named(image, mirror, letters).is_ok()));
    Ok(topics)
}

/// The stage of these topics with its groups. It fails if one of those also reads other copies, and is not `split`.
pub(in crate::mirror) fn choose(
    topics: &BTreeSet<String>,
    split: &BTreeSet<String>,
    readers: &Readers,
) -> Result<Bundle, MirrorError> {
    let own = || readers.iter().filter(|(_, read)| !read.is_disjoint(topics));
    let torn = own().filter(|(group, read)| !read.is_subset(topics) && !split.contains(*group));
    let torn = Vec::from_iter(torn.map(|(group, read)| {
        let others = abridged(read.difference(topics).cloned().collect());
        format!("group {group} also has offsets in {}", others.join(", "))
    }));
    if !torn.is_empty() {
        return Err(MirrorError::refused(format!(
            "the stage would split groups: {}. Add those topics to the stage. If a group no longer reads them, or \
             will read from both clusters, name it with --split-group",
            abridged(torn).join("; ")
        )));
    }
    Ok(Bundle {
        topics: topics.clone(),
        groups: own().map(|(group, _)| group.clone()).collect(),
    })
}

/// The one change that takes copies out of a sealed mirror, and lets it go on with the others.
pub(in crate::mirror) fn records<'a>(
    image: &Image,
    (mirror, sealed): (&str, &Link),
    topics: impl Iterator<Item = (&'a Uuid, &'a TopicEnds)>,
    moved_ms: i64,
) -> Result<Vec<MetadataRecord>, MirrorError> {
    assert!(
        matches!(sealed.phase, Phase::Sealed { .. }),
        "only then are the ends final"
    );
    let mut next = sealed.in_phase(Phase::Copying);
    next.stages += 1;
    let mut records = stored::records(mirror, Some(&next));
    for (id, ends) in topics {
        let copy = Copied::named(image, mirror, &ends.name).ok();
        let is_same = |copy: &Copied| copy.image.id == *id && copy.image.partitions.len() == ends.end_offsets.len();
        let copy = (copy.filter(is_same)).ok_or_else(|| MirrorError::not_yet(format!("{} has changed", ends.name)))?;
        records.extend(Copied::leave(image, id));
        records.push(rows::MOVED.of(mirror).at(copy.name()).set(Moved {
            id: id.as_u128(),
            source_id: copy.source_id.as_u128(),
            switch_offsets: ends.end_offsets.clone(),
            moved_ms,
        }));
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stage_is_accepted_exactly_if_it_consists_of_whole_bundles() {
        let mut accepted = 0;
        for seed in 0..500 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut some = |count| BTreeSet::from_iter((0..count).map(|_| format!("t{}", random.u8(..6))));
            let topics = BTreeSet::from_iter((0..6).map(|index| format!("t{index}")));
            let readers = Readers::from_iter((0..seed % 5).map(|index| (format!("g{index}"), some(2))));
            let (stage, all) = (some(3), bundles(&topics, &readers));
            let mut listed = Vec::from_iter(all.iter().flat_map(|bundle| &bundle.topics));
            listed.sort();
            assert_eq!(listed, Vec::from_iter(&topics));
            let is_whole = (all.iter()).all(|b| b.topics.is_subset(&stage) || b.topics.is_disjoint(&stage));
            assert_eq!(
                choose(&stage, &BTreeSet::new(), &readers).is_ok(),
                is_whole,
                "seed {seed}"
            );
            assert!(choose(&stage, &readers.keys().cloned().collect(), &readers).is_ok());
            accepted += usize::from(is_whole);
        }
        assert!((100..400).contains(&accepted), "{accepted}");
    }
}
