//! Streams groups.

mod histories;
mod members;
mod topologies;

use std::collections::BTreeSet;

use millrace_cluster::group::{
    modern::{MemberStatus, StreamsError, StreamsGroup, StreamsHeartbeat, StreamsResponse},
    settings::StreamsSettings,
    streams::{Subtopology, TaskIds, Tasks, TopicSpec, Topology},
};

use super::*;

pub(crate) fn topic_spec(name: &str, partitions: i32) -> TopicSpec {
    let mut topic = TopicSpec::default();
    (topic.name, topic.partitions) = (name.into(), partitions);
    topic
}

pub(crate) fn subtopology(id: &str, sources: &[&str], change: impl FnOnce(&mut Subtopology)) -> Subtopology {
    let mut one = Subtopology {
        id: id.into(),
        sources: sources.iter().map(|name| (*name).into()).collect(),
        ..Subtopology::default()
    };
    change(&mut one);
    one
}

/// Subtopology 0 reads `t`, and has the changelog `log`.
fn stateful() -> Subtopology {
    subtopology("0", &["t"], |one| one.changelogs.push(topic_spec("log", 0)))
}

fn flat(ids: &TaskIds) -> BTreeSet<(String, i32)> {
    (ids.iter()
        .flat_map(|(id, partitions)| partitions.iter().map(|p| (id.clone(), *p))))
    .collect()
}

/// A story with streams settings: no delay, and no assignment interval.
pub(crate) struct App {
    pub(crate) story: Story,
    pub(crate) settings: Arc<StreamsSettings>,
    topology: Arc<Topology>,
}

/// One thread of the application. It sends its tasks only when they have changed, or after a failure.
#[derive(Clone)]
pub(crate) struct Thread {
    pub(crate) join: StreamsHeartbeat,
    epoch: i32,
    tasks: Tasks,
    reported: Option<Tasks>,
    endpoints_epoch: i32,
}

impl Thread {
    fn heartbeat(&self) -> StreamsHeartbeat {
        if self.epoch == 0 {
            return self.join.clone();
        }
        let mut heartbeat = StreamsHeartbeat {
            member: self.join.member.clone(),
            ..StreamsHeartbeat::default()
        };
        heartbeat.member.member_epoch = self.epoch;
        heartbeat.owned = Some(self.tasks.clone()).filter(|tasks| self.reported.as_ref() != Some(tasks));
        heartbeat.endpoints_epoch = self.endpoints_epoch;
        heartbeat
    }

    fn at(&self, epoch: i32) -> StreamsHeartbeat {
        let reported = None;
        Self {
            epoch,
            reported,
            ..self.clone()
        }
        .heartbeat()
    }

    /// The partitions of its active and of its standby tasks in subtopology 0.
    fn partitions(&self) -> [Vec<i32>; 2] {
        [&self.tasks.active, &self.tasks.standby].map(|ids| ids.get("0").cloned().unwrap_or_default())
    }
}

impl App {
    /// With the topics `t` and `log`.
    pub(crate) fn new(partitions: u32, subtopologies: Vec<Subtopology>) -> Self {
        let mut app = Self {
            story: Story::new(partitions),
            settings: Arc::default(),
            topology: Arc::new(Topology::new(0, subtopologies).expect("valid")),
        };
        app.story.topic("log", partitions);
        app.set().initial_delay_ms = 0;
        app.set().assignment_interval_ms = 0;
        app
    }

    pub(crate) fn set(&mut self) -> &mut StreamsSettings {
        Arc::make_mut(&mut self.settings)
    }

    fn group(&self) -> StreamsGroup<'_> {
        self.story.group().streams().expect("it is a streams group")
    }

    pub(crate) fn thread(&self, id: &str, process: &str) -> Thread {
        let join = StreamsHeartbeat {
            member: Heartbeat {
                topics: None,
                owned: None,
                ..Client::new(id).full
            },
            topology: Some(Arc::clone(&self.topology)),
            owned: Some(Tasks::default()),
            process_id: Some(process.into()),
            ..StreamsHeartbeat::default()
        };
        Thread {
            join,
            epoch: 0,
            tasks: Tasks::default(),
            reported: None,
            endpoints_epoch: -1,
        }
    }

    /// Hands over a heartbeat as the driver does.
    fn send(&mut self, mut heartbeat: StreamsHeartbeat) -> Result<StreamsResponse, StreamsError> {
        heartbeat.settings = Arc::clone(&self.settings);
        let story = &mut self.story;
        if let Some(response) = story.groups.quick_streams_heartbeat(&heartbeat, story.now) {
            return Ok(response);
        }
        let result = story.groups.streams_heartbeat(&"user".into(), 0, &heartbeat, story.now);
        story.drain();
        let Some(Output::Heartbeat(_, _, committed)) = story.answers.remove(&0) else {
            panic!("no response")
        };
        result.and_then(|response| Ok(committed.map(|_| response)?))
    }

    /// The thread sends its next heartbeat, and does at once what the response says.
    pub(crate) fn beat(&mut self, thread: &mut Thread) -> StreamsResponse {
        let mut result = self.send(thread.heartbeat());
        if result.as_ref().err() == Some(&GroupError::NotCoordinator.into()) {
            result = self.send(thread.at(thread.epoch));
        }
        let response = result.expect("it is accepted");
        thread.reported = Some(thread.tasks.clone());
        thread.epoch = response.member_epoch;
        thread.endpoints_epoch = response.endpoints_epoch;
        thread.tasks = response.tasks.clone().unwrap_or(thread.tasks.clone());
        response
    }

    fn codes(&mut self, thread: &mut Thread) -> Vec<i8> {
        self.beat(thread).statuses.iter().map(MemberStatus::code).collect()
    }

    pub(crate) fn settle(&mut self, threads: &mut [&mut Thread]) {
        for _ in 0..6 {
            threads.iter_mut().for_each(|thread| _ = self.beat(thread));
            self.story.run_jobs();
            self.story.pass(100);
        }
        assert_eq!(self.story.state(), "Stable");
    }

    fn fail_over(&mut self) {
        self.story.fail_over();
        self.story.groups.configure_streams(|_| Arc::clone(&self.settings));
    }
}
