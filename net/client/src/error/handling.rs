//! What a service should do after an error.

use super::{ConsumeError, Error};

/// The advice of [`Error::handling`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Handling {
    /// Log it and go on with the next record. The client has recovered and nothing is lost, though
    /// records may come again.
    GoOn,
    /// Make the same call again, since the cause may be temporary.
    Retry,
    /// Stop, unless the service handles this very error. The cause is permanent, or going on would
    /// leave a record unwritten or unread.
    Stop,
}

impl Error {
    /// Whether a service should go on, retry or stop. Within a transaction, see [`Self::recovery`].
    #[must_use]
    pub fn handling(&self) -> Handling {
        use ConsumeError as C;
        match self {
            Self::Consume(
                C::MembershipLost { .. }
                | C::PollIntervalExceeded { .. }
                | C::NotAssigned { .. }
                | C::TopicDeleted { .. }
                | C::NotAcknowledged { .. },
            ) => Handling::GoOn,
            _ if self.is_retriable() => Handling::Retry,
            _ => Handling::Stop,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ProduceError;

    #[test]
    fn only_errors_that_lose_nothing_let_a_service_continue() {
        let (text, cause) = (String::new, || Box::new(Error::NotConnected { broker: 1 }));
        let not_delivered = |may_be_written| ProduceError::NotDelivered {
            topic: text(),
            partition: 0,
            may_be_written,
            cause: cause(),
        };
        let skipped = ConsumeError::InvalidValue {
            topic: text(),
            partition: 0,
            offset: 0,
            expected: "",
            reason: text(),
        };
        let (address, reason) = (text(), text());
        let (records, first) = (1, cause());
        for (error, handling) in [
            (
                Error::Consume(ConsumeError::MembershipLost { group: text() }),
                Handling::GoOn,
            ),
            (*cause(), Handling::Retry),
            (not_delivered(false).into(), Handling::Retry),
            (not_delivered(true).into(), Handling::Stop),
            (ProduceError::Incomplete { records, first }.into(), Handling::Stop),
            (Error::Consume(skipped), Handling::Stop),
            (Error::Authentication { address, reason }, Handling::Stop),
        ] {
            assert_eq!(error.handling(), handling, "{error}");
        }
    }
}
