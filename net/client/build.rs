//! Chooses the driver's backend. With `--cfg millrace_portable` it makes only POSIX calls, which is
//! how other systems than Linux get it. `MILLRACE_CLIENT_PORTABLE=1` selects it on Linux, for tests.

use std::env;

fn main() {
    println!("cargo::rustc-check-cfg=cfg(millrace_portable)");
    println!("cargo::rerun-if-env-changed=MILLRACE_CLIENT_PORTABLE");
    let is = |name, value| env::var(name).is_ok_and(|found| found == value);
    if !is("CARGO_CFG_TARGET_OS", "linux") || is("MILLRACE_CLIENT_PORTABLE", "1") {
        println!("cargo::rustc-cfg=millrace_portable");
    }
}
