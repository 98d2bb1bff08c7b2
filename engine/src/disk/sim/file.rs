//! Files of the simulated disk.

use std::io;

use bytes::{Bytes, BytesMut};

use super::{SimHost, contents::Submitted, count_down, eio, enospc};
use crate::{
    format::layout::BLOCK,
    host::{HostFile, OpenMode},
};

/// A file of the simulated disk.
pub struct SimFile {
    pub(super) host: SimHost,
    pub(super) inode: u64,
    pub(super) mode: OpenMode,
}

/// A buffer for writes.
pub struct SimBuf(pub(super) Vec<u8>);

impl std::ops::Deref for SimBuf {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl std::ops::DerefMut for SimBuf {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.0
    }
}

impl HostFile for SimFile {
    type Buf = SimBuf;

    async fn write_at(&self, buf: SimBuf, position: u64) -> io::Result<()> {
        let number = self.carry_out(&buf, position).await?;
        let mut s = self.host.0.borrow_mut();
        let inode = s.inodes.get_mut(&self.inode).expect("open files have an inode");
        inode.put(number, &buf, position);
        Ok(())
    }

    /// Makes no other write durable: with O_DSYNC a device may write through its cache and flush
    /// nothing else.
    async fn write_durable_at(&self, buf: SimBuf, position: u64) -> io::Result<()> {
        let is_allocated = position + buf.len() as u64 <= self.size().await?;
        assert!(
            self.mode == OpenMode::Durable || is_allocated,
            "the file was opened for it, or has room"
        );
        let number = self.carry_out(&buf, position).await?;
        let mut s = self.host.0.borrow_mut();
        if count_down(&mut s.fail_flush) {
            return Err(eio());
        }
        let inode = s.inodes.get_mut(&self.inode).expect("open files have an inode");
        inode.put(number, &buf, position);
        inode.put_durably(number, &buf, position);
        Ok(())
    }

    async fn read_behind(&self, mut memory: BytesMut, position: u64, len: usize) -> io::Result<BytesMut> {
        let into = memory.spare_capacity_mut().as_ptr() as u64;
        assert_eq!(
            (into % BLOCK, position % BLOCK, len as u64 % BLOCK),
            (0, 0, 0),
            "direct reads are aligned"
        );
        assert!(memory.capacity() - memory.len() >= len, "memory has room for the read");
        {
            let (now, most) = &mut self.host.0.borrow_mut().reading;
            *now += len as u64;
            *most = (*most).max(*now);
        }
        self.host.turns(len).await;
        let mut s = self.host.0.borrow_mut();
        s.reading.0 -= len as u64;
        let blocks = position / BLOCK..(position + len as u64).div_ceil(BLOCK);
        if s.unreadable
            .iter()
            .any(|(id, block)| *id == self.inode && blocks.contains(block))
        {
            return Err(eio());
        }
        let bytes = &s.inodes[&self.inode].current;
        let start = (position as usize).min(bytes.len());
        let end = (start + len).min(bytes.len());
        memory.extend_from_slice(&bytes[start..end]);
        s.bytes_read += (end - start) as u64;
        Ok(memory)
    }

    fn freeze(buf: SimBuf) -> Bytes {
        buf.0.into()
    }

    async fn flush(&self) -> io::Result<()> {
        let flush = self.host.0.borrow().inodes[&self.inode].begin_flush();
        self.host.change().await;
        let mut s = self.host.0.borrow_mut();
        let failed = count_down(&mut s.fail_flush);
        let inode = s.inodes.get_mut(&self.inode).expect("open files have an inode");
        if std::mem::take(&mut inode.has_unreported_loss) || failed {
            inode.lost();
            return Err(eio());
        }
        inode.flushed(&flush);
        Ok(())
    }

    async fn make_room(&self, len: u64) -> io::Result<()> {
        self.host.change().await;
        let mut s = self.host.0.borrow_mut();
        let room = s.capacity.saturating_sub(s.used());
        let inode = s.inodes.get_mut(&self.inode).expect("open files have an inode");
        if len.saturating_sub(inode.current.len() as u64) > room {
            return Err(enospc());
        }
        // Durable at once: after a power cut there may be zeros where nothing was written.
        for bytes in [&mut inode.current, &mut inode.durable] {
            bytes.resize(bytes.len().max(len as usize), 0);
        }
        Ok(())
    }

    async fn truncate(&self, len: u64) -> io::Result<()> {
        self.host.change().await;
        let mut s = self.host.0.borrow_mut();
        let inode = s.inodes.get_mut(&self.inode).expect("open files have an inode");
        inode.current.resize(len as usize, 0);
        inode.durable.truncate(len as usize);
        inode.dirty.retain(|block, _| *block < len.div_ceil(BLOCK));
        Ok(())
    }

    async fn size(&self) -> io::Result<u64> {
        Ok(self.host.0.borrow().inodes[&self.inode].current.len() as u64)
    }

    fn has_late_writes(&self) -> bool {
        (self.host.0.borrow().late.iter()).any(|(_, write)| write.inode == self.inode)
    }
}

impl SimFile {
    fn submit(&self, buf: &[u8], position: u64) -> u64 {
        let mut s = self.host.0.borrow_mut();
        s.next_write += 1;
        let number = s.next_write;
        if s.cut_at.is_none_or(|at| s.operations <= at) {
            let write = Submitted {
                inode: self.inode,
                position,
                bytes: buf.to_vec(),
            };
            s.submitted.insert(number, write);
        }
        number
    }

    /// Submits a write and waits until it is carried out; returns its number.
    async fn carry_out(&self, buf: &[u8], position: u64) -> io::Result<u64> {
        assert_eq!(position % BLOCK, 0, "direct writes are block-aligned");
        assert_eq!(buf.len() as u64 % BLOCK, 0, "direct writes are whole blocks");
        let number = self.submit(buf, position);
        self.host.change_bytes(buf.len()).await;
        let mut s = self.host.0.borrow_mut();
        s.submitted.remove(&number);
        if count_down(&mut s.fail_write) {
            return Err(eio());
        }
        let end = position + buf.len() as u64;
        let grown = end.saturating_sub(s.inodes[&self.inode].current.len() as u64);
        if grown > s.capacity.saturating_sub(s.used()) {
            return Err(enospc());
        }
        Ok(number)
    }
}
