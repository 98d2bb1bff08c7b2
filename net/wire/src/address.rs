//! Addresses in text form: `HOST:PORT`, with brackets around an IPv6 address.

use thiserror::Error;

/// What is wrong with an address; the text says how to write it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum AddressError {
    /// No port.
    #[error("it has no port: write HOST:PORT, for example 10.0.0.1:9092")]
    NoPort,
    /// No host.
    #[error("it has no host: write HOST:PORT, for example 10.0.0.1:9092")]
    NoHost,
    /// An IPv6 address without brackets.
    #[error("an IPv6 address is written in brackets: [2001:db8::1]:9192")]
    NoBrackets,
    /// The port is no number from 0 to 65535.
    #[error("its port is no number from 1 to 65535")]
    Port,
    /// The port is 0.
    #[error("port 0 means any free port, which other hosts cannot know: write one from 1 to 65535")]
    AnyPort,
}

/// Splits an address to bind into host, without brackets, and port.
///
/// # Errors
/// [`AddressError`]; port 0 is allowed.
pub fn split(address: &str) -> Result<(&str, u16), AddressError> {
    let (host, port) = match address.strip_prefix('[') {
        Some(rest) => {
            let (host, behind) = rest.split_once(']').ok_or(AddressError::NoBrackets)?;
            (host, behind.strip_prefix(':').ok_or(AddressError::NoPort)?)
        }
        None => address.rsplit_once(':').ok_or(AddressError::NoPort)?,
    };
    if host.contains(':') && !address.starts_with('[') {
        return Err(AddressError::NoBrackets);
    }
    if host.trim().is_empty() {
        return Err(AddressError::NoHost);
    }
    if port.is_empty() {
        return Err(AddressError::NoPort);
    }
    Ok((host, port.parse().map_err(|_| AddressError::Port)?))
}

/// Splits an address that others connect to.
///
/// # Errors
/// [`AddressError`].
pub fn split_told(address: &str) -> Result<(&str, u16), AddressError> {
    match split(address)? {
        (_, 0) => Err(AddressError::AnyPort),
        sound => Ok(sound),
    }
}

/// The addresses in a client's list of brokers, each with the protocol that stands before it, as in
/// `PLAINTEXT://host:9092`. Empty items are left out, unless there are no others.
#[must_use]
pub fn of_brokers(list: &str) -> Vec<(Option<&str>, &str)> {
    let list = list.trim_matches(|c: char| c == ',' || c.is_whitespace());
    let items = list.split(',').map(str::trim);
    let items = items.filter(|item| !item.is_empty() || list.is_empty());
    items
        .map(|item| match item.split_once("://") {
            Some((protocol, address)) => (Some(protocol), address),
            None => (None, item),
        })
        .collect()
}

/// Joins host and port.
#[must_use]
pub fn join(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_may_have_a_protocol_and_stray_commas() {
        assert_eq!(
            of_brokers(" a:1,, SASL_SSL://[::1]:2 ,"),
            [(None, "a:1"), (Some("SASL_SSL"), "[::1]:2")]
        );
        assert_eq!(of_brokers(" , "), [(None, "")]);
    }

    #[test]
    fn an_address_has_a_host_and_a_port() {
        for (text, host, port) in [
            ("127.0.0.1:9092", "127.0.0.1", 9092),
            ("broker-1:1", "broker-1", 1),
            ("[::1]:9092", "::1", 9092),
        ] {
            assert_eq!(split_told(text), Ok((host, port)), "{text}");
            assert_eq!(join(host, port), text);
        }
        for (text, error) in [
            ("", AddressError::NoPort),
            (":9092", AddressError::NoHost),
            (" :9092", AddressError::NoHost),
            ("[]:9092", AddressError::NoHost),
            ("broker", AddressError::NoPort),
            ("broker:", AddressError::NoPort),
            ("[::1]", AddressError::NoPort),
            ("broker:0", AddressError::AnyPort),
            ("broker:x", AddressError::Port),
            ("broker:65536", AddressError::Port),
            ("::1:9092", AddressError::NoBrackets),
            ("[::1:9092", AddressError::NoBrackets),
        ] {
            assert_eq!(split_told(text), Err(error), "{text}");
        }
        assert_eq!(split("127.0.0.1:0"), Ok(("127.0.0.1", 0)));
    }
}
