//! Length-prefixed frames: `length i32 | bytes`, big-endian.

use thiserror::Error;

/// A length that no frame may have.
#[derive(Debug, Error, PartialEq, Eq, Clone, Copy)]
pub enum FrameError {
    /// Negative, as from a client that does not speak Kafka.
    #[error("a frame cannot have {0} bytes; is this a Kafka client?")]
    Negative(i32),
    /// The beginning of a TLS handshake.
    #[error(
        "the client uses TLS, and this listener does not: set the client's security.protocol to PLAINTEXT or \
             SASL_PLAINTEXT, or this broker's to SSL or SASL_SSL"
    )]
    Tls,
    /// The beginning of an HTTP request.
    #[error(
        "the client speaks HTTP, and this port is for Kafka's clients: metrics and the console are at admin.listen"
    )]
    Http,
    /// Above `socket.request.max.bytes`.
    #[error("a frame of {length} bytes is over socket.request.max.bytes ({limit})")]
    TooLarge {
        /// As stated.
        length: usize,
        /// As configured.
        limit: usize,
    },
}

/// Reads the length of the frame that follows.
///
/// # Errors
/// [`FrameError`]; the connection cannot go on then, because where the next frame begins is
/// unknown.
pub fn length(prefix: [u8; 4], limit: usize) -> Result<usize, FrameError> {
    // A record of the type "handshake" and version 3.x. As a length it would be 369 MB.
    if prefix[..2] == [0x16, 3] {
        return Err(FrameError::Tls);
    }
    // As a length each of them would be over a gigabyte.
    if [*b"GET ", *b"POST", *b"HEAD", *b"PUT ", *b"OPTI"].contains(&prefix) {
        return Err(FrameError::Http);
    }
    let stated = i32::from_be_bytes(prefix);
    let length = usize::try_from(stated).map_err(|_| FrameError::Negative(stated))?;
    if length > limit {
        return Err(FrameError::TooLarge { length, limit });
    }
    Ok(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_are_checked() {
        assert_eq!(length([0, 0, 0, 9], 10), Ok(9));
        assert_eq!(
            length([0, 0, 0, 11], 10),
            Err(FrameError::TooLarge { length: 11, limit: 10 })
        );
        assert_eq!(length([0xff; 4], 10), Err(FrameError::Negative(-1)));
        assert_eq!(length(*b"GET ", 100), Err(FrameError::Http));
    }
}
