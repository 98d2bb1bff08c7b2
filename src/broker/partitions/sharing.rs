//! Divides the room of a response among its partitions.

/// The least share of a partition, bytes. Smaller ones would take too many disk requests.
pub(crate) const SHARE_MIN: usize = 128 << 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Sharing {
    /// Each partition takes what it can.
    InOrder,
    /// Each partition leaves a share for the later ones that have records.
    Even,
}

/// The room that is kept for the partitions that have yet to be read.
#[derive(Default)]
pub(super) struct Shares {
    share: usize,
    claims: std::vec::IntoIter<usize>,
    claimed: usize,
}

impl Shares {
    /// `readable` counts the bytes that a partition has for the reader.
    pub(super) fn even<T>(room: usize, partitions: &[T], readable: impl Fn(&T) -> usize) -> Self {
        let share = SHARE_MIN.max(room / partitions.len().max(1));
        let mut claims = Vec::new();
        let mut claimed = 0;
        for partition in partitions {
            if claimed >= room {
                break;
            }
            let claim = readable(partition).min(share);
            claims.push(claim);
            claimed += claim;
        }
        let claims = claims.into_iter();
        Self { share, claims, claimed }
    }

    /// The part of the remaining `room` that the next partition may take.
    pub(super) fn next(&mut self, room: usize) -> usize {
        self.claimed -= self.claims.next().unwrap_or(0);
        room.saturating_sub(self.claimed).max(self.share).min(room)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_with_a_backlog_share_the_room_and_leave_none_unused() {
        let taken_kib = |room_kib: usize, readable_kib: [usize; 4]| {
            let mut room = room_kib << 10;
            let mut shares = Shares::even(room, &readable_kib, |kib| kib << 10);
            readable_kib.map(|kib| {
                let taken = shares.next(room).min(kib << 10);
                room -= taken;
                taken >> 10
            })
        };
        assert_eq!(taken_kib(1_000, [5_000; 4]), [250; 4]);
        assert_eq!(taken_kib(1_000, [5_000, 0, 10, 20]), [970, 0, 10, 20]);
        assert_eq!(taken_kib(300, [5_000; 4]), [128, 128, 44, 0]);
    }
}
