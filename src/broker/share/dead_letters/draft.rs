//! Decides what each letter of a batch has of its job.

use millrace_cluster::share::dead_letters::{DeadLetterError, Letters, Undelivered};

use super::{keeping::Keeping, source::SourceRecord};
use crate::replication::services::Platform;

/// A batch of letters that is being filled.
pub(super) struct Draft<'a, P: Platform> {
    pub(super) letters: Letters,
    pub(super) needs_keys: bool,
    /// Whether letters have the content of their jobs.
    pub(super) copies: bool,
    pub(super) keeping: Option<Keeping<'a, P>>,
}

pub(super) enum Pushed {
    Added,
    /// Added, but without the copy that it should have.
    TooLarge,
    LacksKey,
    NoRoom,
}

impl<P: Platform> Draft<'_, P> {
    /// Adds a letter, and keeps its job unless the letter has a copy.
    pub(super) async fn push(
        &mut self,
        offset: i64,
        run: &Undelivered,
        mut job: Option<SourceRecord>,
    ) -> Result<Pushed, DeadLetterError> {
        let should_copy = self.copies && job.is_some();
        let copied = job.as_mut().and_then(|job| job.copied.take()).filter(|_| self.copies);
        let may_copy = copied.is_some();
        let copied = copied.unwrap_or_default();
        let content = (copied.key.as_deref(), copied.value.as_deref());
        // A copy of an empty job cannot be told from none.
        let is_empty = content == (None, None) && copied.headers.is_empty();
        self.letters.set_copied_headers(copied.headers);
        let has_copy = may_copy && self.letters.copies(offset, run, content);
        if self.needs_keys && !(has_copy && copied.key.is_some()) {
            return Ok(Pushed::LacksKey);
        }
        if !self.letters.push(offset, run, content) {
            return Ok(Pushed::NoRoom);
        }
        if let (Some(keeping), Some(job)) = (&mut self.keeping, job)
            && (!has_copy || is_empty)
        {
            keeping.keep(offset, &job.encoded).await?;
        }
        Ok(if should_copy && !has_copy {
            Pushed::TooLarge
        } else {
            Pushed::Added
        })
    }
}
