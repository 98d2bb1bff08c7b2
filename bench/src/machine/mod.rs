//! Loop devices, other programs and signals, for the commands that run as root.

#![cfg_attr(not(feature = "rdkafka"), expect(dead_code, reason = "only `faults` uses all of it"))]

pub(crate) mod disk;
pub(crate) mod host;
