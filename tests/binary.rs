//! The program `millrace`. Cargo builds it for tests only because this package has an integration test, and the tests
//! of other packages and of `tests/clients/` start that build.

use std::process::Command;

#[test]
fn the_program_names_its_version() {
    let output = Command::new(env!("CARGO_BIN_EXE_millrace")).arg("--version").output();
    let stdout = String::from_utf8(output.expect("it starts").stdout).expect("it prints text");
    assert!(stdout.contains(env!("CARGO_PKG_VERSION")), "{stdout}");
}
