//! Keeps the process from ending while a dropped async producer still delivers records.
//!
//! Its drop must not block the runtime's thread, and a runtime does not finish its tasks when `main` returns. So the
//! wait is in a handler of `exit`, while the keeper's standby thread does the work.

use std::{
    ffi::c_int,
    mem,
    sync::{Arc, Mutex, Once, PoisonError, Weak},
};

use super::shared::DriverShared;
use crate::network::Machine;

// SAFETY: this is the signature of ISO C, and any function without arguments may be registered.
unsafe extern "C" {
    safe fn atexit(handler: extern "C" fn()) -> c_int;
}

trait Delivering: Send + Sync {
    fn wait(&self);
}

impl<M: Machine> Delivering for DriverShared<M> {
    fn wait(&self) {
        self.wait_for_delivery();
    }
}

/// The abandoned machines. Their keepers own them, and drop them when they have finished.
static ABANDONED: Mutex<Vec<Weak<dyn Delivering>>> = Mutex::new(Vec::new());

/// Makes the end of the process wait for an abandoned machine.
pub(super) fn wait_for<M: Machine>(shared: &Arc<DriverShared<M>>) {
    static REGISTRATION: Once = Once::new();
    REGISTRATION.call_once(|| assert_eq!(atexit(wait_for_all), 0, "no memory for a handler of exit"));
    let mut abandoned = ABANDONED.lock().unwrap_or_else(PoisonError::into_inner);
    abandoned.retain(|other| other.strong_count() > 0);
    abandoned.push(Arc::downgrade(shared) as Weak<dyn Delivering>);
}

extern "C" fn wait_for_all() {
    let abandoned = mem::take(&mut *ABANDONED.lock().unwrap_or_else(PoisonError::into_inner));
    abandoned.iter().filter_map(Weak::upgrade).for_each(|one| one.wait());
}
