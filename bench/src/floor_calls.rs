//! The floor's I/O, one operation at a time: on an io_uring, or by plain system calls where that is refused.

use std::{
    fs::File,
    io::{self, IoSlice, Read, Write},
    net::TcpStream,
    os::{fd::AsRawFd, unix::fs::FileExt},
};

use io_uring::{IoUring, opcode, squeue, types};
use rustix::io::{ReadWriteFlags, pwritev2};

/// How a write is made durable.
#[derive(Clone, Copy)]
pub(crate) enum Flush {
    No,
    /// By `RWF_DSYNC`.
    WithWrite,
    /// By fdatasync(2).
    AfterWrite,
}

/// A ring for so many operations; `None` if the host refuses to make or to enter one.
pub(crate) fn ring(entries: u32) -> Option<IoUring> {
    let mut ring = IoUring::new(entries).ok()?;
    submit(&mut ring, &[opcode::Nop::new().build()]).ok()?;
    Some(ring)
}

pub(crate) struct Calls(Option<IoUring>);

impl Calls {
    pub(crate) fn new() -> Self {
        Self(ring(4))
    }

    pub(crate) fn write(&mut self, file: &File, bytes: &[u8], at: u64, flush: Flush) -> io::Result<()> {
        let written = match &mut self.0 {
            Some(ring) => {
                let fd = types::Fd(file.as_raw_fd());
                let write = opcode::Write::new(fd, bytes.as_ptr(), bytes.len() as u32).offset(at);
                let sync = opcode::Fsync::new(fd).flags(types::FsyncFlags::DATASYNC);
                match flush {
                    Flush::No => submit(ring, &[write.build()])?,
                    Flush::WithWrite => submit(ring, &[write.rw_flags(libc::RWF_DSYNC).build()])?,
                    Flush::AfterWrite => submit(ring, &[write.build().flags(squeue::Flags::IO_LINK), sync.build()])?,
                }
            }
            None => match flush {
                Flush::No => file.write_at(bytes, at)?,
                Flush::WithWrite => pwritev2(file, &[IoSlice::new(bytes)], at, ReadWriteFlags::DSYNC)?,
                Flush::AfterWrite => {
                    let written = file.write_at(bytes, at)?;
                    file.sync_data()?;
                    written
                }
            },
        };
        (written == bytes.len())
            .then_some(())
            .ok_or_else(|| io::Error::other("a short write"))
    }

    pub(crate) fn send(&mut self, mut stream: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
        let Some(ring) = &mut self.0 else {
            return stream.write(bytes);
        };
        let entry = opcode::Send::new(types::Fd(stream.as_raw_fd()), bytes.as_ptr(), bytes.len() as u32);
        submit(ring, &[entry.build()])
    }

    pub(crate) fn receive(&mut self, mut stream: &TcpStream, room: &mut [u8]) -> io::Result<usize> {
        let Some(ring) = &mut self.0 else {
            return stream.read(room);
        };
        let entry = opcode::Recv::new(types::Fd(stream.as_raw_fd()), room.as_mut_ptr(), room.len() as u32);
        submit(ring, &[entry.build()])
    }
}

/// Submits and waits for all; returns the bytes that they moved.
fn submit(ring: &mut IoUring, entries: &[squeue::Entry]) -> io::Result<usize> {
    for entry in entries {
        // SAFETY: descriptor and buffer outlive the operation: every one is waited for below,
        // before this returns.
        unsafe { ring.submission().push(entry) }.map_err(|e| io::Error::other(e.to_string()))?;
    }
    ring.submit_and_wait(entries.len())?;
    let mut moved = 0;
    for done in ring.completion() {
        match usize::try_from(done.result()) {
            Ok(bytes) => moved += bytes,
            Err(_) => return Err(io::Error::from_raw_os_error(-done.result())),
        }
    }
    Ok(moved)
}
