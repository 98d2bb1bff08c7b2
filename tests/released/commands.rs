//! Programs that build commands as they did with 0.1 still compile.

use clap::Parser;
use millrace::{
    client::{ClientError, offsets::Place},
    command_line::{At, group::Group, topic::Topic},
};

#[derive(Parser)]
struct Program {
    #[command(flatten)]
    at: At,
}

#[test]
fn trim_and_seek_keep_their_fields() {
    let at = || Program::parse_from(["program", "--bootstrap", "127.0.0.1:no-port"]).at;
    let trim = Topic::Trim {
        name: "orders".to_owned(),
        partition: 0_i32,
        before: 10_i64,
        at: at(),
    };
    let seek = Group::Seek {
        group: "billing".to_owned(),
        topic: "orders".to_owned(),
        to: Place::End,
        at: at(),
    };
    for result in [trim.run(), seek.run()] {
        assert!(matches!(result, Err(ClientError::Address { .. })), "{result:?}");
    }
}
