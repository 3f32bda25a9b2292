//! The methods of [`Archive`] for the parts that are in a bucket.
//!
//! A node has such a part once it has its footer. A failed read does not change that, since no other node has a better copy.

use std::io;
use std::sync::Arc;

use platform::Bucket;
use tracing::debug;

use super::footer::{Footer, Footers};
use super::id::PartId;
use super::pages::{self, PAGE_BYTES};
use super::part::{Part, Source};
use super::reader::Archive;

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

    /// The listed parts whose objects were found missing or altered, oldest first.
    pub fn damaged_objects(&self) -> Vec<PartId> {
        let catalog = self.catalog.read();
        let mut damaged = self.remote.damaged();
        damaged.retain(|id, _| catalog.listed.contains(id));
        damaged.keys().copied().collect()
    }

    /// Records that an object is missing or truncated.
    pub fn record_missing(&self, id: PartId) {
        self.remote.record_damage(id, id.bytes.saturating_sub(1) / PAGE_BYTES * PAGE_BYTES..id.bytes);
    }

    /// Reads the damaged pages of an object again, and forgets the damage if it is gone.
    ///
    /// # Errors
    /// If they are still unreadable.
    pub async fn recheck(&self, bucket: &dyn Bucket, id: PartId) -> io::Result<()> {
        let Some(range) = self.remote.damaged().get(&id).cloned() else { return Ok(()) };
        pages::verified(&id, bucket.get(&id.object_name(), range.clone()).await?.into(), range.start)?;
        self.remote.damaged().remove(&id);
        Ok(())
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
