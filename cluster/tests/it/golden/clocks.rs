//! The name of a single broker's file in `clock/`.

use millrace_cluster::{
    clocks::{StepLimits, TrustedTime},
    metadata::record::DecodeError,
};

#[test]
fn the_trusted_time_is_stored_as_level_20_stores_it() {
    const TIME_MS: i64 = 1_800_000_000_000;
    const HOUR_MS: i64 = 3_600_000;
    let after_step = |step_ms: i64| {
        let limits = StepLimits::new(900_000, 24 * HOUR_MS);
        let mut trusted = TrustedTime::new(TIME_MS);
        trusted.handle_time(0, TIME_MS + step_ms, limits);
        trusted.handle_time(5_000, TIME_MS + step_ms + 5_000, limits);
        trusted
    };
    let values = [
        ("believed", after_step(0)),
        ("ahead", after_step(2 * HOUR_MS)),
        ("behind", after_step(-HOUR_MS)),
    ];
    let parse = |bytes: &[u8]| {
        let name = str::from_utf8(bytes).ok();
        name.and_then(TrustedTime::parse).ok_or(DecodeError::new("no time"))
    };
    super::check(
        "trusted-time-20",
        &values,
        |trusted| trusted.to_string().into_bytes(),
        parse,
    );
}
