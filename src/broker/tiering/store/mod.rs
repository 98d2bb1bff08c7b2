//! The object store that `remote.storage.url` names, as the broker's layers see it.
//!
//! `worker.rs` runs the requests of all shards on one thread, against `folder.rs` or `bucket.rs`. For a bucket,
//! `clients.rs` builds the clients, `key_file.rs` loads the credentials file, `responses.rs` checks what the server
//! sends, and `failure.rs` words the errors. The simulation has a model in place of all these.

mod bucket;
mod clients;
mod failure;
mod folder;
mod key_file;
mod key_syntax;
mod keys;
mod responses;
mod role;
#[cfg(test)]
mod tests;
mod worker;

use std::ops::Range;

use bytes::Bytes;
use futures_lite::future::BoxedLocal;
use thiserror::Error;

pub use self::worker::Store;

/// Why a request to the store has failed. After any error a write may still take effect, also later.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum StoreError {
    /// There is no such object.
    #[error("the object {name} is missing from the store")]
    Missing {
        /// The object.
        name: String,
    },
    /// The object ends before the range that was asked for.
    #[error("the object {name} is shorter than it was written")]
    Short {
        /// The object.
        name: String,
    },
    /// Any other failure.
    #[error("the object store cannot {operation} {name}: {reason}")]
    Failed {
        /// What was tried, as a verb.
        operation: &'static str,
        /// The object or folder.
        name: String,
        /// The cause, and what to do about it.
        reason: String,
    },
}

/// What a folder holds directly, by names without the folder's own, in no order.
#[derive(Clone, Default, Debug)]
pub struct Listing {
    /// The folders that hold objects. In a file system there may be empty ones, too.
    pub folders: Vec<String>,
    /// The objects, with their sizes in bytes.
    pub objects: Vec<(String, u64)>,
}

/// One shard's access to the store. Names are paths with `/`, below the URL. Every request ends in
/// bounded time.
pub trait ObjectStore {
    /// Writes a whole object from its pieces, durably. Nobody ever sees a part of it.
    fn put(&self, name: String, content: Vec<Bytes>) -> BoxedLocal<Result<(), StoreError>>;

    /// Reads exactly these bytes of an object.
    fn get(&self, name: String, range: Range<u64>) -> BoxedLocal<Result<Bytes, StoreError>>;

    /// Lists a folder; the empty name is the URL itself. A folder that does not exist is empty.
    fn list(&self, folder: String) -> BoxedLocal<Result<Listing, StoreError>>;

    /// Deletes objects. One that does not exist is no error.
    fn delete(&self, names: Vec<String>) -> BoxedLocal<Result<(), StoreError>>;

    /// The first 1,000 objects of a folder whose names sort after `after`, in that order, with their
    /// sizes. A shorter page is the last one. The folder must hold no folders.
    fn list_after(&self, folder: String, after: String) -> BoxedLocal<Result<Vec<(String, u64)>, StoreError>> {
        let listing = self.list(folder);
        Box::pin(async move { Ok(page_after(listing.await?.objects, &after)) })
    }

    /// Deletes at most 1,000 objects, and goes on after one that the store refuses. Returns those that may
    /// be left, with the first error.
    fn delete_each(&self, names: Vec<String>) -> BoxedLocal<Result<(), (Vec<String>, StoreError)>> {
        let deleted = self.delete(names.clone());
        Box::pin(async move { deleted.await.map_err(|error| (names, error)) })
    }
}

/// Objects of one page of a listing, and of one deletion: S3's limit.
pub(crate) const PAGE_OBJECTS: usize = 1000;

fn page_after(mut objects: Vec<(String, u64)>, after: &str) -> Vec<(String, u64)> {
    objects.retain(|(name, _)| name.as_str() > after);
    objects.sort_unstable();
    objects.truncate(PAGE_OBJECTS);
    objects
}
