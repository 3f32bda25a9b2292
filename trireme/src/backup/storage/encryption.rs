//! Encrypts objects if there is a key, and refuses a backup that was written with another key or none.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use platform::DiskLock;
use store::backup::FileKind;

use super::key::{Key, LABEL_BYTES, MAGIC, PAYLOAD_BYTES, encrypted_bytes, plain_bytes};
use super::objects::{Objects, RangeRequest, unless_missing};

const SAMPLES_MAX: usize = 8;

pub(super) struct Encryption {
    pub inner: Arc<dyn Objects>,
    pub key: Option<Key>,
}

impl Encryption {
    /// With the wrong key, everything would look damaged, and a repair would delete it.
    fn check_key(&self, listing: &[(String, u64)]) -> io::Result<()> {
        let fits =
            |label: &Bytes| self.key.as_ref().map_or(!label.starts_with(&MAGIC), |key| *label == key.label);
        let records = self.sample(listing, FileKind::Record)?;
        if records.len() > 1 && records.iter().all(fits) {
            return Ok(());
        }
        // A single record may be damaged, or come from another backup.
        let labels =
            Some(self.sample(listing, FileKind::Log)?).filter(|labels| !labels.is_empty()).unwrap_or(records);
        if labels.is_empty() || labels.iter().any(fits) {
            return Ok(());
        }
        Err(io::Error::other(match (&self.key, labels.iter().any(|label| label.starts_with(&MAGIC))) {
            (None, _) => "the backup is encrypted; pass its key with --key-file",
            (Some(_), true) => "the backup is encrypted with another key",
            (Some(_), false) => {
                "the backup is not encrypted; omit --key-file, or start an encrypted one elsewhere"
            }
        }))
    }

    /// The first bytes of a few objects.
    fn sample(&self, listing: &[(String, u64)], kind: FileKind) -> io::Result<Vec<Bytes>> {
        let (range, mut labels) = (0..LABEL_BYTES as u64, Vec::new());
        for (name, bytes) in listing
            .iter()
            .filter(|(name, bytes)| FileKind::of(name) == kind && *bytes >= range.end)
            .take(SAMPLES_MAX)
        {
            let request = RangeRequest { name, range: range.clone(), object_bytes: *bytes };
            labels.extend(unless_missing(self.inner.get(&[request]))?.unwrap_or_default());
        }
        Ok(labels)
    }
}

impl Objects for Encryption {
    fn list(&self, dir: &str) -> io::Result<Vec<(String, u64)>> {
        let mut listing = self.inner.list(dir)?;
        if dir.is_empty() {
            self.check_key(&listing)?;
        }
        for (_, bytes) in listing.iter_mut().filter(|_| self.key.is_some()) {
            *bytes = plain_bytes(*bytes);
        }
        Ok(listing)
    }

    fn get(&self, requests: &[RangeRequest<'_>]) -> io::Result<Vec<Bytes>> {
        let Some(key) = &self.key else { return self.inner.get(requests) };
        let widened = requests.iter().map(|RangeRequest { name, range, object_bytes }| {
            let (start, end) =
                (range.start - range.start % PAYLOAD_BYTES, range.end.next_multiple_of(PAYLOAD_BYTES));
            let object_bytes = encrypted_bytes(*object_bytes);
            RangeRequest {
                name,
                range: encrypted_bytes(start)..encrypted_bytes(end).min(object_bytes),
                object_bytes,
            }
        });
        let responses = self.inner.get(&widened.collect::<Vec<_>>())?;
        let plain = requests.iter().zip(responses).map(|(RangeRequest { name, range, .. }, frames)| {
            let (plain, start) =
                (key.decrypt(name, range.start / PAYLOAD_BYTES, &frames), range.start % PAYLOAD_BYTES);
            Bytes::from(plain).slice(start as usize..(start + range.end - range.start) as usize)
        });
        Ok(plain.collect())
    }

    fn get_record(&self, name: &str) -> io::Result<Bytes> {
        let object = self.inner.get_record(name)?;
        Ok(self.key.as_ref().map(|key| key.decrypt(name, 0, &object).into()).unwrap_or(object))
    }

    fn put(&self, mut objects: Vec<(String, Vec<u8>)>) -> io::Result<()> {
        if let Some(key) = &self.key {
            objects.iter_mut().try_for_each(|(name, contents)| key.encrypt(name, contents))?;
        }
        self.inner.put(objects)
    }

    fn delete(&self, names: &[String]) -> io::Result<()> {
        self.inner.delete(names)
    }

    fn lock(&self) -> io::Result<Option<Box<dyn DiskLock>>> {
        self.inner.lock()
    }
}
