//! Each client of the harness drives the floor server, and every record of its schedule is
//! acknowledged.

use std::{
    io::{BufRead, BufReader},
    path::Path,
    process::{Command, Stdio},
};

const BINARY: &str = env!("CARGO_BIN_EXE_millrace-bench");

fn acknowledged(client: &str) -> Option<u64> {
    let dir = std::env::temp_dir().join(format!("millrace-bench-{client}-{}", std::process::id()));
    let mut floor = Command::new(BINARY)
        .args(["floor-server", "--dir"])
        .arg(dir.join("floor"))
        .stdout(Stdio::piped())
        .spawn()
        .expect("the floor server starts");
    let mut ready = String::new();
    let output = floor.stdout.take().expect("it is piped");
    BufReader::new(output).read_line(&mut ready).expect("it says its port");
    let address = ready.split_whitespace().last().expect("an address");
    let done = Command::new(BINARY)
        .args(["run", "--target", address, "--client", client, "--rate", "500"])
        .args(["--warm-up", "1", "--seconds", "2", "--out"])
        .arg(&dir)
        .output()
        .expect("it runs");
    floor.kill().expect("it still ran");
    floor.wait().expect("it ends");
    let count = count_in(&dir.join("default-target-1.json"));
    std::fs::remove_dir_all(&dir).expect("removed");
    assert!(count.is_some(), "{done:?}");
    count
}

fn count_in(result: &Path) -> Option<u64> {
    let result: serde_json::Value = serde_json::from_slice(&std::fs::read(result).ok()?).ok()?;
    result["produce"]["count"].as_u64()
}

#[test]
fn own() {
    assert_eq!(acknowledged("own"), Some(1000));
}

#[test]
fn millrace() {
    assert_eq!(acknowledged("millrace"), Some(1000));
}

#[cfg(feature = "rdkafka")]
#[test]
fn librdkafka() {
    assert_eq!(acknowledged("librdkafka"), Some(1000));
}
