//! The drivers that a test runs on. The tests of other crates include this file too.

use std::io::Write;

use millrace_runtime::IoDriver;

/// The drivers that this host allows. Each of the others is reported as skipped, past the capture of output.
pub(crate) fn allowed() -> Vec<IoDriver> {
    let thread = std::thread::current();
    let test = thread.name().unwrap_or_default();
    let mut allowed = Vec::new();
    for driver in IoDriver::ALL {
        match driver.refusal() {
            None => allowed.push(*driver),
            Some(refusal) => {
                let line = format!("SKIPPED {test}: on the driver {}, {refusal}\n", driver.name());
                std::io::stderr().write_all(line.as_bytes()).expect("it is open");
            }
        }
    }
    allowed
}
