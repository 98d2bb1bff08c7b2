//! Random histories of threads that are slow to change their tasks, with lost responses, refused writes,
//! failovers and snapshots that end anywhere. No task is active twice, and no process has a task twice.

use proptest::{
    prelude::Rng,
    test_runner::{RngAlgorithm, TestRng},
};

use super::*;

const PROCESSES: u64 = 3;
const THREADS: usize = 7;

/// Like a thread of Kafka Streams, it finishes one change of its tasks before it looks at the next.
struct SlowThread {
    thread: Thread,
    told: Tasks,
    taking: Option<Tasks>,
}

impl SlowThread {
    fn new(thread: Thread) -> Self {
        Self {
            thread,
            told: Tasks::default(),
            taking: None,
        }
    }

    fn beat(&mut self, app: &mut App, is_lost: bool) {
        let result = app.send(self.thread.heartbeat());
        self.thread.reported = None;
        match result {
            Ok(response) if !is_lost => {
                self.thread.reported = Some(self.thread.tasks.clone());
                self.thread.epoch = response.member_epoch;
                self.told = response.tasks.unwrap_or(self.told.clone());
                self.begin_change();
            }
            Ok(_) => {}
            Err(error) => {
                let retried = [GroupError::Loading, GroupError::NotCoordinator];
                assert!(retried.map(StreamsError::from).contains(&error), "{error}");
            }
        }
    }

    fn begin_change(&mut self) {
        if self.taking.is_none() && self.told != self.thread.tasks {
            self.taking = Some(self.told.clone());
        }
    }

    fn finish_change(&mut self) {
        self.thread.tasks = self.taking.take().unwrap_or(self.thread.tasks.clone());
        self.begin_change();
    }

    /// The tasks that it runs or is about to, in the roles that `ids` gives.
    fn claims(&self, ids: fn(&Tasks) -> Vec<&TaskIds>) -> BTreeSet<(String, i32)> {
        let states = std::iter::once(&self.thread.tasks).chain(&self.taking);
        states.flat_map(ids).flat_map(flat).collect()
    }
}

fn check_exclusive(threads: &[SlowThread], seed: u64) {
    let active = Vec::from_iter(threads.iter().map(|one| one.claims(|tasks| vec![&tasks.active])));
    let all = Vec::from_iter(
        threads
            .iter()
            .map(|one| one.claims(|tasks| vec![&tasks.active, &tasks.standby])),
    );
    for (a, b) in (0..threads.len()).flat_map(|a| (0..a).map(move |b| (a, b))) {
        assert!(
            active[a].is_disjoint(&active[b]),
            "seed {seed}: two active owners in {active:?}"
        );
        let share_process = threads[a].thread.join.process_id == threads[b].thread.join.process_id;
        assert!(
            !share_process || all[a].is_disjoint(&all[b]),
            "seed {seed}: {a} and {b} in {all:?}"
        );
    }
}

fn history(seed: u64) {
    let mut rng = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4));
    let mut below = |n: u64| rng.next_u64() % n;
    let stateful_tasks = 1 + below(9) as usize;
    let mut app = App::new(
        stateful_tasks as u32,
        vec![stateful(), subtopology("1", &["u"], |_| ())],
    );
    let mut stateless_tasks = 1;
    app.story.topic("u", stateless_tasks);
    app.set().standbys = 1;
    let new_thread =
        |app: &App, id: usize, process: u64| SlowThread::new(app.thread(&id.to_string(), &process.to_string()));
    let mut threads = Vec::from_iter((0..THREADS).map(|id| new_thread(&app, id, below(PROCESSES))));
    for step in THREADS..500 {
        let at = below(THREADS as u64) as usize;
        app.story.is_refusing = below(40) == 0;
        match below(60) {
            0 | 1 => {
                _ = app.send(threads[at].thread.at(-1));
                threads[at] = new_thread(&app, step, below(PROCESSES));
            }
            2 => app.set().standbys = below(3) as usize,
            3 => {
                stateless_tasks += 1;
                app.story.topic("u", stateless_tasks);
            }
            4 => app.fail_over(),
            5 => {
                let snapshot = app.story.snapshot();
                let written = below(snapshot.len() as u64 + 1) as usize;
                app.story.log.extend(snapshot.into_iter().take(written));
                app.fail_over();
            }
            6..24 => threads[at].finish_change(),
            _ => threads[at].beat(&mut app, below(8) == 0),
        }
        app.story.pass(below(30) as i64);
        check_exclusive(&threads, seed);
    }
    // The session of a member whose leave was refused ends meanwhile.
    app.story.is_refusing = false;
    for _ in 0..25 {
        for at in 0..THREADS {
            threads[at].beat(&mut app, false);
            check_exclusive(&threads, seed);
            threads[at].finish_change();
        }
        app.story.pass(3_000);
    }
    assert_eq!(app.story.state(), "Stable", "seed {seed}");
    let active = Vec::from_iter(threads.iter().map(|one| flat(&one.thread.tasks.active).len()));
    let tasks = stateful_tasks + stateless_tasks as usize;
    assert_eq!(active.iter().sum::<usize>(), tasks, "seed {seed}");
    assert!(
        active
            .iter()
            .all(|count| (tasks / THREADS..=tasks.div_ceil(THREADS)).contains(count)),
        "seed {seed}"
    );
    let processes = BTreeSet::from_iter(threads.iter().map(|one| &one.thread.join.process_id)).len();
    let standbys: usize = threads.iter().map(|one| flat(&one.thread.tasks.standby).len()).sum();
    assert_eq!(
        standbys,
        stateful_tasks * app.settings.standbys.min(processes - 1),
        "seed {seed}"
    );
}

#[test]
fn no_task_has_two_active_owners_and_all_get_one() {
    let seeds = std::env::var("MILLRACE_SEEDS").map_or(100, |count| count.parse().expect("a number"));
    (0..seeds).for_each(history);
}
