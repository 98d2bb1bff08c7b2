//! Rows of new connections, and of TLS.

use std::io::{Read, Write};

use millrace_client::requests::wire;
use millrace_net::kafka::{envelope, messages::ApiVersionsRequest};

use super::{
    requests::{Fetcher, check, write_megabytes},
    site::Site,
};
use crate::{Outcome, protocol::Protocol, target::Endpoint, tls};

/// Sends the request with which every client begins.
fn greet(stream: impl Read + Write) -> Outcome<()> {
    greet_as("millrace-bench", stream)
}

fn greet_as(client_id: &str, mut stream: impl Read + Write) -> Outcome<()> {
    stream.write_all(&envelope::encode_request(
        &ApiVersionsRequest::default(),
        0,
        0,
        client_id,
    )?)?;
    let mut frame = Vec::new();
    wire::answer(&mut stream, &mut frame)?;
    let response = wire::response::<ApiVersionsRequest>(frame.into(), 0)?;
    check("the error of ApiVersions", response.error_code, 0)
}

pub(super) fn plain(site: &mut Site, count: u32) -> Outcome<()> {
    site.start(1, &[])?;
    site.time(|site| (0..count).try_for_each(|_| greet(wire::connect(&site.address)?)))
}

pub(super) fn list_clients(site: &mut Site, count: u32) -> Outcome<()> {
    site.start(1, &[])?;
    let connect = |number| {
        let mut stream = wire::connect(&site.address)?;
        greet_as(&format!("listed-{number}"), &mut stream)?;
        Ok(stream)
    };
    let _connections = (0..count).map(connect).collect::<Outcome<Vec<_>>>()?;
    let printed = site.time_with_programs(|site| Ok(site.millrace(&["client", "list"]).output()?.stdout))?;
    let listed = String::from_utf8(printed)?.matches("listed-").count();
    // Clients of this trial would be listed in the next one.
    site.discard_brokers();
    check("clients", listed, count as usize)
}

/// Starts a broker with a second listener, and returns a function that connects to it.
fn start_encrypted(site: &mut Site) -> Outcome<impl Fn() -> Outcome<tls::Stream> + use<>> {
    site.start_with_tls()?;
    let Some(Endpoint {
        address,
        trusted: Some(trusted),
    }) = site.brokers()?.broker(Protocol::Kafka).encrypted
    else {
        return Err("the broker has no listener with TLS".into());
    };
    Ok(move || tls::encrypt(wire::connect(&address)?, &trusted))
}

pub(super) fn encrypted(site: &mut Site, count: u32) -> Outcome<()> {
    let connect = start_encrypted(site)?;
    site.time(|_| (0..count).try_for_each(|_| greet(connect()?)))
}

pub(super) fn encrypted_read(site: &mut Site, megabytes: u32) -> Outcome<()> {
    let connect = start_encrypted(site)?;
    let topic = site.topic(1, 1, &[])?;
    let records = write_megabytes(&site.address, &topic, megabytes)?;
    site.time(|_| Fetcher::on(connect()?, &topic, 1).read_to(records))
}
