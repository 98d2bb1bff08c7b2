//! Gives a catalog a new page in place of one that is lost or altered, or that is in an ancestor's folder.

use millrace_cluster::metadata::{
    Image, rows,
    tier::{Catalog, ObjectId, TierPart},
};
use millrace_engine::{Offset, host::Host, sync::concurrently};

use super::{
    chain::{self, Candidate, Link, NoChain},
    error::TierError,
    upkeep::Led,
};
use crate::{
    node::services::NodePlatform,
    tiering::{
        reads::{
            RemoteError,
            format::{self, Chunk},
            names,
        },
        store::PAGE_OBJECTS,
    },
};

/// Indexes that are downloaded side by side.
const AT_ONCE: usize = 8;
/// Bytes at the end of an object in which its index is looked for, in turn. Aborted transactions make an index long.
const INDEX_BYTES: [u64; 3] = [4 << 10, 256 << 10, 16 << 20];

/// What is known of the objects of a page.
pub(super) enum Contents {
    /// The page can be read, from the store or from the cache.
    Listed(Vec<TierPart>),
    /// The objects that have some of its offsets, and why it cannot be read.
    Found(Vec<Candidate>, RemoteError),
}

/// The last page, if it is in the folder of an ancestor that may still run. That cluster adds objects to the page by
/// replacing it, and then deletes it.
pub(super) fn inherited(image: &Image, catalog: &Catalog) -> Option<TierPart> {
    let last = catalog.parts.iter().rfind(|part| part.is_page())?;
    (last.id.era != names::own_era(image) && last.end > catalog.start && !image.has_row(&rows::OWNS_ANCESTORS))
        .then_some(*last)
}

fn crc_of(chunks: &[Chunk]) -> u32 {
    (chunks.iter()).fold(0, |crc, chunk| {
        crc32c::crc32c_combine(crc, chunk.crc, chunk.bytes as usize)
    })
}

impl<P: NodePlatform> Led<P> {
    /// Only reads, so uploads go on meanwhile.
    pub(super) async fn contents_of(&self, page: &TierPart) -> Result<Contents, TierError> {
        let (remote, key) = (&self.tiering.remote, self.slot.key);
        let cause = match remote.objects_of(key, page).await {
            Err(cause) if cause.is_damage() => cause,
            listed => return Ok(Contents::Listed(listed?)),
        };
        let (named, image) = (
            self.named_elsewhere(page).await?,
            self.tiering.context.view().image.clone(),
        );
        // Each loan ends the generations that are in one topic's folder.
        let loans = image.row(&rows::LOANS.at(key)).unwrap_or_default();
        let bounds = Vec::from_iter(
            [0].into_iter()
                .chain(loans.iter().map(|l| l.generation))
                .chain([u64::MAX]),
        );
        let mut found = Vec::new();
        for (era, bounds) in (0..=page.id.era).flat_map(|era| bounds.windows(2).map(move |bounds| (era, bounds))) {
            let (folder, _) = names::place(&image, &key, ObjectId::new(era, bounds[0], 0));
            let is_early = |id: &ObjectId| id.generation < bounds[1] && chain::may_list(page, *id);
            let mut after = Some(names::before_generation(bounds[0]));
            while let Some(name) = after.take() {
                let listing = remote.list_after(folder.clone(), name).await?;
                let ids = (listing.iter()).filter_map(|(name, bytes)| Some((names::id_of(era, name)?, *bytes)));
                let goes_on = listing.len() >= PAGE_OBJECTS && ids.clone().all(|(id, _)| is_early(&id));
                let unnamed = ids.filter(|(id, _)| is_early(id) && named.binary_search(&id.random).is_err());
                let reads = unnamed.map(|(id, bytes)| self.candidate(page, id, bytes));
                for candidate in concurrently(AT_ONCE, reads).await {
                    match candidate {
                        Err(error) if error.is_damage() => {}
                        candidate => found.extend(candidate?),
                    }
                }
                after = listing.last().filter(|_| goes_on).map(|(name, _)| name.clone());
            }
        }
        Ok(Contents::Found(found, cause))
    }

    /// The sorted random numbers of the objects that the catalog names outside `page`. Their indexes need no download.
    async fn named_elsewhere(&self, page: &TierPart) -> Result<Vec<u64>, RemoteError> {
        let (catalog, mut named) = (self.catalog(), vec![page.id.random]);
        for part in catalog.parts.iter().filter(|part| part.id != page.id) {
            named.push(part.id.random);
            match self.tiering.remote.objects_of(self.slot.key, part).await {
                Err(error) if error.is_damage() => {}
                objects => named.extend(objects?.iter().map(|object| object.id.random)),
            }
        }
        named.sort_unstable();
        Ok(named)
    }

    /// Reads the index of an object that has so many bytes. `None` if it has no sound one, no offset of `page`, or
    /// records of another history.
    async fn candidate(&self, page: &TierPart, id: ObjectId, bytes: u64) -> Result<Option<Candidate>, RemoteError> {
        let (tiering, key, mut found) = (&self.tiering, self.slot.key, None);
        for most in INDEX_BYTES {
            let _memory = tiering.memory.acquire(most.min(bytes)).await;
            found = (tiering.remote.find_index(key, id, bytes.saturating_sub(most)..bytes)).await?;
            if found.is_some() || most >= bytes {
                break;
            }
        }
        let Some((object, chunks)) = found.filter(|(object, _)| object.base < page.end && object.end > page.base)
        else {
            return Ok(None);
        };
        if self.has_other_history(&object, &chunks).await? {
            return Ok(None);
        }
        let mut is_trimmed = false;
        if object.base == page.base && object.base < self.catalog().start {
            let _memory = tiering.memory.acquire(chunks[0].bytes).await;
            let batches = tiering.remote.batches(key, &object, &chunks[0]).await?;
            is_trimmed = (format::batches(&batches).flatten().next()).is_some_and(|first| first.base > object.base);
        }
        tiering.context.host.yield_now().await;
        Ok(Some(Candidate {
            object,
            crc: crc_of(&chunks),
            is_trimmed,
        }))
    }

    /// Whether an object ends in another leader epoch than the partition has at that offset. An upload from before an
    /// unclean election can equal the committed object in offsets and size, and would take its place if that is lost.
    async fn has_other_history(&self, object: &TierPart, chunks: &[Chunk]) -> Result<bool, RemoteError> {
        let Some((epoch, last)) = self.slot.epoch_of(object.end - 1).zip(chunks.last()) else {
            return Ok(false);
        };
        let _memory = self.tiering.memory.acquire(last.bytes).await;
        match self.tiering.remote.batches(self.slot.key, object, last).await {
            // A page with one damaged object keeps the others readable.
            Err(error) if error.is_damage() => Ok(false),
            batches => Ok((format::batches(&batches?).flatten().last()).is_some_and(|batch| batch.epoch != epoch)),
        }
    }

    /// Writes a page with these contents, and commits it in place of `page`. The caller has the partition's turn.
    pub(super) async fn replace_page(&self, page: &TierPart, contents: Contents) -> Result<(), TierError> {
        let mut next = Catalog::clone(&self.catalog());
        let at = (next.parts.iter().position(|part| part == page)).ok_or(TierError::Superseded)?;
        let objects = match contents {
            Contents::Listed(objects) => objects,
            Contents::Found(found, cause) => {
                let mut objects = Vec::new();
                for link in self.links(&next, page, &found, cause).await? {
                    objects.push(match link.has_twin {
                        true => self.copy(&next, link.object).await?,
                        false => link.object,
                    });
                }
                objects
            }
        };
        next.parts[at] = self.write_page(&next, objects).await?;
        // A chain leaves out objects only if their records are deleted, and then so are those of earlier parts.
        if next.parts[at].base > page.base {
            next.parts.drain(..at);
        }
        self.commit(next).await
    }

    /// Chooses the objects of a lost page. If one of them is lost too, and the log has its records, uploads those.
    async fn links(
        &self,
        next: &Catalog,
        page: &TierPart,
        found: &[Candidate],
        cause: RemoteError,
    ) -> Result<Vec<Link>, TierError> {
        let failed = |reason: NoChain| TierError::NotRebuilt {
            cause: cause.clone(),
            end: match &reason {
                NoChain::Gap { offsets, .. } => offsets.end,
                NoChain::Mismatch | NoChain::Ambiguous => page.end,
            },
            reason: Box::new(reason),
        };
        let from = |base: Offset| base.max(next.start);
        let gap = match chain::choose(page, next.start, found, None) {
            Err(NoChain::Gap { offsets, is_single }) if is_single && self.can_upload_again(from(offsets.start)) => {
                offsets
            }
            chosen => return chosen.map_err(failed),
        };
        let built = self.build(next, gap.start, from(gap.start)..gap.end, true).await?;
        let uploaded = Candidate {
            object: built.part,
            crc: 0,
            is_trimmed: gap.start < next.start,
        };
        let links = chain::choose(page, next.start, found, Some(uploaded)).map_err(failed)?;
        self.put(built.part.id, built.content, built.memory).await.await?;
        Ok(links)
    }

    /// Uploads an object's batches under a new name, which no sweep of an earlier catalog deletes.
    async fn copy(&self, next: &Catalog, object: TierPart) -> Result<TierPart, TierError> {
        let (remote, key) = (&self.tiering.remote, self.slot.key);
        let memory = self.tiering.memory.acquire(object.bytes).await;
        let (chunks, mut content, mut copy) = (remote.index(key, &object).await?, Vec::new(), object);
        for chunk in chunks.iter() {
            content.push(remote.batches(key, &object, chunk).await?);
        }
        copy.id = self.new_id(next);
        let index = format::encode_index(key, copy.id, chunks.to_vec());
        copy.index_bytes = index.len() as u32;
        content.push(index);
        self.put(copy.id, content, memory).await.await?;
        // The copy replaces an object whose records may have left the disks.
        let _memory = self.tiering.memory.acquire(copy.bytes).await;
        remote.verify(key, &copy).await?;
        Ok(copy)
    }
}
