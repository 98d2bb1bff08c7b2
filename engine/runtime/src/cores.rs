//! The cores that threads run on.

use std::io;

use rustix::thread::{CpuSet, sched_setaffinity};

/// These cores, as `sched_setaffinity` takes them.
#[must_use]
pub fn set_of(cores: &[usize]) -> CpuSet {
    let mut set = CpuSet::new();
    cores.iter().for_each(|core| set.set(*core));
    set
}

/// Puts this thread on these cores; an empty list changes nothing.
pub(crate) fn set_affinity(cores: &[usize]) -> io::Result<()> {
    if !cores.is_empty() {
        sched_setaffinity(None, &set_of(cores))?;
    }
    Ok(())
}
