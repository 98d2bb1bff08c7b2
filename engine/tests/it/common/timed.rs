//! Tests of rates and latencies, in virtual time.

use std::{cell::RefCell, rc::Rc, time::Duration};

use bytes::Bytes;
use millrace_engine::{
    disk::sim::{Process, SimHost},
    host::Host,
    kafka_batch::{self, NewRecord},
};

pub(crate) const MS: Duration = Duration::from_millis(1);
/// Turns of the executor in each millisecond: more than a disk operation takes.
const TURNS: usize = 24;

/// Runs a test, and moves the clock in steps of a millisecond.
pub(crate) fn run<T: 'static>(test: impl AsyncFnOnce(SimHost) -> T + 'static) -> T {
    let host = SimHost::new();
    let result = Rc::new(RefCell::new(None));
    let on = host.clone();
    let out = Rc::clone(&result);
    host.spawn(async move { _ = out.replace(Some(test(on).await)) });
    let mut process = Process::new(&host);
    for _ in 0..60_000 {
        (0..TURNS).for_each(|_| process.turn());
        if let Some(result) = result.take() {
            return result;
        }
        host.advance(MS);
    }
    panic!("the test does not end within a minute");
}

pub(crate) fn batch(bytes: usize) -> Bytes {
    let record = NewRecord {
        value: Some(vec![1; bytes].into()),
        ..NewRecord::default()
    };
    kafka_batch::build(&[record], (-1, -1, -1))
}
