//! Administrative commands, as AdminCommand has them and as DescribeConfigs did, and their responses.

use bytes::Bytes;
use millrace_broker::{
    commands::{self, released},
    kafka::common::commands::AdminCommand,
};
use millrace_net::kafka::messages::{
    AdminCommandRequest, DescribeConfigsResponse,
    describe_configs::{DescribeConfigsResourceResult, DescribeConfigsResult},
};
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
    let label = |request: &AdminCommandRequest| AdminCommand::decode(request).ok().map(|command| command.label());
    let old = released::request(&request, Some(1)).ok();
    let converted = old.as_ref().and_then(released::command_in).map(|again| label(&again));
    if let (Some(direct), Some(converted)) = (label(&request), converted) {
        assert_eq!(Some(direct), converted);
    }
    let config = DescribeConfigsResourceResult {
        value: Some((&*String::from_utf8_lossy(&request.arguments)).into()),
        ..Default::default()
    };
    let result = DescribeConfigsResult {
        configs: vec![config],
        ..Default::default()
    };
    let response = DescribeConfigsResponse {
        results: vec![result],
        ..Default::default()
    };
    let _ = commands::result::<Value>(released::outcome(&request, &response));
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let sound = [
        r#"mirror {"name":"dr","action":"create","spec":{"brokers":"a:1","topics":["t"]},"is_dry_run":false}"#,
        r#"mirror {"name":"dr","action":"verify","cursors":[{"topic":"t","partition":0,"offset":1,"until":null}]}"#,
        r#"restore {"url":"file:///a","action":{"metadata":{"cluster_id":null,"is_dry_run":true}}}"#,
        r#"tier_status {"topic":"t"}"#,
        "limits {}",
        "set_aside {}",
        r#"set_aside_entries {"read":{"topic":"t","path":"set-aside/t/0.log","file":0,"chunk":1}}"#,
        "survival {}",
        r#"jobs {"group":"g"}"#,
        "usage {}",
        r#"schemas {"method":"GET","target":"/subjects"}"#,
        r#"cores {"has_load":true}"#,
        r#"change_cores {"topic":"t","action":"pin","cores":2}"#,
        r#"change_cores {"topic":"t","action":"release","partition":null}"#,
    ];
    for seed in sound {
        AdminCommand::decode(&request(seed.as_bytes())).expect("a sound command");
    }
    let responses = [
        r#"mirror {"Ok":[1]}"#,
        r#"restore {"Err":{"reason":"why","is_passing":true}}"#,
    ];
    sound.into_iter().chain(responses).map(Vec::from).collect()
}
