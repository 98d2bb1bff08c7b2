//! Writes the [kept jobs](millrace_cluster::share::kept_jobs) of letters without a copy.

use std::{cell::RefCell, collections::BTreeSet};

use millrace_cluster::share::{
    dead_letters::Appended,
    kept_jobs::{Piece, Pieces},
};

use super::{DeadLetters, Sender};
use crate::replication::services::Platform;

/// Offsets of one share partition whose jobs are kept, and whose letters are still due. Without them, each attempt at
/// a topic that refuses letters would keep their jobs again.
#[derive(Default)]
pub struct AlreadyKept(RefCell<BTreeSet<i64>>);

impl AlreadyKept {
    pub(super) fn forget_below(&self, first_due: i64) {
        self.0.borrow_mut().retain(|offset| *offset >= first_due);
    }
}

/// The jobs to keep for one batch of letters. That batch may be sent once [`flush`](Self::flush) has succeeded.
pub(super) struct Keeping<'a, P: Platform> {
    letters: &'a DeadLetters<P>,
    sender: &'a Sender<'a>,
    pieces: Pieces,
    /// Offsets of the jobs whose last piece is in `pieces`.
    completed: Vec<i64>,
}

impl<'a, P: Platform> Keeping<'a, P> {
    pub(super) fn new(letters: &'a DeadLetters<P>, sender: &'a Sender<'a>, now_ms: i64) -> Self {
        Self {
            letters,
            sender,
            pieces: Pieces::new(now_ms),
            completed: Vec::new(),
        }
    }

    /// Adds an encoded record, and writes the batches that it fills.
    pub(super) async fn keep(&mut self, offset: i64, record: &[u8]) -> Appended {
        if self.sender.kept.0.borrow().contains(&offset) {
            return Ok(());
        }
        for (piece, bytes) in Piece::all_of(self.sender.key.partition, offset, record) {
            if self.pieces.is_full() {
                self.flush().await?;
            }
            self.pieces.push(piece, bytes);
        }
        self.completed.push(offset);
        Ok(())
    }

    /// Waits until all pieces are committed.
    pub(super) async fn flush(&mut self) -> Appended {
        let Some(batch) = self.pieces.take() else {
            return Ok(());
        };
        let to = self.letters.own_destination(self.sender).await?;
        self.letters.deliver(to.key, batch).await?;
        self.sender.kept.0.borrow_mut().extend(self.completed.drain(..));
        Ok(())
    }
}
