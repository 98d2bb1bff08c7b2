//! The commands of release 0.2, which had no API for them, and sent them in DescribeConfigs. A broker
//! converts such a request to a command. A sender converts its command if the broker lacks
//! AdminCommand. These bytes are frozen, and no further command gets such a form.
//!
//! | command | the request's resource | the values in the response |
//! |---|---|---|
//! | `mirror` | type 100, with the arguments as its keys | `{"Ok": RESULT}` or `{"Err": REFUSAL}` |
//! | `restore` | type 101, with the arguments as its name | the same |
//! | `tier_status` | type 102, named as the topic | the result |
//! | `limits` | the broker, with the key `millrace.limits` | the result, beside any settings |
//!
//! JSON is cut into keys and values, because a protocol string has at most 32,767 bytes.

use bytes::Bytes;
use bytestring::ByteString;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        AdminCommandRequest, DescribeConfigsRequest, DescribeConfigsResponse,
        describe_configs::{DescribeConfigsResource, DescribeConfigsResourceResult, DescribeConfigsResult},
    },
    wire::STRING_MAX,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{ARGUMENTS_BYTES_MAX, CommandFailure, Outcome};

/// The version of DescribeConfigs in which commands are sent.
pub const VERSION: i16 = 4;

const MIRROR: &str = "mirror";
const RESTORE: &str = "restore";
const TIER_STATUS: &str = "tier_status";
const LIMITS: &str = "limits";

const BROKER_TYPE: i8 = 4;
const MIRROR_TYPE: i8 = 100;
const RESTORE_TYPE: i8 = 101;
const TIER_STATUS_TYPE: i8 = 102;
const LIMITS_KEY: &str = "millrace.limits";
const SOURCE_DEFAULT: i8 = 5;

#[derive(Serialize, Deserialize)]
struct Refusal {
    reason: String,
    is_passing: bool,
}

fn pieces(json: &[u8]) -> Vec<ByteString> {
    let json = String::from_utf8_lossy(json);
    let (mut rest, mut pieces) = (&*json, Vec::new());
    while !rest.is_empty() {
        let (piece, later) = rest.split_at(rest.floor_char_boundary(STRING_MAX));
        pieces.push(piece.into());
        rest = later;
    }
    pieces
}

/// Stops at the first piece beyond the limit of arguments, for which the command is refused.
fn joined(pieces: &[ByteString]) -> Bytes {
    let mut json = Vec::new();
    for piece in pieces {
        json.extend_from_slice(piece.as_bytes());
        if json.len() > ARGUMENTS_BYTES_MAX {
            break;
        }
    }
    json.into()
}

/// The command that a request stands for as a whole.
pub fn command_in(request: &DescribeConfigsRequest) -> Option<AdminCommandRequest> {
    let [resource] = &request.resources[..] else {
        return None;
    };
    let (name, arguments) = match resource.resource_type {
        MIRROR_TYPE => (
            MIRROR,
            joined(resource.configuration_keys.as_deref().unwrap_or_default()),
        ),
        RESTORE_TYPE => (RESTORE, resource.resource_name.as_bytes().clone()),
        TIER_STATUS_TYPE => (TIER_STATUS, super::json(&json!({"topic": &*resource.resource_name}))),
        _ => return None,
    };
    Some(super::request(name, arguments))
}

/// The response to a request that [has a command](command_in).
pub(crate) fn response(request: &DescribeConfigsRequest, outcome: Outcome) -> DescribeConfigsResponse {
    let mut result = DescribeConfigsResult {
        resource_type: MIRROR_TYPE,
        ..Default::default()
    };
    let tier_status = (request.resources.first()).filter(|resource| resource.resource_type == TIER_STATUS_TYPE);
    let json = match (tier_status, outcome) {
        (Some(resource), outcome) => {
            (result.resource_type, result.resource_name) = (TIER_STATUS_TYPE, resource.resource_name.clone());
            outcome
                .inspect_err(|failure| result.error_code = failure.code)
                .unwrap_or_default()
        }
        (None, Ok(json)) => [br#"{"Ok":"#, &json[..], b"}"].concat().into(),
        (None, Err(CommandFailure { reason, is_passing, .. })) => {
            super::json(&Err::<(), _>(Refusal { reason, is_passing }))
        }
    };
    let config = |piece| DescribeConfigsResourceResult {
        value: Some(piece),
        ..Default::default()
    };
    result.configs = pieces(&json).into_iter().map(config).collect();
    DescribeConfigsResponse {
        results: vec![result],
        ..Default::default()
    }
}

/// Adds the outcome of `limits` to a response with settings, if its request asks this node for them.
pub(crate) async fn add_limits(
    (request, response): (&DescribeConfigsRequest, &mut DescribeConfigsResponse),
    is_this_node: impl Fn(&ByteString) -> bool,
    run: impl AsyncFnOnce(AdminCommandRequest) -> Outcome,
) {
    let asking = request.resources.iter().find(|resource| {
        resource.resource_type == BROKER_TYPE
            && (resource.configuration_keys.iter().flatten()).any(|key| key == LIMITS_KEY)
            && is_this_node(&resource.resource_name)
    });
    let Some(asking) = asking else { return };
    let mut results = response.results.iter_mut();
    let Some(result) = results.find(|r| r.resource_type == BROKER_TYPE && r.resource_name == asking.resource_name)
    else {
        return;
    };
    match run(super::request(LIMITS, Bytes::from_static(b"{}"))).await {
        Ok(json) => result.configs.push(DescribeConfigsResourceResult {
            name: ByteString::from_static(LIMITS_KEY),
            value: Some(String::from_utf8_lossy(&json).into_owned().into()),
            read_only: true,
            config_source: SOURCE_DEFAULT,
            ..Default::default()
        }),
        Err(failure) => (result.error_code, result.error_message) = (failure.code, Some(failure.reason.into())),
    }
}

fn unknown(command: &AdminCommandRequest) -> CommandFailure {
    let problem = match &*command.name {
        MIRROR => "that broker has no mirrors".to_owned(),
        RESTORE => "a broker cannot restore".to_owned(),
        name => format!("that broker has no command {name:?}"),
    };
    let reason = format!("{problem}: it is not Millrace, or an older version. In that case, upgrade it");
    CommandFailure::lasting(ResponseError::UnsupportedVersion, reason)
}

/// The request for a broker without AdminCommand. `limits` needs that broker's id.
///
/// # Errors
/// The command came after release 0.2.
pub fn request(command: &AdminCommandRequest, broker: Option<i32>) -> Result<DescribeConfigsRequest, CommandFailure> {
    let arguments = &command.arguments;
    let (resource_type, name, configuration_keys) = match (&*command.name, broker) {
        (MIRROR, _) => (MIRROR_TYPE, String::new(), Some(pieces(arguments))),
        (RESTORE, _) => (
            RESTORE_TYPE,
            String::from_utf8_lossy(arguments).into(),
            Some(Vec::new()),
        ),
        (TIER_STATUS, _) => {
            let arguments: Value = serde_json::from_slice(arguments).unwrap_or_default();
            (
                TIER_STATUS_TYPE,
                arguments["topic"].as_str().unwrap_or_default().into(),
                None,
            )
        }
        (LIMITS, Some(id)) => (BROKER_TYPE, id.to_string(), Some(vec![LIMITS_KEY.into()])),
        _ => return Err(unknown(command)),
    };
    let resource = DescribeConfigsResource {
        resource_type,
        resource_name: name.into(),
        configuration_keys,
    };
    Ok(DescribeConfigsRequest {
        resources: vec![resource],
        ..Default::default()
    })
}

/// Reads the response to a command's [`request`].
pub fn outcome(command: &AdminCommandRequest, response: &DescribeConfigsResponse) -> Outcome {
    let configs = response.results.iter().flat_map(|result| &result.configs);
    let configs = configs.filter(|config| command.name != LIMITS || config.name == LIMITS_KEY);
    let json: String = configs.filter_map(|config| config.value.as_deref()).collect();
    if matches!(&*command.name, MIRROR | RESTORE) {
        let outcome: Result<Value, Refusal> = serde_json::from_str(&json).map_err(|_| unknown(command))?;
        return outcome
            .map(|result| super::json(&result))
            .map_err(|Refusal { reason, is_passing }| CommandFailure {
                // These refusals have no code.
                code: ResponseError::UnknownServerError.code(),
                reason,
                is_passing,
            });
    }
    match response.results.iter().find(|result| result.error_code != 0) {
        Some(failed) => Err(CommandFailure {
            code: failed.error_code,
            reason: failed.error_message.as_deref().unwrap_or_default().into(),
            is_passing: false,
        }),
        None if json.is_empty() => Err(unknown(command)),
        None => Ok(json.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(name: &'static str, arguments: &Value) -> AdminCommandRequest {
        crate::commands::request(name, crate::commands::json(arguments))
    }

    #[test]
    fn commands_and_results_longer_than_a_string_pass_unchanged() {
        let long = json!({"topic": "é".repeat(STRING_MAX)});
        let short = json!({"topic": "a\"b"});
        for command in [
            command(MIRROR, &long),
            command(RESTORE, &short),
            command(TIER_STATUS, &short),
        ] {
            let sent = request(&command, None).expect("it is released");
            assert_eq!(command_in(&sent).as_ref(), Some(&command));
            let result = Ok(crate::commands::json(&long));
            let told = response(&sent, result.clone());
            let mut values = told.results[0].configs.iter().flat_map(|config| &config.value);
            assert!(values.all(|value| value.len() <= STRING_MAX));
            assert_eq!(outcome(&command, &told), result);
        }
    }

    #[test]
    fn a_refusal_keeps_its_reason_and_whether_it_passes() {
        let command = command(MIRROR, &json!({}));
        let failure = CommandFailure {
            is_passing: true,
            ..CommandFailure::lasting(ResponseError::UnknownServerError, "soon")
        };
        let told = response(&request(&command, None).expect("it is released"), Err(failure.clone()));
        let json = told.results[0].configs[0].value.as_deref();
        assert_eq!(json, Some(r#"{"Err":{"reason":"soon","is_passing":true}}"#));
        assert_eq!(outcome(&command, &told), Err(failure));
    }

    #[test]
    fn a_broker_that_ignores_a_command_does_not_have_it() {
        let is_unknown = |failure: CommandFailure| failure.is_unknown();
        assert!(request(&command("set_aside", &json!({})), Some(1)).is_err_and(is_unknown));
        for name in [MIRROR, RESTORE, LIMITS] {
            let told = outcome(&command(name, &json!({})), &DescribeConfigsResponse::default());
            assert!(told.is_err_and(is_unknown), "{name}");
        }
    }

    #[test]
    fn no_more_is_joined_than_shows_that_the_arguments_are_too_long() {
        let piece = ByteString::from("x".repeat(STRING_MAX));
        let length = joined(&vec![piece; 1_000]).len();
        assert!((ARGUMENTS_BYTES_MAX + 1..=ARGUMENTS_BYTES_MAX + STRING_MAX).contains(&length));
    }
}
