//! `cargo test` builds the program only because this test runs it; the client tests need it
//! (`tests/clients/applications/test_go_and_suites.py`).

use std::process::Command;

#[test]
fn without_a_broker_it_asks_for_one() {
    let program = env!("CARGO_BIN_EXE_millrace-compat");
    let done = Command::new(program).output().expect("the program runs");
    assert!(!done.status.success());
    assert!(String::from_utf8_lossy(&done.stderr).contains("HOST:PORT"));
}
