//! A producer and a consumer of NATS JetStream. The consumer is JetStream's fastest kind: records
//! are pushed to it, and it acknowledges none.

use std::{
    io::{BufReader, Write},
    net::TcpStream,
    time::Duration,
};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::timing::{Ends, POLL, Receiver, Sender};
use crate::{
    Outcome,
    payload::time_in,
    protocol::{Nats, Producing, nats},
};

/// Connects both to a stream that exists. The consumer starts at its end.
pub(super) fn connect(address: &str, stream: &str) -> Outcome<Ends> {
    let (consumer, messages) = Nats::connect(address)?;
    consumer.push_here(address, stream)?;
    let (client, socket) = Nats::connect(address)?;
    let publisher = Publisher {
        client,
        socket: BufReader::new(socket),
        subject: format!("{stream}.0"),
        request: Vec::new(),
    };
    Ok((Box::new(publisher), Box::new(Subscriber(BufReader::new(messages)))))
}

struct Publisher {
    client: Nats,
    socket: BufReader<TcpStream>,
    subject: String,
    request: Vec<u8>,
}

impl Sender for Publisher {
    fn send(&mut self, value: &[u8]) -> Outcome<()> {
        self.request.clear();
        self.client.publish(&mut self.request, &self.subject, value)?;
        Ok(self.socket.get_mut().write_all(&self.request)?)
    }

    fn poll(&mut self) -> Outcome<()> {
        while has_input(&self.socket, Duration::ZERO)? {
            nats::next_message(&mut self.socket)?.map(nats::accepted).transpose()?;
        }
        Ok(())
    }
}

struct Subscriber(BufReader<TcpStream>);

impl Receiver for Subscriber {
    fn receive(&mut self) -> Outcome<Option<u64>> {
        if !has_input(&self.0, POLL)? {
            return Ok(None);
        }
        let message = nats::next_message(&mut self.0)?;
        message.map(|value| time_in(Some(&value))).transpose()
    }
}

fn has_input(socket: &BufReader<TcpStream>, wait: Duration) -> Outcome<bool> {
    let mut sockets = [PollFd::new(socket.get_ref(), PollFlags::IN)];
    Ok(!socket.buffer().is_empty() || poll(&mut sockets, Some(&Timespec::try_from(wait)?))? > 0)
}
