//! Whether a follower outside the ISR gains on its leader.

/// The progress of one follower, until it is in sync.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct CatchUp {
    /// The start of the current period, ms, and the follower's lag then, in offsets.
    period: Option<(i64, i64)>,
    /// The lag has not shrunk in some period.
    pub(super) is_starved: bool,
}

impl CatchUp {
    /// Notes the lag after a response.
    pub(super) fn note(&mut self, lag: i64, now_ms: i64, period_ms: i64) {
        if let Some((began_ms, before)) = self.period {
            if now_ms - began_ms < period_ms {
                return;
            }
            self.is_starved |= lag >= before.max(1);
        }
        self.period = Some((now_ms, lag));
    }

    /// Notes that the follower may have been away, which says nothing about its rate.
    pub(super) fn interrupt(&mut self) {
        self.period = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_is_starved_once_its_lag_has_not_shrunk_for_a_period_without_interruption() {
        let mut catch_up = CatchUp::default();
        for (lag, now_ms) in [(500, 0), (900, 99), (499, 100)] {
            catch_up.note(lag, now_ms, 100);
        }
        catch_up.interrupt();
        catch_up.note(5_000, 1_000, 100);
        assert!(!catch_up.is_starved);
        catch_up.note(5_000, 1_100, 100);
        catch_up.note(10, 1_200, 100);
        assert!(catch_up.is_starved);
    }
}
