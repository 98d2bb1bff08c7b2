//! Which producers a partition forgets: those that have expired, and when it is full the idle ones of the user with the
//! most. A producer with an open transaction is never forgotten.

use std::cmp::Reverse;

use super::ProducerStates;
use crate::{
    log::producer_owners::{ProducerOwner, User},
    types::{Offset, ProducerId},
};

/// Producers that a partition remembers. From this limit on, an idle producer of the user with the most producers
/// makes room for a new one. If there is none, a leader refuses the new producers of a user who has half of all.
pub(crate) const PRODUCERS_MAX: usize = 100_000;
/// From this number on, a leader refuses those of all users.
const ADMITTED_MAX: usize = PRODUCERS_MAX + PRODUCERS_MAX / 16;
/// A follower or a replay can refuse nothing, and so forgets any producer here. No leader admits that many.
pub(super) const NOTED_MAX: usize = PRODUCERS_MAX + PRODUCERS_MAX / 8;
/// Producers examined for the one that has been idle longest.
const LOOKS: usize = 32;

impl ProducerStates {
    /// The users with producers here, each with their number; `None` for those without a user.
    pub fn users(&self) -> impl Iterator<Item = (Option<User>, usize)> {
        self.owners.users()
    }

    /// Number of a user's producers.
    #[must_use]
    pub(crate) fn len_of(&self, user: Option<User>) -> usize {
        self.owners.len_of(user)
    }

    /// Forgets producers that last wrote before the time that `before_ms` gives for their user.
    pub fn expire(&mut self, before_ms: impl Fn(Option<User>) -> i64) {
        let Some(latest) = self.users().map(|(user, _)| before_ms(user)).max() else {
            return;
        };
        let idle = self.iter().filter(|(_, e)| e.last_written_ms < latest);
        let expired = idle.filter(|(id, e)| {
            let place = &self.places[id];
            !place.is_held && e.last_written_ms < before_ms(place.user)
        });
        let gone: Vec<ProducerId> = expired.map(|(id, _)| id).collect();
        gone.into_iter().for_each(|id| self.remove(id));
    }

    /// Assigns a producer that has no user yet to the user who has just written with it, and
    /// returns that user. Needs no lookup while all producers have a user.
    pub fn claim(&mut self, id: ProducerId, user: impl FnOnce() -> User) -> Option<User> {
        if id < 0 || self.len_of(None) == 0 {
            return None;
        }
        let place = self.places.get_mut(&id).filter(|place| place.user.is_none())?;
        let last_offset = self.entries.get(place.index)?.1.last_offset();
        let user = Some(user());
        (place.user, place.is_queued) = (user, true);
        self.leave(ProducerOwner::of(id, None));
        self.owners.enter(ProducerOwner::of(id, user), id, last_offset);
        user
    }

    /// Whether a leader may take a new producer of `user`. It may forget one that last wrote before `before_ms` for
    /// that.
    pub(crate) fn make_room(&mut self, user: Option<User>, before_ms: i64) -> bool {
        let has_half = 2 * self.len_of(user) >= self.len();
        let max = if has_half { PRODUCERS_MAX } else { ADMITTED_MAX };
        self.len() < max || self.forget_idlest(before_ms, false)
    }

    /// As [`forget_idlest_of`](Self::forget_idlest_of) the user with most producers here.
    pub(crate) fn forget_idlest(&mut self, before_ms: i64, must_forget: bool) -> bool {
        let largest = self.owners.largest();
        largest.is_some_and(|owner| self.forget_idlest_owned_by(owner, before_ms, must_forget))
    }

    /// Forgets the user's producer that has been idle longest, if it is among the first 32 of the
    /// queue and last wrote before `before_ms`. If not, forgets none, or with `must_forget` one that
    /// has been idle for long. Returns whether one was forgotten. Among producers without a user,
    /// the ids tell which were given to the same user, and the largest such set loses one.
    pub(crate) fn forget_idlest_of(&mut self, user: Option<User>, before_ms: i64, must_forget: bool) -> bool {
        let owner = user.map(ProducerOwner::User).or_else(|| self.owners.largest_tag());
        owner.is_some_and(|owner| self.forget_idlest_owned_by(owner, before_ms, must_forget))
    }

    fn forget_idlest_owned_by(&mut self, owner: ProducerOwner, before_ms: i64, must_forget: bool) -> bool {
        let Some(queue) = self.owners.queue(owner) else {
            return false;
        };
        let mut looks = 0;
        while let Some(Reverse((then, id))) = queue.pop() {
            let place = self.places.get_mut(&id);
            let Some(place) = place.filter(|place| ProducerOwner::of(id, place.user) == owner) else {
                continue;
            };
            if place.is_held {
                place.is_queued = false;
                continue;
            }
            let Some((_, entry)) = self.entries.get(place.index) else {
                continue;
            };
            let marker = place.marker.and_then(|index| self.markers.get(index));
            let last_offset = marker.map_or(Offset(-1), |(_, m)| m.offset).max(entry.last_offset());
            if looks < LOOKS && last_offset > then {
                queue.push(Reverse((last_offset, id)));
                looks += 1;
            } else if must_forget || looks < LOOKS && entry.last_written_ms < before_ms {
                self.remove(id);
                return true;
            } else {
                queue.push(Reverse((then, id)));
                break;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        format::batch::BatchHeader,
        log::{producer_state::tests::header, tagged_producer_id},
    };

    fn untagged_queue_len(states: &mut ProducerStates) -> usize {
        let queue = states.owners.queue(ProducerOwner::Tag(0));
        queue.expect("some producers have no tag").len()
    }

    #[test]
    fn the_producer_idle_longest_is_forgotten() {
        let mut states = ProducerStates::default();
        let by = |producer_id, offset| BatchHeader {
            producer_id,
            ..header(0, offset as i32, 1, offset)
        };
        for id in 0..100 {
            states.note(&by(id, id), id);
        }
        for id in 0..50 {
            states.note(&by(id, 100 + id), 100 + id);
        }
        // The first 32 have written since: they go back to the queue.
        assert!(!states.forget_idlest(i64::MAX, false));
        for idlest in 50..100 {
            assert!(states.get(idlest).is_some());
            assert!(states.forget_idlest(i64::MAX, false) && states.get(idlest).is_none());
        }
        assert!(states.forget_idlest(i64::MAX, false) && states.get(0).is_none());
        // Where all write all the time, the first after the 32 examined ones is forgotten.
        for id in 1..50 {
            states.note(&by(id, 200 + id), 200 + id);
        }
        assert!(states.forget_idlest(i64::MAX, true) && states.get(33).is_none());
        assert_eq!(states.len(), 48);
        assert_eq!(untagged_queue_len(&mut states), 48);
        // A new producer is not the idlest.
        let mut few = ProducerStates::default();
        for (id, at) in [(1, 1), (1, 5), (2, 6)] {
            few.note(&by(id, at), at);
        }
        assert!(few.forget_idlest(i64::MAX, false) && few.get(2).is_some());
    }

    #[test]
    fn a_full_partition_forgets_only_idle_producers_of_the_user_with_most() {
        let (few, many) = (User::named("User:few"), User::named("User:many"));
        let mut states = ProducerStates::default();
        // 0 is from before a restart, 1 is the only one of its user.
        for producer_id in 0..PRODUCERS_MAX as i64 + 10 {
            assert!(states.make_room(Some(many), 1));
            states.note(
                &BatchHeader {
                    producer_id,
                    ..header(0, 0, 1, producer_id)
                },
                0,
            );
            if producer_id > 0 {
                states.claim(producer_id, || if producer_id == 1 { few } else { many });
            }
        }
        assert_eq!(states.len(), PRODUCERS_MAX);
        assert!(states.knows(0) && states.knows(1) && !states.knows(11) && states.knows(12));
        assert!(!states.make_room(Some(many), 0), "all have just written");
        assert!(states.make_room(Some(few), 0));
        assert_eq!(states.len(), PRODUCERS_MAX);
        assert_eq!(states.claim(1, || many), None, "it has a user");
        assert!(untagged_queue_len(&mut states) <= 2);
    }

    #[test]
    fn a_full_partition_tells_users_apart_without_claims() {
        let id_of = |number| tagged_producer_id(number, if number == 1 { "User:few" } else { "User:many" });
        let mut followed = ProducerStates::default();
        for number in 0..NOTED_MAX as i64 + 10 {
            let header = BatchHeader {
                producer_id: id_of(number),
                ..header(0, 0, 1, number)
            };
            followed.note(&header, 0);
        }
        let checkpoint = followed.iter().map(|(id, entry)| (id, entry.clone()));
        let mut restarted = ProducerStates::from_iter(checkpoint);
        assert!(restarted.forget_idlest(i64::MAX, false));
        assert!(!restarted.knows(id_of(11)));
        for states in [followed, restarted] {
            assert!(states.knows(id_of(1)));
            assert!(!states.knows(id_of(10)));
            assert!(states.knows(id_of(12)));
        }
    }
}
