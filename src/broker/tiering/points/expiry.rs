//! Which restore points stay, and which one stands for a time. It does no I/O.

use std::collections::BTreeSet;

use millrace_cluster::metadata::{
    Image,
    points::{PointId, StoredPoint},
    rows,
};

use crate::tiering::backup::KEPT;

/// The newest points, which are not thinned out.
const UNTHINNED: usize = 100;
/// Points that expire by their age at once, so that an operator has time to notice a clock that is far ahead.
const AGED_MAX: usize = 4;
const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
pub(super) const DAY_MS: i64 = 24 * HOUR_MS;

pub(in crate::tiering) type Listed = (PointId, StoredPoint);

/// The points that an image names, oldest first.
pub(in crate::tiering) fn points(image: &Image) -> Vec<Listed> {
    let mut all = image.rows(&rows::POINT);
    all.sort_unstable_by_key(|(id, _)| *id);
    all
}

/// The points that go. `retention_ms` gives the time for which a kept point stays.
///
/// The newest [`KEPT`] always stay. Of older kept ones, the first of every five minutes stays for a day, and then the
/// first of every hour. A point expires once a later one has reached the retention, so every time within the retention
/// has a point before it. The `spared` points go only by their age.
pub(super) fn expired(
    all: &[Listed],
    spared: &BTreeSet<PointId>,
    now_ms: i64,
    retention_ms: impl Fn(&StoredPoint) -> u64,
) -> Vec<PointId> {
    assert!(all.is_sorted_by_key(|(id, _)| *id), "points are in their order");
    let (mut expired, mut spans, mut aged) = (Vec::new(), BTreeSet::new(), 0);
    for (at, (id, point)) in all.iter().enumerate().take(all.len().saturating_sub(KEPT)) {
        let (age_ms, limit_ms) = (now_ms.saturating_sub(id.time_ms), retention_ms(point).cast_signed());
        let is_old = |other: &PointId| now_ms.saturating_sub(other.time_ms) >= limit_ms;
        // Later points that have a shorter retention never get that old.
        let is_replaced =
            retention_ms(&all[at + 1].1) < retention_ms(point) || all[at + 1..].iter().any(|(later, _)| is_old(later));
        // A later point from a clock that is behind must not end this one, and one from the future must not stay.
        let is_over = (is_old(id) || age_ms < -HOUR_MS) && is_replaced && aged < AGED_MAX;
        aged += usize::from(is_over);
        let span_ms = if age_ms < DAY_MS { 5 * MINUTE_MS } else { HOUR_MS };
        if !point.is_kept()
            || limit_ms == 0
            || is_over
            || !spans.insert((span_ms, id.time_ms / span_ms)) && at + UNTHINNED < all.len() && !spared.contains(id)
        {
            expired.push(*id);
        }
    }
    assert!(all.len() - expired.len() >= KEPT.min(all.len()));
    expired
}

/// The points at or before a time, newest first.
pub(in crate::tiering) fn until(all: &[Listed], time_ms: Option<i64>) -> impl Iterator<Item = Listed> {
    let is_before = move |(id, _): &Listed| time_ms.is_none_or(|time_ms| id.time_ms <= time_ms);
    all.iter().rev().copied().filter(is_before)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn point(version: u64, time_ms: i64, retention_ms: i64) -> Listed {
        let (bytes, retention_ms) = (1, retention_ms.cast_unsigned());
        (PointId { version, time_ms }, StoredPoint { bytes, retention_ms })
    }

    #[test]
    fn every_time_within_the_retention_has_a_point_shortly_before_it() {
        let (mut rng, mut all, mut now_ms) = (fastrand::Rng::with_seed(1), Vec::new(), 0);
        for version in 0..3_000 {
            now_ms += rng.i64(1..5 * MINUTE_MS);
            all.push(point(version, now_ms, 3 * DAY_MS));
            let expired = expired(&all, &BTreeSet::new(), now_ms, |point| point.retention_ms);
            all.retain(|(id, _)| !expired.contains(id));
            let age_ms = rng.i64(0..=3 * DAY_MS);
            if let Some(time_ms) = Some(now_ms - age_ms).filter(|ms| *ms > 5 * MINUTE_MS) {
                let (found, _) = until(&all, Some(time_ms)).next().expect("there is a point");
                let gap_ms = if age_ms < DAY_MS - HOUR_MS {
                    10 * MINUTE_MS
                } else {
                    65 * MINUTE_MS
                };
                assert!(time_ms - found.time_ms <= gap_ms, "{found:?} for {time_ms}");
            }
            assert!(now_ms - all[0].0.time_ms <= 3 * DAY_MS + 65 * MINUTE_MS);
            assert!(all.len() <= UNTHINNED + 24 * 12 + 2 * 24 + 3);
        }
        assert!(now_ms > 4 * DAY_MS);
    }

    #[test]
    fn without_a_retention_only_two_points_stay() {
        let all = [0, DAY_MS, 0, 0].into_iter().zip(0..).map(|(ms, n)| point(n, 0, ms));
        let all = Vec::from_iter(all);
        assert_eq!(
            expired(&all, &BTreeSet::new(), 0, |point| point.retention_ms),
            [all[0].0]
        );
        assert_eq!(expired(&all, &BTreeSet::new(), 0, |_| 0), [all[0].0, all[1].0]);
    }

    #[test]
    fn the_last_point_of_a_longer_retention_expires_too() {
        let all = [point(0, 0, DAY_MS), point(1, DAY_MS, 0), point(2, DAY_MS, 0)];
        assert_eq!(
            expired(&all, &BTreeSet::new(), DAY_MS - 1, |point| point.retention_ms),
            []
        );
        assert_eq!(
            expired(&all, &BTreeSet::new(), DAY_MS, |point| point.retention_ms),
            [all[0].0]
        );
    }

    #[test]
    fn a_clock_that_is_far_ahead_ends_few_points_at_once() {
        let all = Vec::from_iter((0..20).map(|n| point(n, n.cast_signed() * HOUR_MS, DAY_MS)));
        assert_eq!(
            expired(&all, &BTreeSet::new(), 900 * DAY_MS, |point| point.retention_ms).len(),
            AGED_MAX
        );
    }

    #[test]
    fn a_wrong_clock_neither_ends_other_points_nor_keeps_its_own() {
        let now_ms = 100 * DAY_MS;
        let times = [now_ms + 900 * DAY_MS, now_ms - HOUR_MS, 0, now_ms - 2, now_ms - 1];
        let all = Vec::from_iter(times.into_iter().zip(0..).map(|(ms, n)| point(n, ms, DAY_MS)));
        assert_eq!(
            expired(&all, &BTreeSet::new(), now_ms, |point| point.retention_ms),
            [all[0].0]
        );
    }

    #[test]
    fn the_point_of_a_deletion_is_not_thinned_out() {
        let stored = StoredPoint {
            bytes: 1,
            retention_ms: 1_000,
        };
        let all = Vec::from_iter((0..UNTHINNED as u64 + 3).map(|version| (PointId { version, time_ms: 0 }, stored)));
        let spared = BTreeSet::from([all[1].0]);
        assert_eq!(expired(&all, &spared, 0, |point| point.retention_ms), [all[2].0]);
        assert!(expired(&all, &spared, 1_000, |point| point.retention_ms).contains(&all[1].0));
    }
}
