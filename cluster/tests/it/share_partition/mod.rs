//! Share partitions: stories here, and random histories against a model in `model.rs`.

mod model;

use std::{ops::Range, rc::Rc};

use millrace_cluster::share::{
    dead_letters::Cause,
    partition::{
        AcknowledgeError, Acknowledgement, Demand, Holder, RUNS_MAX, ShareLimits, SharePartition, Supply,
        Verdict::{self, Accept, Gap, Reject, Release, Renew},
        Waits,
    },
    state::{DeliveryState, StateBatch},
};
use millrace_engine::Offset;

const LIMITS: ShareLimits = ShareLimits {
    lock_ms: 100,
    deliveries_max: 5,
    locks_max: 1_000,
    runs_max: RUNS_MAX,
    may_renew: true,
};
const A: Holder = Holder(1);
const B: Holder = Holder(2);

fn offsets(range: &Range<i64>) -> Range<Offset> {
    Offset(range.start)..Offset(range.end)
}

fn stored(range: Range<i64>, state: DeliveryState, delivery_count: i16) -> StateBatch {
    StateBatch {
        first_offset: range.start,
        last_offset: range.end - 1,
        state,
        delivery_count,
    }
}

/// A share partition and the batches of its log.
struct Queue {
    state: SharePartition,
    log: Vec<Range<i64>>,
    now_ms: i64,
    is_record_limit: bool,
}

impl Queue {
    /// A log of batches with these bounds.
    fn new(limits: ShareLimits, bounds: &[i64]) -> Self {
        Self {
            state: SharePartition::load(Offset(0), &[], limits, Rc::default()),
            log: bounds.windows(2).map(|pair| pair[0]..pair[1]).collect(),
            now_ms: 0,
            is_record_limit: false,
        }
    }

    /// The acquired ranges with their delivery counts.
    fn fetch(&mut self, holder: Holder, max_records: usize) -> Vec<(Range<i64>, i16)> {
        let log_end = Offset(self.log.last().map_or(0, |batch| batch.end));
        let Some((from, _)) = self.state.next_read(log_end) else {
            return Vec::new();
        };
        let supply = Supply {
            offsets: from..log_end,
            batches: self.log.iter().map(offsets).collect(),
        };
        let demand = Demand {
            holder,
            max_records,
            is_record_limit: self.is_record_limit,
            has_other_records: false,
        };
        let acquired = self.state.acquire(self.now_ms, demand, &supply).into_iter();
        (acquired.map(|run| (run.offsets.start.0..run.offsets.end.0, run.delivery_count))).collect()
    }

    fn say(&mut self, holder: Holder, all: &[(Range<i64>, Verdict)]) -> Result<(), AcknowledgeError> {
        let one = |(range, verdict): &(Range<i64>, Verdict)| Acknowledgement {
            offsets: offsets(range),
            verdict: *verdict,
        };
        let all: Vec<_> = all.iter().map(one).collect();
        self.state.acknowledge(self.now_ms, holder, &all)
    }

    fn set_backoff(&mut self, backoff_ms: i64) {
        let waits = Waits {
            backoff_ms,
            backoff_max_ms: 8 * backoff_ms,
            ..Waits::default()
        };
        self.state.set_waits(waits);
    }

    fn start(&self) -> i64 {
        self.state.start_offset().0
    }
}

type Outcome = Result<(), AcknowledgeError>;

#[test]
fn whole_batches_are_acquired_unless_the_limit_is_exact() {
    let mut queue = Queue::new(LIMITS, &[0, 10, 20, 30, 40]);
    assert_eq!(queue.fetch(A, 11), [(0..20, 1)]);
    queue.is_record_limit = true;
    assert_eq!(queue.fetch(B, 11), [(20..31, 1)]);
    queue.is_record_limit = false;
    assert_eq!(queue.fetch(A, 1), [(31..40, 1)]);
    assert_eq!(queue.fetch(B, 1), []);
}

#[test]
fn each_verdict_has_its_effect_and_one_write_has_them_all() -> Outcome {
    use DeliveryState::{Acknowledged, Archived, Archiving, Available};
    let mut queue = Queue::new(LIMITS, &[0, 7]);
    queue.fetch(A, 7);
    assert_eq!(queue.state.take_write(), None, "locks are not stored");
    queue.now_ms = 50;
    queue.say(A, &[(0..1, Accept), (1..2, Release), (2..3, Reject), (3..4, Gap)])?;
    queue.say(A, &[(4..5, Accept), (5..6, Renew)])?;
    let write = queue.state.take_write().expect("changes");
    assert_eq!(write.start_offset, Offset(1));
    let expected = [
        (1..2, Available),
        (2..3, Archiving),
        (3..4, Archived),
        (4..5, Acknowledged),
    ];
    assert_eq!(write.batches, expected.map(|(range, state)| stored(range, state, 1)));

    queue.state.expire(100);
    assert_eq!(queue.state.next_expiry_ms(), Some(150));
    assert_eq!(queue.fetch(B, 7), [(1..2, 2), (6..7, 2)]);
    queue.say(A, &[(5..6, Accept)])
}

#[test]
fn refused_acknowledgements_change_nothing() -> Outcome {
    use AcknowledgeError::{NotDelivered, NotHeld, RenewDisabled, Unordered};
    let mut queue = Queue::new(
        ShareLimits {
            may_renew: false,
            ..LIMITS
        },
        &[0, 5, 10, 15],
    );
    assert_eq!(queue.say(A, &[(0..1, Accept)]), Err(NotHeld { offset: Offset(0) }));
    queue.fetch(A, 5);
    queue.fetch(B, 5);
    for (second, error) in [
        ((3..6, Accept), NotHeld { offset: Offset(5) }),
        ((12..13, Accept), NotDelivered { offset: Offset(12) }),
        ((1..3, Accept), Unordered { offset: Offset(1) }),
        ((3..3, Accept), Unordered { offset: Offset(3) }),
        ((3..4, Renew), RenewDisabled),
    ] {
        assert_eq!(queue.say(A, &[(0..2, Accept), second]), Err(error));
    }
    assert_eq!((queue.state.locked(), queue.state.take_write()), (10, None));
    queue.say(A, &[(0..5, Accept)])?;
    queue.say(B, &[(0..5, Release)])?;
    assert_eq!(queue.start(), 5, "offsets below the start offset are ignored");
    Ok(())
}

#[test]
fn deliveries_shrink_near_the_limit_so_that_only_the_bad_record_is_given_up() -> Outcome {
    let limits = ShareLimits {
        deliveries_max: 10,
        ..LIMITS
    };
    let mut queue = Queue::new(limits, &[0, 512]);
    let mut sizes = Vec::new();
    while let [(range, _)] = &queue.fetch(A, 600)[..] {
        if range.contains(&0) {
            sizes.push(range.end - range.start);
            queue.state.release(A);
        } else {
            queue.say(A, &[(range.clone(), Accept)])?;
        }
    }
    assert_eq!(sizes, [512, 512, 512, 512, 512, 256, 128, 64, 32, 1]);
    let due = queue.state.dead_letters(1_000);
    let found: Vec<_> = (due
        .iter()
        .map(|d| (d.first_offset, d.last_offset, d.delivery_count, d.cause)))
    .collect();
    assert_eq!((found, queue.start()), (vec![(0, 0, 10, Cause::DeliveryLimit)], 0));
    queue.state.archive(&due);
    assert_eq!(queue.start(), 512);
    Ok(())
}

#[test]
fn a_slow_record_takes_one_lock_and_does_not_hold_up_the_others() -> Outcome {
    let mut queue = Queue::new(
        ShareLimits {
            locks_max: 10,
            ..LIMITS
        },
        &[0, 1_000],
    );
    queue.is_record_limit = true;
    assert_eq!(queue.fetch(A, 1), [(0..1, 1)]);
    for first in (1..1_000).step_by(9) {
        assert_eq!(queue.fetch(B, 100), [(first..first + 9, 1)]);
        assert_eq!(queue.state.acquirable(), None);
        queue.say(B, &[(first..first + 9, Accept)])?;
    }
    queue.say(A, &[(0..1, Accept)])?;
    assert_eq!(queue.start(), 1_000);
    Ok(())
}

#[test]
fn finished_records_behind_a_slow_one_do_not_use_up_the_runs() -> Outcome {
    let mut queue = Queue::new(LIMITS, &[0, 50_001]);
    queue.is_record_limit = true;
    queue.fetch(A, 1);
    for first in (1..50_001).step_by(500) {
        assert_eq!(queue.fetch(B, 500), [(first..first + 500, 1)]);
        let verdicts = Vec::from_iter((first..first + 500).map(|n| (n..n + 1, [Accept, Reject][n as usize % 2])));
        queue.say(B, &verdicts)?;
        queue.state.archive(&queue.state.dead_letters(500));
        let write = queue.state.take_write().expect("changes");
        queue.state.written(write.version);
    }
    assert!(queue.state.memory_bytes() < 100_000);
    queue.say(A, &[(0..1, Accept)])?;
    assert_eq!(queue.start(), 50_001);
    Ok(())
}

#[test]
fn waiting_records_take_no_locks_and_their_retries_take_turns_with_new_ones() -> Outcome {
    let mut queue = Queue::new(
        ShareLimits {
            locks_max: 10,
            runs_max: 45,
            ..LIMITS
        },
        &[0, 10, 20, 30, 40, 50],
    );
    queue.set_backoff(1_000);
    for first in [0, 10, 20] {
        assert_eq!(queue.fetch(A, 100), [(first..first + 10, 1)]);
        queue.say(A, &[(first..first + 10, Release)])?;
    }
    queue.state.expire(2_000);
    for expected in [(0..10, 2), (30..40, 1), (10..20, 2)] {
        assert_eq!(queue.fetch(A, 100), std::slice::from_ref(&expected));
        assert_eq!(queue.fetch(B, 100), [], "retries keep to the locks");
        queue.say(A, &[(expected.0, Release)])?;
    }
    assert_eq!(queue.fetch(A, 100), [(40..45, 1)], "the runs are used up");
    assert_eq!(queue.state.run_usage().used, 45);
    Ok(())
}

#[test]
fn a_loaded_state_delivers_its_gaps_and_nothing_below_its_start() {
    use DeliveryState::{Acknowledged, Available};
    let batches = [
        stored(6..8, Acknowledged, 1),
        stored(9..10, Available, 2),
        stored(11..12, Available, 5),
    ];
    let mut queue = Queue::new(LIMITS, &[0, 15]);
    queue.state = SharePartition::load(Offset(4), &batches, LIMITS, Rc::default());
    let expected = [(4..6, 1), (8..9, 1), (9..10, 3), (10..11, 1), (12..15, 1)];
    assert_eq!(queue.fetch(A, 100), expected);
}

#[test]
fn a_loaded_state_stores_the_start_offset_that_its_finished_records_give() {
    let batches = [stored(4..8, DeliveryState::Acknowledged, 1)];
    let mut state = SharePartition::load(Offset(4), &batches, LIMITS, Rc::default());
    assert_eq!(state.take_write().map(|write| write.start_offset), Some(Offset(8)));
}

#[test]
fn holes_and_a_moving_log_start_archive_what_nobody_holds() -> Outcome {
    let mut queue = Queue::new(LIMITS, &[]);
    queue.log = vec![5..10, 11..15, 1_000_000..1_000_005];
    assert_eq!(
        queue.fetch(A, 100),
        [(5..10, 1), (11..15, 1), (1_000_000..1_000_005, 1)]
    );
    queue.say(A, &[(5..10, Release)])?;
    queue.log.remove(0);
    assert_eq!((queue.fetch(B, 100), queue.start()), (vec![], 11));

    queue.say(A, &[(11..13, Release)])?;
    queue.state.skip_below(Offset(2_000_000));
    assert_eq!(queue.start(), 13);
    assert_eq!(queue.state.take_deleted(), 2 + (2_000_000 - 1_000_005));
    queue.say(A, &[(13..15, Accept), (1_000_000..1_000_005, Release)])?;
    queue.state.skip_below(Offset(2_000_000));
    assert_eq!(queue.start(), 2_000_000);
    assert_eq!(queue.state.take_deleted(), 5);
    Ok(())
}

#[test]
fn nothing_is_confirmed_or_newly_delivered_until_a_failed_write_is_repeated() -> Outcome {
    let mut queue = Queue::new(LIMITS, &[0, 3, 6]);
    queue.state = SharePartition::begin(Offset(0), LIMITS, Rc::default());
    assert_eq!(queue.fetch(A, 3), [], "the start offset is not committed");
    let first = queue.state.take_write().expect("the start offset");
    queue.state.written(first.version);
    queue.fetch(A, 3);

    queue.say(A, &[(1..2, Accept)])?;
    let lost = queue.state.take_write().expect("a change");
    queue.say(A, &[(2..3, Reject)])?;
    let overtaking = queue.state.take_write().expect("a change");
    queue.state.written(overtaking.version);
    queue.state.write_failed(lost.version);
    // The lock expires while the acknowledgements are being written.
    queue.state.expire(100);
    assert_eq!(queue.state.committed(), first.version);
    assert_eq!(queue.fetch(B, 6), [(0..1, 2)]);

    let again = queue.state.take_write().expect("the whole state");
    assert_eq!(again.batches[1..], [lost.batches, overtaking.batches].concat());
    queue.state.written(again.version);
    assert!(queue.state.committed() > overtaking.version);
    assert_eq!(queue.fetch(B, 6), [(3..6, 1)]);
    Ok(())
}

#[test]
fn young_records_are_reported_while_workers_take_the_due_ones() {
    let waits = Waits {
        delay_ms: 1_000,
        backoff_ms: 10,
        backoff_max_ms: 30,
    };
    assert_eq!(waits.total_ms(5), 1_000 + 10 + 20 + 30 + 30);
    let mut state = Queue::new(LIMITS, &[]).state;
    state.set_waits(waits);
    let supply = Supply {
        offsets: offsets(&(0..20)),
        batches: [0..10, 10..20].iter().map(offsets).collect(),
    };
    assert_eq!(
        state.due_end(0, &supply, [Some(1_000), Some(999)].into_iter(), Offset(20)),
        Offset(10)
    );
    assert_eq!(state.delayed_from(), Some(Offset(10)));
    assert!(state.acquirable().is_some());
    assert_eq!(
        state.due_end(1, &supply, [Some(1_001), Some(1_000)].into_iter(), Offset(20)),
        Offset(20)
    );
    assert_eq!(state.delayed_from(), None);
}
