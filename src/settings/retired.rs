//! Broker settings of earlier releases that no longer exist. A file that still has one starts the broker, with a
//! warning.

/// Each name, with what the broker does instead.
const RETIRED: &[(&str, &str)] = &[
    (
        "broker.clock.step.hold.ms",
        "a single broker counts ages only while it runs",
    ),
    (
        "broker.lease.without.quorum.max.ms",
        "a refused connection extends no lease",
    ),
];

/// The reason why a setting no longer exists.
pub(super) fn reason(name: &str) -> Option<&'static str> {
    let found = RETIRED.iter().find(|(retired, _)| *retired == name);
    found.map(|(_, reason)| *reason)
}
