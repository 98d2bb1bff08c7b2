//! Parsers for arguments that name users, addresses and partitions.

use std::{convert::Infallible, net::IpAddr};

/// The name of a user. Kafka's tools have `User:` before it.
pub(super) fn user_name(text: &str) -> Result<String, Infallible> {
    Ok(text.strip_prefix("User:").unwrap_or(text).to_owned())
}

/// A name, the beginning of names with a * at its end, or * for all.
pub(super) fn name_or_prefix(text: &str) -> Result<String, &'static str> {
    match text.strip_suffix('*').unwrap_or(text).contains('*') {
        true => Err("a * can only stand at the end"),
        false => Ok(text.to_owned()),
    }
}

/// An IP address, or * for all.
pub(super) fn client_address(text: &str) -> Result<String, &'static str> {
    match text == "*" || text.parse::<IpAddr>().is_ok() {
        true => Ok(text.to_owned()),
        false => Err("expected an IP address: names are not looked up"),
    }
}

/// Reads the name of a partition, such as orders-3.
///
/// # Errors
/// What to write.
pub(super) fn topic_and_partition(text: &str) -> Result<(String, i32), &'static str> {
    const FORM: &str = "write the topic and the number of the partition: orders-3";
    let (topic, partition) = text.rsplit_once('-').ok_or(FORM)?;
    Ok((topic.to_owned(), partition.parse().map_err(|_| FORM)?))
}
