//! Long responses: each shard builds one at a time, and serves other requests meanwhile. They wait
//! while unread responses take too much memory.

use std::{
    cell::Cell,
    rc::Rc,
    time::{Duration, Instant},
};

use futures_lite::future;
use millrace_engine::sync::Budget;

use super::response_memory::UnreadResponses;

/// Elements of a response that does not wait for longer ones.
const SHORT: usize = 2_000;

/// Time that a long response is built without a pause.
const SLICE: Duration = Duration::from_millis(2);

/// Longest wait for the memory of unread responses. Clients that do not read are disconnected in
/// half of that time; one that reads a huge response slowly must not hold up the others for long.
const PATIENCE: Duration = Duration::from_millis(400);

/// Time without such waits after one in vain.
const TRUCE: Duration = Duration::from_secs(1);

/// The turn to build a long response.
pub struct LongResponses {
    turn: Rc<Budget>,
    unread: Rc<UnreadResponses>,
    /// When a response last waited for that memory in vain.
    gave_up: Cell<Option<Instant>>,
}

impl LongResponses {
    /// Responses that clients read from this memory.
    #[must_use]
    pub fn new(unread: Rc<UnreadResponses>) -> Self {
        Self {
            turn: Budget::new(1),
            unread,
            gave_up: Cell::new(None),
        }
    }

    /// Waits until clients have read enough. If one has waited in vain, the next ones do not wait
    /// for a while: they would wait one after the other.
    async fn wait_for_readers(&self) {
        if self.gave_up.get().is_some_and(|at| at.elapsed() < TRUCE) {
            return;
        }
        let read = async {
            self.unread.wait_uncrowded().await;
            None
        };
        let late = async {
            millrace_runtime::sleep(PATIENCE).await;
            Some(Instant::now())
        };
        self.gave_up.set(future::or(read, late).await);
    }

    /// Makes one part of a response of each item. `elements` is the size of the whole response.
    pub async fn build<T, R>(
        &self,
        elements: usize,
        items: impl IntoIterator<Item = T>,
        mut make: impl FnMut(T) -> R,
    ) -> Vec<R> {
        if elements <= SHORT {
            return items.into_iter().map(make).collect();
        }
        let _turn = self.turn.acquire(1).await;
        self.wait_for_readers().await;
        let (mut made, mut begun) = (Vec::new(), Instant::now());
        for item in items {
            made.push(make(item));
            if begun.elapsed() >= SLICE {
                millrace_runtime::yield_now().await;
                begun = Instant::now();
            }
        }
        made
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;
    use crate::kafka::limits::response_memory::ConnectionUnread;

    #[test]
    fn long_responses_are_built_one_after_the_other_while_short_ones_are_served() {
        let test = async {
            let unread = UnreadResponses::new(1_000);
            let (responses, log) = (LongResponses::new(unread), &RefCell::new(Vec::new()));
            let build = |name: &'static str, elements| {
                let make = move |_| {
                    std::thread::sleep(SLICE);
                    log.borrow_mut().push(name);
                };
                responses.build(elements, 0..3, make)
            };
            let long = future::zip(build("first", SHORT + 1), build("second", SHORT + 1));
            future::zip(long, build("short", SHORT)).await;
            let order = log.take();
            assert_eq!(order[..4], ["first", "short", "short", "short"]);
            assert_eq!(order[4..], ["first", "first", "second", "second", "second"]);
        };
        millrace_runtime::block_on(test).expect("an io_uring");
    }

    #[test]
    fn a_long_response_waits_until_clients_have_read_others_but_not_for_ever() {
        let test = async {
            let unread = UnreadResponses::new(1_000);
            let responses = LongResponses::new(Rc::clone(&unread));
            let connection = ConnectionUnread::new(&unread, &Rc::default());
            connection.add(3_001);
            let took = async |elements| {
                let began = Instant::now();
                responses.build(elements, [()], |()| ()).await;
                began.elapsed()
            };
            let read = async {
                millrace_runtime::sleep(PATIENCE / 4).await;
                connection.remove(1);
            };
            let ((short, long), ()) = future::zip(async { (took(SHORT).await, took(SHORT + 1).await) }, read).await;
            assert!(short < PATIENCE / 4 && (PATIENCE / 4..PATIENCE).contains(&long));
            connection.add(1);
            assert!(took(SHORT + 1).await >= PATIENCE);
            assert!(took(SHORT + 1).await < PATIENCE, "one wait in vain is enough");
        };
        millrace_runtime::block_on(test).expect("an io_uring");
    }
}
