//! The broker's half of the greeting, which may pass the file of a ring.

use std::{
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::fd::{AsFd, BorrowedFd},
};

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
    recvmsg, sendmsg,
};

use crate::{LocalError, Ring, greeting::Proof};

const WELCOME_BYTES: usize = size_of::<Proof>() + 1;

/// Responds to a [`Hello`](crate::greeting::Hello), with the file of a ring if there is one. A new
/// socket has room for this, and delivers it in one piece.
///
/// # Errors
/// The socket's error.
pub fn send_welcome(socket: impl AsFd, proof: &Proof, ring: Option<BorrowedFd<'_>>) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if ring.is_some() {
        control.push(SendAncillaryMessage::ScmRights(ring.as_slice()));
    }
    let has_ring = [u8::from(ring.is_some())];
    let pieces = [IoSlice::new(proof), IoSlice::new(&has_ring)];
    match sendmsg(socket, &pieces, &mut control, SendFlags::DONTWAIT | SendFlags::NOSIGNAL)? {
        WELCOME_BYTES => Ok(()),
        _ => Err(io::ErrorKind::WriteZero.into()),
    }
}

/// Takes the response to a [`Hello`](crate::greeting::Hello), and the ring if one came with it.
///
/// # Errors
/// [`WouldBlock`](io::ErrorKind::WouldBlock) until it has come;
/// [`ConnectionRefused`](io::ErrorKind::ConnectionRefused) if the socket was closed instead;
/// [`LocalError::WrongProof`] and [`LocalError::UnfitMemory`].
pub fn receive_welcome(socket: impl AsFd, proof: &Proof) -> io::Result<Option<Ring>> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut bytes = [0; WELCOME_BYTES];
    let flags = RecvFlags::DONTWAIT | RecvFlags::CMSG_CLOEXEC;
    let len = recvmsg(socket, &mut [IoSliceMut::new(&mut bytes)], &mut control, flags)?.bytes;
    let file = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut files) => files.next(),
        _ => None,
    });
    match bytes[..len].strip_prefix(proof) {
        Some([0]) => Ok(None),
        Some([1]) => Ring::attach(file.ok_or(LocalError::UnfitMemory)?).map(Some),
        _ if len == 0 => Err(io::ErrorKind::ConnectionRefused.into()),
        _ => Err(LocalError::WrongProof.into()),
    }
}

#[cfg(all(test, not(millrace_loom)))]
mod tests {
    use std::{io::Write, os::unix::net::UnixStream};

    use super::*;

    #[test]
    fn only_the_announced_proof_is_a_welcome() {
        let welcome = |answer: &dyn Fn(&UnixStream)| {
            let (broker, client) = UnixStream::pair().expect("sockets");
            answer(&broker);
            let received = receive_welcome(&client, &[5; 16]);
            received.map(|ring| ring.is_some()).map_err(|error| error.to_string())
        };
        let (_ring, file) = Ring::create().expect("memory");
        let send = |socket: &UnixStream, proof, ring| send_welcome(socket, &[proof; 16], ring).expect("sent");
        let write = |mut socket: &UnixStream, bytes: &[u8]| socket.write_all(bytes).expect("sent");
        let (wrong, unfit) = (LocalError::WrongProof.to_string(), LocalError::UnfitMemory.to_string());
        assert_eq!(welcome(&|s| send(s, 5, None)), Ok(false));
        assert_eq!(welcome(&|s| send(s, 5, Some(file.as_fd()))), Ok(true));
        assert_eq!(welcome(&|s| send(s, 6, Some(file.as_fd()))), Err(wrong.clone()));
        assert_eq!(welcome(&|s| write(s, &[5; 15])), Err(wrong));
        assert_eq!(welcome(&|s| write(s, &[&[5; 16][..], &[1]].concat())), Err(unfit));
    }
}
