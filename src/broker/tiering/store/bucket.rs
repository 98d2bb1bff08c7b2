//! A bucket of S3, Google Cloud Storage or Azure as the store, through the crate `object_store`.

use std::{
    ops::Range,
    slice,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_lite::{StreamExt, stream};
use millrace_settings::object_store::{Bucket, Cloud};
use object_store::{GetOptions, PutOptions, PutPayload, list::PaginatedListOptions, path::Path};
use tokio::time::timeout;

use super::{
    Listing, PAGE_OBJECTS, StoreError,
    clients::Clients,
    failure::{self, Left, StoreFailure},
    page_after,
};

/// Time for the listing with which keys are tried.
const TRIAL_MAX: Duration = Duration::from_secs(10);

pub(super) struct BucketStore {
    pub(super) bucket: Bucket,
    clients: Mutex<Arc<Clients>>,
    /// The bucket takes no upload without a checksum. Other buckets get none: hashing holds up the thread's reads,
    /// and not every server accepts the header.
    needs_checksum: AtomicBool,
}

impl BucketStore {
    pub(super) fn new(bucket: Bucket, clients: Arc<Clients>) -> Self {
        Self {
            bucket,
            clients: Mutex::new(clients),
            needs_checksum: AtomicBool::new(false),
        }
    }

    /// Uses the `new` clients from now on, unless they fail while the present ones work.
    pub(super) async fn replace_clients(&self, new: Arc<Clients>) -> Result<(), StoreError> {
        if let Err(failure) = self.try_out(&new).await
            && self.try_out(&self.clients()).await.is_ok()
        {
            return Err(failure.of_request("list", "its top folder".into()));
        }
        *self.clients.lock().expect("a panic ends the process") = new;
        Ok(())
    }

    async fn try_out(&self, clients: &Clients) -> Result<(), StoreFailure> {
        let prefix = folder_prefix(&self.path("")?);
        let listed = clients.others.list_paginated(prefix.as_deref(), first_name());
        match timeout(TRIAL_MAX, listed).await {
            Ok(listed) => listed.map(drop).map_err(|e| self.explain(&e)),
            Err(_) => Err(StoreFailure::Passing("it has not responded in time".into())),
        }
    }

    fn clients(&self) -> Arc<Clients> {
        Arc::clone(&self.clients.lock().expect("a panic ends the process"))
    }

    fn path(&self, name: &str) -> Result<Path, StoreFailure> {
        // A `/` at either end is dropped.
        let path = Path::parse([&self.bucket.prefix, name].join("/"));
        path.map_err(|_| StoreFailure::Lasting("no object can have this name".into()))
    }

    fn explain(&self, error: &object_store::Error) -> StoreFailure {
        failure::explain(&self.bucket, error)
    }

    pub(super) async fn put(&self, name: &str, content: &[Bytes]) -> Result<(), StoreFailure> {
        let (clients, path) = (self.clients(), self.path(name)?);
        let payload: PutPayload = content.iter().filter(|piece| !piece.is_empty()).cloned().collect();
        let summed = clients.summed_uploads.as_ref();
        let needed = summed.filter(|_| self.needs_checksum.load(Ordering::Relaxed));
        let client = needed.unwrap_or(&clients.uploads);
        let mut written = client.put_opts(&path, payload.clone(), PutOptions::default()).await;
        if let Some(summed) = summed
            && needed.is_none()
            && written.as_ref().is_err_and(failure::asks_for_checksum)
        {
            written = summed.put_opts(&path, payload, PutOptions::default()).await;
            if written.is_ok() && !self.needs_checksum.swap(true, Ordering::Relaxed) {
                tracing::info!("the bucket requires checksums, as with Object Lock: all uploads now have one");
            }
        }
        written.map(drop).map_err(|e| self.explain(&e))
    }

    /// Whether a listing shows that an object does not exist.
    async fn is_unlisted(&self, path: &Path) -> bool {
        // A name sorts before all others that begin with it.
        let listed = self
            .clients()
            .others
            .list_paginated(Some(path.as_ref()), first_name())
            .await;
        listed.is_ok_and(|page| match page.result.objects.first() {
            Some(first) => first.location != *path,
            None => page.page_token.is_none_or(|token| token.is_empty()),
        })
    }

    pub(super) async fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreFailure> {
        // HTTP has no empty range.
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let (clients, path) = (self.clients(), self.path(name)?);
        let options = GetOptions::new().with_range(Some(range.clone()));
        let found = clients.others.get_opts(&path, options).await;
        let may_be_missing = self.bucket.cloud == Cloud::S3 && found.as_ref().is_err_and(failure::may_hide_missing);
        if may_be_missing && self.is_unlisted(&path).await {
            return Err(StoreFailure::Missing);
        }
        let found = found.map_err(|e| failure::of_object(&e).unwrap_or_else(|| self.explain(&e)))?;
        if found.range != range {
            return Err(StoreFailure::Short);
        }
        let length = (range.end - range.start) as usize;
        let (mut bytes, mut pieces) = (Vec::with_capacity(length), found.into_stream());
        while bytes.len() <= length
            && let Some(piece) = pieces.next().await
        {
            bytes.extend_from_slice(&piece.map_err(|e| self.explain(&e))?);
        }
        match bytes.len() == length {
            true => Ok(bytes.into()),
            false => Err(StoreFailure::Passing(
                "the response has another length than it states: check the store".into(),
            )),
        }
    }

    pub(super) async fn list(&self, folder: &str) -> Result<Listing, StoreFailure> {
        self.list_pages(folder, "", usize::MAX).await
    }

    pub(super) async fn list_after(&self, folder: &str, after: &str) -> Result<Vec<(String, u64)>, StoreFailure> {
        let listing = self.list_pages(folder, after, PAGE_OBJECTS).await?;
        Ok(page_after(listing.objects, after))
    }

    /// Requests pages until it has `enough` objects whose names sort after `after`. A server may send a short or
    /// empty page before the last one.
    async fn list_pages(&self, folder: &str, after: &str, enough: usize) -> Result<Listing, StoreFailure> {
        let (clients, path) = (self.clients(), self.path(folder)?);
        let prefix = folder_prefix(&path);
        let mut options = PaginatedListOptions {
            offset: (!after.is_empty()).then(|| format!("{}{after}", prefix.as_deref().unwrap_or_default())),
            delimiter: Some("/".into()),
            max_keys: Some(PAGE_OBJECTS),
            ..PaginatedListOptions::default()
        };
        // Some tools mark a folder with an empty object of its name, and some servers ignore the offset.
        let name = |inner: &Path| {
            let name = inner.filename().filter(|name| *inner != path && *name > after);
            name.map(str::to_owned)
        };
        let mut listing = Listing::default();
        loop {
            let page = clients.others.list_paginated(prefix.as_deref(), options.clone()).await;
            let page = page.map_err(|e| self.explain(&e))?;
            let objects = page.result.objects.iter();
            (listing.objects).extend(objects.filter_map(|o| Some((name(&o.location)?, o.size))));
            (listing.folders).extend(page.result.common_prefixes.iter().filter_map(name));
            let token = page.page_token.filter(|token| !token.is_empty());
            if token.is_none() || listing.objects.len() >= enough {
                return Ok(listing);
            }
            if token == options.page_token {
                return Err(StoreFailure::Lasting(
                    "it repeats a page of the listing: check the store".into(),
                ));
            }
            options.page_token = token;
        }
    }

    pub(super) async fn delete(&self, names: &[String]) -> Left {
        // What one request takes, so that the crate's results can be matched with the names.
        let batch_objects = match self.bucket.cloud {
            Cloud::S3 => PAGE_OBJECTS,
            Cloud::Google => 100,
            Cloud::Azure => 256,
        };
        let (mut left, mut valid) = (Left::default(), Vec::new());
        for name in names {
            match self.path(name) {
                Ok(path) => valid.push((name.clone(), path)),
                Err(failure) => left.add(slice::from_ref(name), || failure),
            }
        }
        for batch in valid.chunks(batch_objects) {
            let (names, paths): (Vec<_>, Vec<_>) = batch.iter().cloned().unzip();
            let results = self.clients().others.delete_stream(stream::iter(paths).map(Ok).boxed());
            let results: Vec<_> = results.collect().await;
            for (index, name) in names.iter().enumerate() {
                // A request that fails as a whole has one result.
                match results.get(index).or(results.last()) {
                    Some(Err(error)) if !failure::is_gone(error) || results.len() < names.len() => {
                        left.add(slice::from_ref(name), || self.explain(error));
                    }
                    _ => {}
                }
            }
        }
        left
    }
}

fn folder_prefix(folder: &Path) -> Option<String> {
    (!folder.as_ref().is_empty()).then(|| format!("{folder}/"))
}

fn first_name() -> PaginatedListOptions {
    PaginatedListOptions {
        max_keys: Some(1),
        ..PaginatedListOptions::default()
    }
}
