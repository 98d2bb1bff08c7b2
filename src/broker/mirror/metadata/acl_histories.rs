//! Random histories of ACLs, mirrors and switches, checked against the authorizer's decisions in both clusters.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use millrace_cluster::{
    access::acl::{ANY, Acl, Acls, Decision, Operation, PatternType, Permission, ResourceType, Subject},
    metadata::{Image, MetadataRecord, NodeId, PartitionImage, rows},
};
use uuid::Uuid;

use super::{
    acl_patterns::described,
    acl_plan::{Site, SourceAcls},
    acls::{self, AclChange, Listed},
    moved_rights::{self, Moving},
};
use crate::mirror::model::{
    stages::Readers,
    stored::{self, Copied, Link, Phase, Spec},
};
use Operation::{All, Describe, Read, Write};
use ResourceType::{Group, Topic, TransactionalId};

/// The source's topics and groups. Each group reads the topic of its name.
const NAMES: [&str; 4] = ["a1", "a2", "b1", "b2"];
/// A name that the source does not use, and one that only this cluster does.
const UNUSED: [&str; 2] = ["a9", "b0"];
const USERS: [&str; 3] = ["User:ann", "User:bob", "User:eve"];
const HOST: &str = "10.0.0.1";

type Question = (&'static str, Operation, ResourceType, &'static str);

fn questions() -> Vec<Question> {
    let mut all = Vec::new();
    for (user, operation) in USERS
        .into_iter()
        .flat_map(|user| [Read, Write, Describe].map(|o| (user, o)))
    {
        for resource in [Topic, Group, TransactionalId] {
            all.extend(
                NAMES
                    .into_iter()
                    .chain(UNUSED)
                    .map(|name| (user, operation, resource, name)),
            );
        }
    }
    all
}

fn allows(acls: &Acls, is_open: bool, (principal, operation, resource, name): Question) -> bool {
    let decision = acls.decide(Subject { principal, host: HOST }, operation, resource, name);
    decision == Decision::Allowed || is_open && decision == Decision::NoEntries
}

fn pick<T: Copy>(random: &mut Rng, all: &[T]) -> T {
    all[random.usize(..all.len())]
}

/// Adds or removes an ACL.
fn vary(random: &mut Rng, acls: &Acls) -> MetadataRecord {
    if random.usize(..24) < acls.len() {
        return MetadataRecord::RemoveAcl(acls.iter().nth(random.usize(..acls.len())).expect("in range").clone());
    }
    let (pattern, name) = match random.u8(..5) {
        0 => (PatternType::Literal, ANY),
        1 | 2 => (PatternType::Prefixed, pick(random, &["a", "b", "a1", "a9"])),
        _ => (PatternType::Literal, pick(random, &NAMES)),
    };
    MetadataRecord::Acl(Acl {
        resource: pick(random, &[Topic, Topic, Group, TransactionalId]),
        pattern,
        name: name.into(),
        principal: pick(random, &[USERS[0], USERS[0], USERS[1], USERS[1], "User:*"]).into(),
        host: pick(random, &[ANY, ANY, ANY, HOST, "10.0.0.2"]).into(),
        operation: pick(random, &[All, Read, Write, Describe]),
        permission: pick(random, &[Permission::Allow, Permission::Allow, Permission::Deny]),
    })
}

fn names<'a>(names: impl IntoIterator<Item = &'a str>) -> BTreeSet<String> {
    names.into_iter().map(str::to_owned).collect()
}

fn id_of(topic: &str) -> Uuid {
    Uuid::from_u128(topic.bytes().fold(0, |id, byte| id << 8 | u128::from(byte)))
}

struct Cluster {
    image: Image,
    is_open: bool,
}

impl Cluster {
    fn new(is_open: bool) -> Self {
        let image = Image::default();
        Self { image, is_open }
    }

    fn apply(&mut self, records: &[MetadataRecord]) {
        self.image = self.image.apply(records);
    }

    fn vary(&mut self, random: &mut Rng, count: usize) {
        for _ in 0..count {
            self.apply(&[vary(random, self.image.acls())]);
        }
    }

    fn allows(&self, question: Question) -> bool {
        allows(self.image.acls(), self.is_open, question)
    }

    fn add_topic(&mut self, name: &str, mirror: Option<&str>) {
        let (id, state) = (id_of(name).into_bytes(), PartitionImage::new(vec![NodeId(1)]));
        if self.image.topic(name).is_none() {
            let (topic, partition, name) = (id, 0, name.into());
            self.apply(&[
                MetadataRecord::Topic { id, name },
                MetadataRecord::Partition {
                    topic,
                    partition,
                    state,
                },
            ]);
        }
        if let Some(mirror) = mirror {
            self.apply(&Copied::join(&self.image, &id_of(name), mirror, Uuid::nil(), 0));
        }
    }

    fn enter(&mut self, mirror: &str, phase: Option<Phase>) {
        let link = phase.map(|phase| Link::new(Spec::default(), "other".into(), phase));
        self.apply(&stored::records(mirror, link.as_ref()));
    }

    fn site<'a>(&'a self, mirror: &'a str) -> Site<'a> {
        let (image, is_open) = (&self.image, self.is_open);
        Site { image, mirror, is_open }
    }

    /// Returns whether anything has changed.
    fn change(&mut self, mirror: &str, change: &AclChange) -> bool {
        let records = change.records(&self.image, mirror, self.is_open).expect("it is valid");
        self.apply(&records);
        !records.is_empty()
    }

    fn plan(
        &self,
        mirror: &str,
        source: &Self,
        (topics, is_all): (&BTreeSet<String>, bool),
    ) -> (Vec<AclChange>, Vec<String>) {
        let mut listed = source.listed();
        if self.is_open {
            listed.for_open_cluster();
        }
        let (topics, groups) = (topics.clone(), Some(names(NAMES)));
        let plan = self.site(mirror).plan(&SourceAcls {
            listed,
            is_all,
            topics,
            groups,
        });
        (plan.steps.concat(), plan.notes)
    }

    fn follow(&mut self, mirror: &str, source: &Self, selected: (&BTreeSet<String>, bool)) -> Vec<String> {
        let (changes, notes) = self.plan(mirror, source, selected);
        changes.iter().for_each(|change| _ = self.change(mirror, change));
        selected.0.iter().for_each(|topic| self.add_topic(topic, Some(mirror)));
        notes
    }

    fn settle(&mut self, topics: &BTreeSet<String>) {
        let moving = Moving {
            topics: topics.clone(),
            readers: Readers::from_iter(topics.iter().map(|topic| (topic.clone(), names([&**topic])))),
            other_groups: &names(NAMES) - topics,
        };
        for (id, right, is_held) in moving.rows(&self.image, self.is_open) {
            self.apply(&[rows::MOVED_RIGHT
                .of(id)
                .at(right)
                .set_or_remove(is_held.then_some(rows::True))]);
        }
    }

    /// Whether a note names an ACL of either cluster that bears on a question.
    fn names_cause(&self, source: &Self, notes: &[String], question: Question) -> bool {
        let (principal, operation, resource, name) = question;
        let bears = |acl: &&Acl| {
            let mut alone = Acls::default();
            alone.insert(Acl::clone(acl));
            let subject = Subject { principal, host: HOST };
            match alone.decide(subject, operation, resource, name) {
                Decision::Denied => self.is_open || alone.denies(subject, operation, resource, name),
                decision => decision == Decision::Allowed,
            }
        };
        let mut causes = self.image.acls().iter().chain(source.image.acls().iter()).filter(bears);
        causes.any(|acl| notes.iter().any(|note| note.contains(&described(acl))))
    }

    fn listed(&self) -> Listed {
        let mut listed = Listed::default();
        listed.acls = self.image.acls().iter().cloned().collect();
        listed
    }
}

/// A move of teams through one mirror, or through two.
struct Move {
    random: Rng,
    source: Cluster,
    here: Cluster,
    /// The topics that are left in each mirror, and whether it selects all.
    mirrors: BTreeMap<&'static str, (BTreeSet<String>, bool)>,
    is_single: bool,
    /// The answers at the switch for what has moved.
    settled: BTreeMap<Question, bool>,
    /// What the source has allowed at any switch.
    once_allowed: BTreeSet<Question>,
}

impl Move {
    fn new(seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        let (is_open, is_all, is_single) = (random.u8(..4) == 0, random.bool(), random.bool());
        let (mut source, mut here) = (Cluster::new(is_open || random.u8(..4) == 0), Cluster::new(is_open));
        source.vary(&mut random, 20);
        if random.u8(..4) == 0 {
            here.add_topic(UNUSED[1], None);
        }
        let (first, second) = NAMES.split_at(if is_single { 4 } else { random.usize(1..4) });
        let mut mirrors = BTreeMap::from([("first", (names(first.to_vec()), is_all))]);
        mirrors.extend((!is_single).then(|| ("second", (names(second.to_vec()), false))));
        mirrors
            .keys()
            .for_each(|mirror| here.enter(mirror, Some(Phase::Copying)));
        let (settled, once_allowed) = Default::default();
        Self {
            random,
            source,
            here,
            mirrors,
            is_single,
            settled,
            once_allowed,
        }
    }

    fn check_settled(&self) {
        for (question, answer) in &self.settled {
            assert_eq!(self.here.allows(*question), *answer, "{question:?} has moved");
        }
    }

    /// Runs a round of each mirror, after one that is cut off, and compares the clusters.
    fn follow(&mut self) {
        for (mirror, (topics, is_all)) in &self.mirrors {
            let (changes, _) = self.here.plan(mirror, &self.source, (topics, *is_all));
            for change in &changes[..self.random.usize(..=changes.len())] {
                if self.here.change(mirror, change) {
                    self.check_settled();
                }
            }
            self.here.follow(mirror, &self.source, (topics, *is_all));
        }
        for (mirror, (topics, is_all)) in &self.mirrors {
            let notes = self.here.follow(mirror, &self.source, (topics, *is_all));
            self.compare(topics, &notes);
        }
        self.check_settled();
    }

    fn compare(&self, copies: &BTreeSet<String>, notes: &[String]) {
        let (here, source, mut moved) = (&self.here, &self.source, Acls::default());
        for right in moved_rights::in_force(&here.image, copies) {
            moved.insert(right);
        }
        for question @ (user, operation, resource, name) in questions() {
            let (ours, theirs) = (here.allows(question), source.allows(question));
            if ours == theirs || self.settled.contains_key(&question) {
                continue;
            }
            if theirs && !allows(source.image.acls(), false, question) {
                let closed = here
                    .site("")
                    .closed_only_here(&source.listed(), resource, &names([name]));
                assert_eq!(closed, [name], "{question:?} was open to everybody");
                continue;
            }
            let is_named = here.names_cause(source, notes, question);
            let is_client = (NAMES.into_iter().filter(|topic| copies.contains(*topic)))
                .any(|topic| allows(source.image.acls(), false, (user, Describe, Topic, topic)));
            if resource == Topic && copies.contains(name) {
                let subject = Subject {
                    principal: user,
                    host: HOST,
                };
                assert!(
                    !source.image.acls().denies(subject, operation, Topic, name),
                    "{question:?} is denied"
                );
                // Another mirror's ACLs can cover a copy, too.
                assert!(
                    is_named && !self.is_single,
                    "{question:?} is {ours} only here: {notes:#?}"
                );
            } else if ours && !here.is_open {
                // All ACLs of a promoted mirror stay, also those that are no moved rights.
                let has_moved =
                    self.once_allowed.contains(&question) && (allows(&moved, false, question) || !self.is_single);
                assert!(
                    has_moved || !self.is_single && (is_named || !is_client),
                    "{question:?} is allowed only here"
                );
            } else if theirs && is_client && (resource != Topic || name == UNUSED[0]) {
                assert!(is_named, "{question:?} is refused in silence: {notes:#?}");
            }
        }
    }

    /// Promotes some topics, unless that is called off.
    fn promote(&mut self) {
        let Some(mirror) = self.random.choice(self.mirrors.keys().copied()) else {
            return;
        };
        let left = &mut self.mirrors.get_mut(mirror).expect("it was chosen").0;
        let stage = BTreeSet::from_iter(left.iter().filter(|_| self.random.bool()).cloned());
        self.here.settle(&stage);
        if self.random.u8(..4) == 0 {
            return;
        }
        *left = &*left - &stage;
        let is_last = left.is_empty();
        self.once_allowed
            .extend(questions().into_iter().filter(|question| self.source.allows(*question)));
        for question @ (user, _, resource, name) in questions() {
            let writes =
                |topic| stage.contains(topic) && allows(self.here.image.acls(), false, (user, Write, Topic, topic));
            let is_moved = match resource {
                TransactionalId => NAMES.into_iter().any(writes) && allows(self.here.image.acls(), false, question),
                _ => stage.contains(name),
            };
            if is_moved {
                self.settled.entry(question).or_insert(self.here.allows(question));
            }
        }
        if is_last {
            self.mirrors.remove(mirror);
            self.here.enter(mirror, Some(Phase::Promoted));
            if self.random.bool() {
                return;
            }
            for acl in acls::owned(&self.here.image, mirror) {
                self.here.change(mirror, &AclChange::Disown(acl));
            }
            self.here.enter(mirror, None);
        }
        for topic in &stage {
            self.here.apply(&Copied::leave(&self.here.image, &id_of(topic)));
        }
    }

    /// Deletes the mirrors that are left, with their copies.
    fn give_up(&mut self) {
        for (mirror, (topics, _)) in &self.mirrors {
            for topic in topics {
                let id = id_of(topic).into_bytes();
                self.here.apply(&[MetadataRecord::RemoveTopic { id }]);
            }
            for change in self.here.site(mirror).parting().concat() {
                self.here.change(mirror, &change);
            }
            self.here.enter(mirror, None);
            self.check_settled();
        }
    }
}

fn for_seeds(count: u64, run: impl Fn(u64) + std::panic::RefUnwindSafe) {
    for seed in 0..count {
        assert!(std::panic::catch_unwind(|| run(seed)).is_ok(), "seed {seed}");
    }
}

#[test]
fn moved_rights_stay_and_copies_follow_and_every_other_difference_is_named() {
    for_seeds(300, |seed| {
        let mut history = Move::new(seed);
        for _ in 0..6 {
            history.follow();
            history.promote();
            history.source.vary(&mut history.random, 4);
        }
        history.give_up();
    });
}

#[test]
fn a_switch_back_keeps_what_was_revoked_meanwhile_and_changes_nothing_else() {
    for_seeds(400, |seed| {
        let (mut random, is_all) = (Rng::with_seed(seed), seed % 2 == 0);
        let (mut main, mut standby) = (Cluster::new(false), Cluster::new(false));
        let topics = names(NAMES[..if is_all { 4 } else { 3 }].to_vec());
        main.vary(&mut random, 20);
        NAMES.iter().for_each(|topic| main.add_topic(topic, None));
        standby.enter("dr", Some(Phase::Copying));
        standby.follow("dr", &main, (&topics, is_all));
        let before = main.image.acls().clone();
        let revoked = Vec::from_iter(
            standby
                .image
                .acls()
                .iter()
                .filter(|_| seed % 3 > 0 && random.u8(..3) == 0)
                .cloned(),
        );
        standby.apply(&Vec::from_iter(revoked.iter().cloned().map(MetadataRecord::RemoveAcl)));

        main.enter("dr", Some(Phase::Copying));
        topics.iter().for_each(|topic| main.add_topic(topic, Some("dr")));
        for change in main.site("dr").adoptions(&acls::owned(&standby.image, "dr")) {
            main.change("dr", &change);
        }
        main.follow("dr", &standby, (&topics, is_all));
        assert!(!revoked.is_empty() || *main.image.acls() == before);
        assert!(revoked.iter().all(|acl| !main.image.acls().contains(acl)));
        for question @ (_, _, resource, name) in questions() {
            if is_all || resource == Topic && topics.contains(name) {
                assert_eq!(main.allows(question), standby.allows(question), "{question:?}");
            } else if resource == Topic && NAMES.contains(&name) {
                assert_eq!(
                    main.allows(question),
                    allows(&before, false, question),
                    "{question:?} has stayed"
                );
            }
        }
    });
}
