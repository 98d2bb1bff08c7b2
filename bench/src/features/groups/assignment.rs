//! The assignment of a very large group, timed from outside: from a member's join until a response
//! shows a new epoch. That includes computing the target for all members, and committing it.

use std::{
    net::TcpStream,
    sync::{
        Arc,
        atomic::{AtomicI32, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use millrace_client::requests::wire;
use millrace_net::kafka::messages::{
    CreatePartitionsRequest, CreateTopicsRequest,
    consumer_group_heartbeat::OwnedPartitions,
    create_partitions::{CreatePartitionsAssignment, CreatePartitionsTopic},
    create_topics::{CreatableReplicaAssignment, CreatableTopic},
};

use super::{GroupsOptions, coordinators::Coordinators, crew::Crew, member::WireMember, owners::Owners};
use crate::{
    Outcome,
    features::{
        Subject,
        client::{self, TOPIC},
        ms, unique_name,
    },
    target::{Target, kafka},
};

/// Topics, each with a partition for every member.
const TOPICS: usize = 10;
/// Time allowed for creating partitions.
const TIMEOUT_MS: i32 = 50_000;
/// Threads and connections that the members share.
const THREADS: usize = 32;
/// Pause before a timed join. Kafka computes one assignment a second at most.
const REST: Duration = Duration::from_millis(1200);
/// Pause between the heartbeats that watch a join.
const PROBE: Duration = Duration::from_millis(1);
/// Pause between two looks for due heartbeats.
const TICK: Duration = Duration::from_millis(20);

/// The group whose assignment is timed, with the owner of each of its partitions.
struct Group {
    id: ByteString,
    topics: Arc<[ByteString]>,
    topic_ids: Vec<u128>,
    /// Also the partitions of each topic.
    members: usize,
    owners: Owners,
    /// The highest that any member has had.
    epoch: AtomicI32,
}

impl Group {
    /// Creates the topics, on the given broker if there is one.
    fn create(address: &str, members: u16, broker: Option<i32>) -> Outcome<Self> {
        let topics: Arc<[ByteString]> = (0..TOPICS).map(|_| unique_name()).collect();
        let mut stream = wire::connect(address)?;
        let topic_ids = topics
            .iter()
            .map(|name| create_topic(&mut stream, name, members, broker));
        let topic_ids = topic_ids.collect::<Outcome<_>>()?;
        Ok(Self {
            id: unique_name(),
            topics,
            topic_ids,
            members: members.into(),
            owners: Owners::new(TOPICS * usize::from(members)),
            epoch: AtomicI32::new(0),
        })
    }

    /// The numbers by which `owners` knows these partitions.
    fn numbers(&self, topics: &[OwnedPartitions]) -> Outcome<Vec<usize>> {
        let mut numbers = Vec::new();
        for topic in topics {
            let index = self.topic_ids.iter().position(|id| *id == topic.topic_id.as_u128());
            let first = index.ok_or("an unknown topic is assigned")? * self.members;
            for partition in &topic.partitions {
                numbers.push(first + usize::try_from(*partition)?);
            }
        }
        Ok(numbers)
    }

    /// Sends a member's heartbeat, and notes what it then owns.
    fn heartbeat(&self, coordinators: &mut Coordinators, (number, member): &mut (usize, WireMember)) -> Outcome<()> {
        if let Some(earlier) = member.heartbeat(coordinators)? {
            self.owners.release(*number, self.numbers(&earlier)?);
            self.owners.take(*number, self.numbers(&member.owned)?)?;
        }
        self.epoch.fetch_max(member.epoch, Ordering::AcqRel);
        Ok(())
    }

    /// Sends the heartbeats that are due.
    fn tend(&self, coordinators: &mut Coordinators, members: &mut [(usize, WireMember)]) -> Outcome<()> {
        for member in members {
            while member.1.due <= Instant::now() {
                self.heartbeat(coordinators, member)?;
            }
        }
        Ok(())
    }
}

/// Returns the topic's id. It takes two requests: Kafka allows each 10,000 metadata records, and the
/// topic is one of them.
fn create_topic(stream: &mut TcpStream, name: &ByteString, partitions: u16, broker: Option<i32>) -> Outcome<u128> {
    let check = |code: i16, message: Option<ByteString>| match code {
        0 => Ok(()),
        _ => Err(format!(
            "topic {name} was refused with error {code}: {}",
            message.unwrap_or_default()
        )),
    };
    let first = broker.map(|broker| CreatableReplicaAssignment {
        partition_index: 0,
        broker_ids: vec![broker],
    });
    let one = if first.is_some() { -1 } else { 1 };
    let request = CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: name.clone(),
            num_partitions: one.into(),
            replication_factor: one,
            assignments: first.into_iter().collect(),
            configs: Vec::new(),
        }],
        timeout_ms: TIMEOUT_MS,
        validate_only: false,
    };
    let created = (wire::call(stream, 7, &request)?.topics.pop()).ok_or("a CreateTopics response is empty")?;
    check(created.error_code, created.error_message)?;
    let other = broker.map(|broker| CreatePartitionsAssignment {
        broker_ids: vec![broker],
    });
    let request = CreatePartitionsRequest {
        topics: vec![CreatePartitionsTopic {
            name: name.clone(),
            count: partitions.into(),
            assignments: other.map(|other| vec![other; usize::from(partitions - 1)]),
        }],
        timeout_ms: TIMEOUT_MS,
        validate_only: false,
    };
    let grown = (wire::call(stream, 3, &request)?.results.pop()).ok_or("a CreatePartitions response is empty")?;
    check(grown.error_code, grown.error_message)?;
    Ok(created.topic_id.as_u128())
}

/// The members whose joins are timed, and the only member of another group.
struct Watch<'a> {
    group: &'a Group,
    crew: &'a Crew,
    coordinators: Coordinators,
    joined: Vec<(usize, WireMember)>,
    bystander: (Coordinators, WireMember),
}

impl Watch<'_> {
    /// Adds a member. Returns the time until it has the new epoch, and the longest heartbeat of the
    /// other group meanwhile.
    fn join(&mut self, assignor: Option<&'static str>) -> Outcome<(Duration, Duration)> {
        let (group, crew, rested) = (self.group, self.crew, Instant::now() + REST);
        crew.wait("a pause", TICK, || {
            group.tend(&mut self.coordinators, &mut self.joined)?;
            Ok(Instant::now() >= rested)
        })?;
        let mut member = (
            group.members + self.joined.len(),
            WireMember::new(&group.id, &group.topics),
        );
        member.1.assignor = assignor.map(ByteString::from_static);
        let epoch = group.epoch.load(Ordering::Acquire);
        let (took, stall) = thread::scope(|scope| {
            let joining = scope.spawn(|| {
                let began = Instant::now();
                crew.wait("a new epoch", PROBE, || {
                    group.heartbeat(&mut self.coordinators, &mut member)?;
                    Ok(member.1.epoch > epoch)
                })?;
                Outcome::Ok(began.elapsed())
            });
            let ((coordinators, bystander), mut stall) = (&mut self.bystander, Duration::ZERO);
            while !joining.is_finished() {
                let began = Instant::now();
                bystander.heartbeat(coordinators)?;
                stall = stall.max(began.elapsed());
                thread::sleep(PROBE);
            }
            Outcome::Ok((joining.join().map_err(|_| "a member's thread panicked")??, stall))
        })?;
        self.joined.push(member);
        Ok((took, stall))
    }

    /// Waits until the first members have their shares.
    fn settle(&mut self) -> Outcome<()> {
        let (group, (coordinators, bystander)) = (self.group, &mut self.bystander);
        self.crew
            .wait("a stable, balanced group", Duration::from_millis(250), || {
                bystander.heartbeat(coordinators)?;
                Ok(group.owners.is_balanced(group.members) && self.coordinators.is_stable(&group.id, group.members)?)
            })
    }

    /// Checks that this assignor's target gives every partition to one member.
    fn check_target(&mut self, assignor: &str) -> Outcome<()> {
        let found = self.coordinators.describe(&self.group.id)?;
        if found.assignor_name != assignor {
            return Err(format!("the group's assignor is {}, not {assignor}", found.assignor_name).into());
        }
        let target = Owners::new(TOPICS * self.group.members);
        for (number, member) in found.members.into_iter().enumerate() {
            let topics = member.target_assignment.topic_partitions.into_iter();
            let topics = topics.map(|topic| OwnedPartitions {
                topic_id: topic.topic_id,
                partitions: topic.partitions,
            });
            target.take(number, self.group.numbers(&topics.collect::<Vec<_>>())?)?;
        }
        match target.is_complete() {
            true => Ok(()),
            false => Err(format!("the target of {assignor} leaves out partitions").into()),
        }
    }
}

pub(super) fn run(subject: &mut Subject, options: &GroupsOptions) -> Outcome<()> {
    let topics = measure(subject, options);
    // No workload follows, and Kafka's orderly shutdown would wait for the absent broker.
    subject.running.kill_all();
    match subject.broker.pids.is_empty() {
        true => topics?.iter().try_for_each(|topic| subject.delete_topic(topic)),
        false => topics.map(drop),
    }
}

/// Returns the topics that it has created.
fn measure(subject: &mut Subject, options: &GroupsOptions) -> Outcome<Vec<ByteString>> {
    let address = &subject.broker.address.clone();
    let other_topic = subject.create_topic(1)?;
    let other_member = || WireMember::new(&unique_name(), &Arc::from([other_topic.clone()]));
    // This creates the offsets topic before Kafka could place it on the absent broker.
    other_member().heartbeat(&mut Coordinators::new(address)?)?;
    let absent = match &subject.target {
        Target::Kafka { lib, .. } => {
            // Kafka writes an assignment in one batch, and fails the heartbeat if that exceeds 1 MiB.
            client::set(address, TOPIC, "__consumer_offsets", "max.message.bytes", "16777216")?;
            Some(kafka::add_absent_broker(lib, &subject.folder)?)
        }
        _ => None,
    };
    let (group, crew) = (
        Group::create(address, options.assignment_members, absent)?,
        Crew::default(),
    );
    let work = |thread: usize| {
        let numbers = (thread..group.members).step_by(THREADS);
        let mut members: Vec<_> = numbers
            .map(|n| (n, WireMember::new(&group.id, &group.topics)))
            .collect();
        let mut coordinators = Coordinators::new(address)?;
        while crew.goes_on() {
            group.tend(&mut coordinators, &mut members)?;
            thread::sleep(TICK);
        }
        Ok(())
    };
    let mut watch = Watch {
        group: &group,
        crew: &crew,
        coordinators: Coordinators::new(address)?,
        joined: Vec::new(),
        bystander: (Coordinators::new(address)?, other_member()),
    };
    let began = Instant::now();
    crew.run(THREADS, work, || {
        watch.settle()?;
        let end = group.owners.take_gaps().end.ok_or("nothing was assigned")?;
        subject.note("assignment: all members join, until balanced, ms", ms(end - began));
        let mut note = |case: &str, (took, stall): (Duration, Duration)| {
            subject.note(&format!("assignment: {case}, ms"), ms(took));
            subject.note(
                &format!("assignment: {case}, another group's longest heartbeat, ms"),
                ms(stall),
            );
        };
        for _ in 0..options.common.rounds {
            note("one more member", watch.join(None)?);
        }
        watch.check_target("uniform")?;
        // No other member has a preference, so this one decides, and nearly all partitions move.
        note("change to range", watch.join(Some("range"))?);
        watch.check_target("range")
    })?;
    Ok([&group.topics[..], &[other_topic]].concat())
}
