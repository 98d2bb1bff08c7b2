//! Administrative commands, and their results.

use bytes::Bytes;
use millrace_broker::{commands, kafka::common::commands::AdminCommand};
use millrace_net::kafka::messages::AdminCommandRequest;
use serde_json::Value;

/// The input is a name, a space and the arguments.
fn request(data: &[u8]) -> AdminCommandRequest {
    let mut parts = data.splitn(2, |byte| *byte == b' ');
    AdminCommandRequest {
        name: (&*String::from_utf8_lossy(parts.next().unwrap_or_default())).into(),
        arguments: Bytes::copy_from_slice(parts.next().unwrap_or_default()),
    }
}

pub(crate) fn run(data: &[u8]) {
    let request = request(data);
    let _ = AdminCommand::decode(&request).map(|command| command.label());
    let _ = commands::result::<Value>(Ok(request.arguments));
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let sound = [
        r#"mirror {"name":"dr","action":"create","spec":{"brokers":"a:1","topics":["t"]},"is_dry_run":false}"#,
        r#"mirror {"name":"dr","action":"verify","cursors":[{"topic":"t","partition":0,"offset":1,"until":null}]}"#,
        r#"restore {"url":"file:///a","action":{"metadata":{"cluster_id":null,"is_dry_run":true}}}"#,
        r#"tier_status {"topic":"t"}"#,
        "health {}",
        "limits {}",
        "set_aside {}",
        r#"set_aside_entries {"read":{"topic":"t","path":"set-aside/t/0.log","file":0,"chunk":1}}"#,
        r#"rules "list""#,
        r#"rules {"set":{"prefix":"a.","limits":{"min_durability":"written"},"lifted":["min-replicas"]}}"#,
        "survival {}",
        r#"clients {"topic":"t","limit":10}"#,
        r#"jobs {"group":"g"}"#,
        r#"lag {"group":"g","late_ms":1000}"#,
        "usage {}",
        r#"schemas {"method":"GET","target":"/subjects"}"#,
        r#"cores {"has_load":true}"#,
        r#"change_cores {"topic":"t","action":"pin","cores":2}"#,
        r#"change_cores {"topic":"t","action":"release","partition":null}"#,
    ];
    for seed in sound {
        AdminCommand::decode(&request(seed.as_bytes())).expect("a sound command");
    }
    sound.map(Vec::from).into()
}
