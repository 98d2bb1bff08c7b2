//! Decides when a connection's peer has been silent for too long.
//!
//! QUIC's own timeout is at least three probe timeouts (RFC 9000, 10.1), and a pause of this process counts as a round
//! trip. It also cannot tell a connection that carries nothing from one whose packets are lost. So this module says when
//! a datagram is due, and a [`Watch`] judges the wait for it.

use std::time::Duration;

use millrace_load::{Health, Watch, WatchLimits};

/// Time between two looks at a connection.
pub(super) const LOOK: Duration = Duration::from_millis(WatchLimits::LINK.look_ms.unsigned_abs());
/// Silence after which a connection counts as lost.
pub(super) const LIMIT: Duration = Duration::from_millis(WatchLimits::LINK.timeout_ms.unsigned_abs());

/// What the peer has to send.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Expectation {
    /// A keep-alive or its acknowledgement, at every look.
    KeepAlives,
    /// Only the acknowledgements of what this side sends.
    Acknowledgements,
}

pub(super) struct Silence {
    expectation: Expectation,
    sent: u64,
    received: u64,
    /// Since when a datagram has been due.
    due_ms: Option<i64>,
    watch: Watch,
}

impl Silence {
    pub(super) fn new(expectation: Expectation) -> Self {
        Self {
            expectation,
            sent: 0,
            received: 0,
            due_ms: None,
            watch: Watch::new(WatchLimits::LINK, 0),
        }
    }

    /// Takes one look at the totals of the frames that were `sent` and need an acknowledgement, and of the datagrams
    /// that were `received`. `now_ms` counts from the start of the connection.
    pub(super) fn is_too_long(&mut self, sent: u64, received: u64, now_ms: i64) -> bool {
        let has_sent = std::mem::replace(&mut self.sent, sent) != sent;
        let has_received = std::mem::replace(&mut self.received, received) != received;
        self.due_ms = if has_received {
            // If a frame was sent after the last datagram arrived, a later look sees its retransmission.
            (self.expectation == Expectation::KeepAlives).then_some(now_ms)
        } else {
            self.due_ms.or(has_sent.then_some(now_ms))
        };
        let age_ms = self.due_ms.map_or(0, |due_ms| now_ms - due_ms);
        self.watch.look(age_ms, false, now_ms) == Health::Stopped
    }
}

#[cfg(test)]
mod tests {
    use super::{Expectation::*, *};

    #[test]
    fn silence_counts_from_the_first_look_at_which_a_datagram_is_due() {
        // One letter for each look: something was `s`ent, `r`eceived, `b`oth, or nothing.
        for (expectation, looks, lost_at) in [
            (KeepAlives, "b....", Some(3)),
            (KeepAlives, "b..r..r..", None),
            (Acknowledgements, "b.........", None),
            (Acknowledgements, "b....s....", Some(8)),
            (Acknowledgements, "bs..r.....", None),
            (Acknowledgements, "bsssss", Some(4)),
        ] {
            let mut silence = Silence::new(expectation);
            let mut sent = 0;
            let mut received = 0;
            let mut now_ms = 0;
            let found = looks.chars().position(|look| {
                sent += u64::from("sb".contains(look));
                received += u64::from("rb".contains(look));
                now_ms += WatchLimits::LINK.look_ms;
                silence.is_too_long(sent, received, now_ms)
            });
            assert_eq!(found, lost_at, "{expectation:?} {looks}");
        }
    }
}
