//! Short, blocking TCP connections.

use std::{
    io,
    net::{TcpStream, ToSocketAddrs},
    time::Duration,
};

/// Time for a connection, and for each read or write.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Tries each address of HOST:PORT.
pub(super) fn connect(server: &str) -> io::Result<TcpStream> {
    let mut failure = io::Error::other("its name has no address");
    for address in server.to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, TIMEOUT) {
            Ok(stream) => return limited(stream, TIMEOUT),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

pub(super) fn limited(stream: TcpStream, timeout: Duration) -> io::Result<TcpStream> {
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    Ok(stream)
}
