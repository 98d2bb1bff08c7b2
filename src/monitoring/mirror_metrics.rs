//! Metrics of mirrors, over all shards.

use std::collections::BTreeMap;

use millrace_broker::mirror::Stats;
use prometheus_client::registry::Unit;

use super::page::Page;

/// Adds the mirrors' metrics. `shares` must be those of every shard, or counters would decrease.
pub(super) fn add<'a>(page: &mut Page, shares: impl Iterator<Item = &'a Stats>) {
    let mut mirrors = BTreeMap::<&str, Vec<&Stats>>::new();
    for share in shares {
        mirrors.entry(&share.mirror).or_default().push(share);
    }
    let of = |value: fn(&[&Stats]) -> f64| {
        (mirrors.iter()).map(move |(name, shares)| (vec![("mirror", (*name).to_owned())], value(shares)))
    };
    page.counters(
        "millrace_mirror_fetched",
        "Bytes that this broker has fetched from the source.",
        Some(Unit::Bytes),
        of(|shares| shares.iter().map(|share| share.fetched_bytes as f64).sum()),
    );
    page.gauges(
        "millrace_mirror_lag_records",
        "Offsets that the source was last seen to have and the copies lack, in the partitions that this broker leads.",
        None,
        of(|shares| shares.iter().map(|share| share.lag_records as f64).sum()),
    );
    page.gauges(
        "millrace_mirror_lag",
        "Time since a copy last had all of the source, of the partition led by this broker that is furthest behind.",
        Some(Unit::Seconds),
        of(|shares| shares.iter().map(|share| share.lag_ms).max().unwrap_or(0) as f64 / 1000.0),
    );
    page.gauges(
        "millrace_mirror_missed_offsets",
        "Offsets that the source deleted before they were copied, in the partitions that this broker leads.",
        None,
        of(|shares| shares.iter().map(|share| share.missed_offsets as f64).sum()),
    );
    page.gauges(
        "millrace_mirror_problems",
        "Problems that this broker has with the mirror. `millrace mirror status` names them.",
        None,
        of(|shares| shares.iter().map(|share| share.problems as f64).sum()),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_of_shards_add_up_except_for_the_time() {
        let share = |mirror: &str, amount: u64| Stats {
            mirror: mirror.to_owned(),
            fetched_bytes: 100 * amount,
            lag_records: 10 * amount,
            lag_ms: 500 * amount,
            problems: amount,
            missed_offsets: 2 * amount,
        };
        let mut page = Page::default();
        add(&mut page, [share("a", 3), share("b", 0), share("a", 1)].iter());
        let text = page.write().expect("it is in memory");
        let samples: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
        let expected = [
            r#"millrace_mirror_fetched_bytes_total{mirror="a"} 400.0"#,
            r#"millrace_mirror_fetched_bytes_total{mirror="b"} 0.0"#,
            r#"millrace_mirror_lag_records{mirror="a"} 40.0"#,
            r#"millrace_mirror_lag_records{mirror="b"} 0.0"#,
            r#"millrace_mirror_lag_seconds{mirror="a"} 1.5"#,
            r#"millrace_mirror_lag_seconds{mirror="b"} 0.0"#,
            r#"millrace_mirror_missed_offsets{mirror="a"} 8.0"#,
            r#"millrace_mirror_missed_offsets{mirror="b"} 0.0"#,
            r#"millrace_mirror_problems{mirror="a"} 4.0"#,
            r#"millrace_mirror_problems{mirror="b"} 0.0"#,
        ];
        assert_eq!(samples, expected);
    }
}
