//! Rewords the errors of `millrace-client` for the commands, so that they name flags and other
//! commands.

use std::io;

use millrace_broker::commands::{Operation, denial};
use millrace_client::{
    Error, ResponseError,
    consumer::ConsumeError,
    requests::{ClientError, error::explain},
};

pub(crate) fn explained(error: Error) -> ClientError {
    let copy = |source: &io::Error| io::Error::new(source.kind(), source.to_string());
    match error {
        Error::Consume(error) => explained_of_consumer(error),
        Error::UnknownTopic { topic } => ClientError::UnknownTopic(topic.into()),
        Error::TimedOut { cause: Some(cause), .. } => explained(*cause),
        Error::Connect { address, source } => ClientError::Connect {
            address,
            source: copy(&source),
        },
        Error::Disconnected { address, source } => ClientError::Io {
            address,
            source: copy(&source),
        },
        Error::Broker { code, about, message } => ClientError::Refused(match ResponseError::from_code(code) {
            Some(ResponseError::InconsistentGroupProtocol) if message.is_none() => format!(
                "{about}: its members are no consumers, or share partitions neither by `range` nor by \
                 `cooperative-sticky`: read with another group, or with --share if it is a share group"
            ),
            _ => {
                // Read implies whatever else a consumer needs. `produce` words its own denials.
                let message = message.map(Into::into).or_else(|| denial(code, Operation::Read));
                format!("{about}: {}", explain(code, message.as_ref()))
            }
        }),
        other => ClientError::Refused(other.to_string()),
    }
}

fn explained_of_consumer(error: ConsumeError) -> ClientError {
    match error {
        ConsumeError::Stalled {
            leader: Some(broker),
            cause,
            ..
        } => match cause.map(|cause| explained(*cause)) {
            Some(ClientError::Connect { address, source }) => ClientError::Advertised {
                broker,
                address,
                source,
            },
            Some(error) => error,
            None => ClientError::Refused(format!("broker {broker} does not answer fetches")),
        },
        ConsumeError::Stalled { topic, partition, .. } => ClientError::NoLeader {
            topic: topic.into(),
            partition,
        },
        ConsumeError::NoCoordinator { group, cause, .. } => match cause {
            Some(cause) if matches!(*cause, Error::Connect { .. }) => explained(*cause),
            _ => ClientError::NoCoordinator(group.into()),
        },
        ConsumeError::UnknownPartition {
            topic,
            partition,
            count,
        } => ClientError::UnknownPartition {
            topic: topic.into(),
            partition,
            count,
        },
        ConsumeError::Malformed {
            topic,
            partition,
            reason,
            ..
        }
        | ConsumeError::Damaged {
            topic,
            partition,
            reason,
            ..
        } => ClientError::Refused(format!(
            "partition {partition} of topic {topic} has records that cannot be read: {reason}"
        )),
        other => ClientError::Refused(other.to_string()),
    }
}
