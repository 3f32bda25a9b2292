//! The methods of [`Archive`] for the parts that are in a bucket.
//!
//! A node has such a part once it has its footer. A failed read does not change that, since no other node has a better copy.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use platform::Bucket;
use tracing::debug;

use super::build::PartBuilder;
use super::footer::{Footer, Footers};
use super::id::PartId;
use super::pages::{self, PAGE_BYTES};
use super::part::{Part, Source};
use super::reader::Archive;

const VERIFY_BYTES: u64 = 4 << 20;

/// Downloads a part's object, and checks every page.
///
/// # Errors
/// If the bucket fails, or the object is missing or damaged.
pub async fn verify_object(bucket: &dyn Bucket, id: PartId) -> io::Result<()> {
    for at in (0..id.bytes).step_by(VERIFY_BYTES as usize) {
        verify_pages(bucket, id, at..id.bytes.min(at + VERIFY_BYTES)).await?;
    }
    Ok(())
}

async fn verify_pages(bucket: &dyn Bucket, id: PartId, range: Range<u64>) -> io::Result<()> {
    pages::verified(&id, bucket.get(&id.object_name(), range.clone()).await?.into(), range.start).map(drop)
}

impl Archive {
    /// Sets the bucket, and how much of it may be cached in memory.
    pub fn attach(&self, bucket: Arc<dyn Bucket>, cache_bytes: u64) {
        self.remote.attach(bucket, cache_bytes);
    }

    /// Records that the bucket has answered another request, so that reads wait for it again.
    pub fn end_outage(&self) {
        self.remote.end_outage();
    }

    /// Takes up a part in the bucket, and saves its footer if the disk `has_room`.
    ///
    /// # Errors
    /// If the footer is damaged.
    pub fn add_object(&self, footer: &Footer, has_room: bool) -> io::Result<()> {
        let source = Source::Bucket(Arc::clone(&self.remote));
        let part = Part::open(footer.id, &|pages| footer.read(pages), source, Arc::clone(&self.dir.cache))?;
        if has_room && let Err(error) = Footers(&self.dir).save(footer) {
            debug!(part = %footer.id, %error, "failed to save a footer; the next start downloads it again");
        }
        self.catalog.write().load(part);
        Ok(())
    }

    /// The listed parts whose objects are known to be missing, altered or unreadable, oldest first.
    pub fn damaged_objects(&self) -> Vec<PartId> {
        let mut ids = self.suspect_objects();
        ids.retain(|id| self.is_damaged_object(*id));
        ids
    }

    /// Whether it is one of the [damaged objects](Self::damaged_objects).
    pub fn is_damaged_object(&self, id: PartId) -> bool {
        self.remote.damaged().get(&id).is_some_and(|damage| damage.is_confirmed)
    }

    /// The listed parts of which a read has failed, for any reason.
    pub fn suspect_objects(&self) -> Vec<PartId> {
        let catalog = self.catalog.read();
        let mut damaged = self.remote.damaged();
        damaged.retain(|id, _| catalog.listed.contains(id));
        damaged.keys().copied().collect()
    }

    /// Records that an object is missing or truncated.
    pub fn record_missing(&self, id: PartId) {
        self.remote.record_damage(id, id.bytes.saturating_sub(1) / PAGE_BYTES * PAGE_BYTES..id.bytes);
    }

    /// Repeats the failed read of a suspect object, which clears or confirms the damage. Call it while the bucket responds.
    pub async fn recheck(&self, bucket: &dyn Bucket, id: PartId) {
        let Some(damage) = self.remote.damaged().get(&id).cloned() else { return };
        match verify_pages(bucket, id, damage.pages.clone()).await {
            Ok(()) => drop(self.remote.damaged().remove(&id)),
            Err(_) => self.remote.record_damage(id, damage.pages),
        }
    }

    /// Collects the intact messages in what is left of an object. Returns `None` if it is not damaged.
    ///
    /// # Errors
    /// If an intact page holds something other than messages.
    pub fn salvage_object(&self, id: PartId, object: Bytes) -> io::Result<Option<PartBuilder>> {
        if pages::intact_bytes(&id, &object[..object.len().min(id.bytes as usize)], 0) as u64 == id.bytes {
            return Ok(None);
        }
        self.intact(id)
            .map_or_else(
                || Ok(PartBuilder::default()),
                |part| PartBuilder::salvage(&part.with_contents(object)),
            )
            .map(Some)
    }

    /// If a message is in the bucket, interpolates its store time within its run. Does no I/O.
    pub fn estimate_stored_ms(&self, queue: (&str, u32), offset: u64) -> Option<u64> {
        let catalog = self.catalog.read();
        let (run, _) = catalog
            .runs_from(queue, offset)
            .next()
            .filter(|(run, part)| part.is_remote() && run.first_stored_ms > 0)?;
        let span_ms = run.last_stored_ms.saturating_sub(run.first_stored_ms);
        Some(
            run.first_stored_ms
                + span_ms.saturating_mul(offset.checked_sub(run.first_offset)?)
                    / u64::from(run.count - 1).max(1),
        )
    }

    pub(super) fn load_saved_footers(&self) -> io::Result<()> {
        let footers = Footers(&self.dir);
        for id in footers.list()? {
            if footers.read(id).and_then(|footer| self.add_object(&footer, false)).is_err() {
                footers.remove(id)?;
            }
        }
        Ok(())
    }

    pub(super) fn remove_footers(&self, is_obsolete: &dyn Fn(&PartId) -> bool) -> io::Result<()> {
        let catalog = self.catalog.read();
        if catalog.lacking.is_empty() && catalog.loaded.len() == catalog.listed.len() {
            return Ok(());
        }
        let ids: Vec<_> =
            catalog.loaded.values().filter(|part| part.is_remote()).map(|part| part.id()).collect();
        drop(catalog);
        for id in ids.into_iter().filter(is_obsolete) {
            let mut catalog = self.catalog.write();
            if !catalog.listed.contains(&id) {
                catalog.loaded.remove(&id);
                drop(catalog);
                Footers(&self.dir).remove(id)?;
            }
        }
        Ok(())
    }
}
