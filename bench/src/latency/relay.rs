//! The local floor: a process that copies bytes from a producer's socket to a consumer's, and does
//! nothing else.

use std::{
    io::{self, ErrorKind, Read, Write},
    net::{TcpListener, TcpStream},
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixListener, UnixStream},
    },
};

use socket2::Socket;

use super::{
    pin,
    timing::{Ends, POLL, Receiver, Sender},
};
use crate::{Outcome, payload::time_in};

/// Bytes read at once.
const READ: usize = 64 << 10;

/// Options of `relay-server`.
#[derive(clap::Args)]
pub(crate) struct RelayOptions {
    /// Listen on a Unix socket instead of TCP.
    #[arg(long)]
    unix: bool,
    /// Poll on this core instead of sleeping.
    #[arg(long, value_name = "CORE")]
    spin_on: Option<usize>,
}

/// Prints its address, and relays from the first connection to the second until the first ends.
///
/// # Errors
/// A socket fails, or the core is not available.
pub(crate) fn serve(options: &RelayOptions) -> Outcome<()> {
    let (listener, address): (Socket, _) = if options.unix {
        // A name in the abstract namespace leaves no file behind.
        let name = format!("millrace-bench-relay-{}", std::process::id());
        let listener = UnixListener::bind_addr(&SocketAddr::from_abstract_name(&name)?)?;
        (listener.into(), format!("@{name}"))
    } else {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        // Accepted connections inherit it.
        socket2::SockRef::from(&listener).set_tcp_nodelay(true)?;
        let address = listener.local_addr()?.to_string();
        (listener.into(), address)
    };
    println!("ready on {address}");
    let (mut from, mut to) = (listener.accept()?.0, listener.accept()?.0);
    if let Some(core) = options.spin_on {
        pin(core)?;
        from.set_nonblocking(true)?;
    }
    let mut buffer = vec![0; READ];
    loop {
        match read_some(&mut from, &mut buffer) {
            Ok(read) => to.write_all(&buffer[..read])?,
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(()),
            Err(error) => return Err(error.into()),
        }
    }
}

/// Reads what has arrived. Returns 0 if there is nothing yet; the end of the stream is an error.
fn read_some(socket: &mut Socket, into: &mut [u8]) -> io::Result<usize> {
    match socket.read(into) {
        Ok(0) => Err(ErrorKind::UnexpectedEof.into()),
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Ok(0),
        read => read,
    }
}

/// Connects a producer and a consumer of values of `record_bytes`.
pub(super) fn connect(address: &str, record_bytes: usize, spins: bool) -> Outcome<Ends> {
    let (sender, socket) = (open(address)?, open(address)?);
    socket.set_nonblocking(spins)?;
    socket.set_read_timeout(Some(POLL))?;
    let receiver = Values {
        socket,
        value: vec![0; record_bytes],
        filled: 0,
    };
    Ok((Box::new(sender), Box::new(receiver)))
}

fn open(address: &str) -> io::Result<Socket> {
    if let Some(name) = address.strip_prefix('@') {
        return Ok(UnixStream::connect_addr(&SocketAddr::from_abstract_name(name)?)?.into());
    }
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    Ok(stream.into())
}

impl Sender for Socket {
    fn send(&mut self, value: &[u8]) -> Outcome<()> {
        Ok(self.write_all(value)?)
    }
}

/// Values of one size, without frames.
struct Values {
    socket: Socket,
    value: Vec<u8>,
    filled: usize,
}

impl Receiver for Values {
    fn receive(&mut self) -> Outcome<Option<u64>> {
        self.filled += read_some(&mut self.socket, &mut self.value[self.filled..])?;
        if self.filled < self.value.len() {
            return Ok(None);
        }
        self.filled = 0;
        time_in(Some(&self.value)).map(Some)
    }
}
