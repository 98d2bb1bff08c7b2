use proptest::prelude::*;

use super::*;

const FOLLOWER: WatchLimits = WatchLimits::follower(150);
const DISK: WatchLimits = WatchLimits::disk(1_000);
const BROKER: WatchLimits = WatchLimits::broker(900, 3_000);
const OWN_LEASE: WatchLimits = WatchLimits::own_lease(100, 3_000);
const SHARD: WatchLimits = WatchLimits::shard(100, 3_000);
const ALWAYS: i64 = i64::MAX;

/// What happens while a subject owes something from the time 0 on.
#[derive(Clone, Copy, Default, Debug)]
struct Circumstances {
    bytes_per_ms: u64,
    progress_until_ms: i64,
    reports_until_ms: i64,
    observer_busy_until_ms: i64,
    /// The observer does not run from 50 ms until this time.
    paused_until_ms: i64,
}

/// When the subject is first stopped, within a minute of looks every 10 ms.
fn stopped_ms(limits: WatchLimits, circumstances: Circumstances) -> Option<i64> {
    let mut watch = Watch::new(limits, 0);
    let is_running = |now_ms: &i64| !(51..circumstances.paused_until_ms).contains(now_ms);
    (10..60_000).step_by(10).filter(is_running).find(|&now_ms| {
        if now_ms <= circumstances.progress_until_ms {
            watch.note_progress(10 * circumstances.bytes_per_ms, now_ms);
        }
        if now_ms <= circumstances.reports_until_ms {
            watch.note_report(now_ms);
        }
        watch.look(now_ms, now_ms <= circumstances.observer_busy_until_ms, now_ms) == Health::Stopped
    })
}

#[test]
fn each_kind_of_subject_has_its_excuses() {
    let silent = Circumstances::default();
    let busy_observer = Circumstances {
        observer_busy_until_ms: ALWAYS,
        ..silent
    };
    let reports = Circumstances {
        reports_until_ms: ALWAYS,
        ..silent
    };
    let backlog = Circumstances {
        bytes_per_ms: 20_000,
        progress_until_ms: ALWAYS,
        ..silent
    };
    let pause = Circumstances {
        paused_until_ms: 20_000,
        ..silent
    };
    for (limits, expected) in [
        (FOLLOWER, [Some(150), Some(1_150), None, Some(3_150), Some(20_000)]),
        (DISK, [1_000, 1_000, 1_000, 10_000, 20_820].map(Some)),
        (BROKER, [900, 3_000, 900, 900, 20_720].map(Some)),
        (OWN_LEASE, [Some(3_000), None, Some(3_000), Some(3_000), Some(22_820)]),
        (SHARD, [3_000, 3_000, 3_000, 3_000, 22_820].map(Some)),
        (WatchLimits::LINK, [3_000, 3_000, 3_000, 3_000, 21_920].map(Some)),
    ] {
        let all = [silent, busy_observer, reports, backlog, pause];
        assert_eq!(all.map(|one| stopped_ms(limits, one)), expected, "{limits:?}");
    }
}

#[test]
fn only_much_progress_during_the_wait_explains_it() {
    for (limits, bytes_per_ms, progress_until_ms, expected_ms) in [
        // The last responses of a follower that has stopped.
        (FOLLOWER, 100_000, 10, 160),
        (FOLLOWER, 200, ALWAYS, 190),
        (FOLLOWER, 100_000, 500, 1_570),
        (FOLLOWER, 1_000, ALWAYS, 3_150),
        (DISK, 1_000, ALWAYS, 2_000),
        (DISK, 2_000, ALWAYS, 10_000),
    ] {
        let circumstances = Circumstances {
            bytes_per_ms,
            progress_until_ms,
            ..Circumstances::default()
        };
        assert_eq!(
            stopped_ms(limits, circumstances),
            Some(expected_ms),
            "{circumstances:?}"
        );
    }
}

#[test]
fn a_report_counts_for_a_second() {
    let circumstances = Circumstances {
        reports_until_ms: 5_000,
        ..Circumstances::default()
    };
    assert_eq!(stopped_ms(FOLLOWER, circumstances), Some(6_000));
}

#[test]
fn progress_counts_in_responses_of_any_size() {
    for (bytes, every_ms) in [(100, 0), (60_000, 30), (200_000, 100)] {
        let mut watch = Watch::new(FOLLOWER, 0);
        for now_ms in 1..3_000 {
            let responses = if every_ms == 0 {
                20
            } else {
                u64::from(now_ms % every_ms == 0)
            };
            (0..responses).for_each(|_| watch.note_progress(bytes, now_ms));
            assert_ne!(
                watch.look(now_ms, false, now_ms),
                Health::Stopped,
                "{bytes} B at {now_ms} ms"
            );
        }
    }
}

#[test]
fn a_disk_is_distrusted_from_a_hang_or_a_crawl_until_it_has_been_quiet() {
    type Age = fn(i64) -> i64;
    let rows: [(Age, i64, Option<[i64; 2]>); 6] = [
        (|now| now, 900, None),
        (|now| now, 3_000, Some([1_000, 12_900])),
        (|now| now % 400, 4_000, None),
        (|now| now % 400, 20_000, Some([5_500, 29_800])),
        // Each write is short enough.
        (|now| now % 300, 60_000, None),
        // Long writes are rare.
        (|now| now % 2_000 - 1_500, 60_000, None),
    ];
    for (row, (age_at, until_ms, expected)) in rows.into_iter().enumerate() {
        let mut watch = Watch::new(DISK, 0);
        let distrusted = Vec::from_iter((100..=60_000).step_by(100).filter(|&now_ms| {
            watch.look(if now_ms <= until_ms { age_at(now_ms) } else { 0 }, false, now_ms);
            watch.is_distrusted(now_ms)
        }));
        let span = distrusted.first().zip(distrusted.last());
        assert_eq!(span.map(|(first, last)| [*first, *last]), expected, "row {row}");
    }
}

#[derive(Clone, Copy, Debug)]
enum Event {
    /// The subject completes all that it owes, and owes something new.
    Response,
    Progress(u64),
    Report,
    Look {
        is_observer_busy: bool,
    },
}

fn histories(gap_ms_max: i64) -> impl Strategy<Value = Vec<(i64, Event)>> {
    let event = prop_oneof![
        1 => Just(Event::Response),
        10 => (0..400_000_u64).prop_map(Event::Progress),
        2 => Just(Event::Report),
        30 => any::<bool>().prop_map(|is_observer_busy| Event::Look { is_observer_busy }),
    ];
    prop::collection::vec((0..=gap_ms_max, event), 0..300)
}

fn any_limits() -> impl Strategy<Value = WatchLimits> {
    prop::sample::select(vec![FOLLOWER, DISK, BROKER, OWN_LEASE, SHARD, WatchLimits::LINK])
}

proptest! {
    #[test]
    fn no_subject_is_stopped_before_the_watch_has_seen_it_wait(limits in any_limits(), history in histories(2_000)) {
        let shortest_ms = if limits.may_crawl { limits.timeout_ms / 4 } else { limits.timeout_ms };
        let mut watch = Watch::new(limits, 0);
        let mut now_ms = 0;
        let mut responded_ms = 0;
        let mut looks = 0;
        for (gap_ms, event) in history {
            now_ms += gap_ms;
            match event {
                Event::Response => responded_ms = now_ms,
                Event::Progress(bytes) => watch.note_progress(bytes, now_ms),
                Event::Report => watch.note_report(now_ms),
                Event::Look { is_observer_busy } => {
                    looks += 1;
                    if watch.look(now_ms - responded_ms, is_observer_busy, now_ms) == Health::Stopped {
                        prop_assert!(now_ms - responded_ms >= shortest_ms);
                        prop_assert!(looks * (limits.look_ms + 30) >= shortest_ms);
                    }
                }
            }
        }
    }

    #[test]
    fn a_silent_subject_is_stopped_soon_whatever_came_before(limits in any_limits(), history in histories(100)) {
        let mut watch = Watch::new(limits, 0);
        let mut now_ms = 0;
        for (gap_ms, event) in history {
            now_ms += gap_ms;
            match event {
                Event::Response => _ = watch.look(0, false, now_ms),
                Event::Progress(bytes) => watch.note_progress(bytes, now_ms),
                Event::Report => watch.note_report(now_ms),
                Event::Look { is_observer_busy } => _ = watch.look(now_ms, is_observer_busy, now_ms),
            }
        }
        let mut times = (now_ms..=now_ms + limits.timeout_ms + BUSY_MS + 10).step_by(10);
        prop_assert!(times.any(|now_ms| watch.look(now_ms, false, now_ms) == Health::Stopped));
    }
}
