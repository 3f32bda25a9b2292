//! The place that holds a backup: a directory or a bucket, with or without encryption.
//!
//! `store::backup` works on files. In a plain directory they are real ones; otherwise these layers provide them.
//!
//! | file | job |
//! |---|---|
//! | `disk.rs` | implements [`platform::Disk`] |
//! | `files.rs`, `catalog.rs` | map files to objects |
//! | `encryption.rs`, `key.rs` | encrypt the objects, if there is a key |
//! | `objects.rs` | is the interface of the last two rows |
//! | `remote.rs`, `lease.rs` | keep the objects in S3, and admit one writer |
//! | `directory.rs` | keeps them in a directory |

mod catalog;
mod directory;
mod disk;
mod encryption;
mod files;
mod key;
mod lease;
mod objects;
mod remote;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, ensure};
use bucket::Location;
use platform::{Disk, OpenMode, OsDisk};
use store::backup::{Backup, BackupError, BackupWriter, Fault, FileKind};
use store::{DirLock, LockError};

use self::directory::Directory;
use self::disk::ObjectDisk;
use self::encryption::Encryption;
use self::key::Key;
use self::objects::{Objects, unless_missing};
use self::remote::Remote;

/// The arguments that name a backup.
#[derive(Debug, clap::Args)]
pub(super) struct StorageArgs {
    /// The backup's directory, or a URL: s3://bucket/prefix or file:///directory
    #[arg(value_name = "DIR")]
    #[expect(clippy::doc_markdown, reason = "this is help text")]
    dir: PathBuf,
    /// The key of an encrypted backup, such as the output of `openssl rand -hex 32`
    #[arg(long, value_name = "FILE", env = "TRIREME_BACKUP_KEY_FILE")]
    key_file: Option<PathBuf>,
}

/// An open place, which need not hold a backup yet.
pub(super) struct Storage {
    pub disk: Arc<dyn Disk>,
    /// The backup's path on `disk`. For a bucket, that is its URL.
    pub dir: PathBuf,
    /// The same as `disk`, unless the files are real.
    objects: Option<Arc<ObjectDisk>>,
    remote: Option<Arc<Remote>>,
}

/// Parses a URL. The error omits it, since it may contain a password.
pub(super) fn parse_url(text: &str) -> anyhow::Result<Location> {
    Location::parse(text).with_context(|| format!("invalid URL; expected {}", Location::SYNTAX))
}

impl StorageArgs {
    pub fn has_key(&self) -> bool {
        self.key_file.is_some()
    }

    /// Fails if the place cannot be read, or the key does not fit. Writes nothing.
    pub fn open(&self) -> anyhow::Result<Storage> {
        let key = self.key_file.as_deref().map(Key::read).transpose()?;
        // A mistyped URL would pass for a relative path, and the backup would end up on this machine.
        let text = self.dir.to_string_lossy();
        let is_url = text.contains("://")
            || ["s3:", "s3//", "file:"].iter().any(|start| text.to_lowercase().starts_with(start));
        let (dir, remote) = match is_url.then(|| parse_url(&text)).transpose()? {
            None => (self.dir.clone(), None),
            Some(Location::Directory(path)) => (path.into(), None),
            Some(location) => (location.to_string().into(), Some(Arc::new(Remote::new(location)?))),
        };
        let inner: Arc<dyn Objects> = match &remote {
            Some(remote) => remote.clone(),
            None if key.is_some() || holds_objects(&dir) => {
                Arc::new(Directory::new(Arc::new(OsDisk), dir.clone()))
            }
            None => return Ok(Storage { disk: Arc::new(OsDisk), dir, objects: None, remote }),
        };
        let disk = ObjectDisk::new(dir.clone(), Box::new(Encryption { inner, key }));
        let disk = Arc::new(disk.with_context(|| format!("cannot open {}", dir.display()))?);
        Ok(Storage { disk: disk.clone(), dir, objects: Some(disk), remote })
    }
}

/// Whether a directory has an encrypted backup, or one that was downloaded from a bucket.
fn holds_objects(dir: &Path) -> bool {
    let is_encrypted = |name: &&str| {
        let mut start = [0; key::MAGIC.len()];
        OsDisk
            .open(&dir.join(name), OpenMode::Read)
            .and_then(|file| file.read_exact_at(&mut start, 0))
            .is_ok()
            && start == key::MAGIC
    };
    let is_piece = |path: &PathBuf| {
        path.strip_prefix(dir).ok().and_then(Path::to_str).and_then(catalog::parse_name).is_some()
    };
    FileKind::RECORDS.iter().any(is_encrypted)
        || OsDisk.list(&dir.join(FileKind::LOG_DIR)).is_ok_and(|paths| paths.iter().any(is_piece))
}

impl Storage {
    /// The directory on this machine, unless the backup is in a bucket.
    pub fn local_dir(&self) -> Option<&Path> {
        self.remote.is_none().then_some(&self.dir)
    }

    pub fn backup(&self) -> Result<Backup, BackupError> {
        Backup::open(Arc::clone(&self.disk), &self.dir)
    }

    /// Waits until the lease of a killed writer has expired. Locking does that too, but without a notice.
    pub fn await_vacancy(&self) -> anyhow::Result<()> {
        let Some(remote) = &self.remote else { return Ok(()) };
        let notify = || {
            admin::progress::Progress::new("waiting").println(&format!(
                "checking for up to {} s whether the previous writer is still running",
                lease::EXPIRY.as_secs()
            ));
        };
        let is_vacant =
            remote.await_vacancy(notify).with_context(|| format!("failed to lock {}", self.dir.display()))?;
        ensure!(is_vacant, LockError::InUse { dir: self.dir.clone() });
        Ok(())
    }

    /// Fails if a file has become shorter, or a listed one is gone. Call it when everything is committed.
    pub fn check_sizes(&self, writer: &BackupWriter) -> Result<(), BackupError> {
        let (manifest, parts) = (writer.manifest(), writer.parts());
        self.objects
            .as_ref()
            .map_or(Ok(()), |disk| disk.files.lock().relist(""))
            .map_err(|cause| self.failed(cause))?;
        let segments = manifest.segments.iter().map(|copy| (copy.path_in(&self.dir), copy.bytes));
        let checkpoints = manifest.checkpoints.iter().map(|copy| (copy.path_in(&self.dir), copy.bytes));
        let ids = parts.list().map_err(|cause| self.failed(cause))?;
        for (path, expected) in
            segments.chain(checkpoints).chain(ids.iter().map(|id| (parts.path_of(*id), id.bytes)))
        {
            let found = self.disk.open(&path, OpenMode::Read).and_then(|file| match &self.objects {
                Some(disk) => Ok(disk.files.lock().catalog.bytes_before_hole(disk.name_of(&path)?)),
                None => file.len(),
            });
            let fault = match unless_missing(found).map_err(|cause| self.failed(cause))? {
                None => Fault::Missing,
                Some(found) if found < expected => Fault::Torn { found, expected },
                Some(_) => continue,
            };
            return Err(BackupError::Damaged { path, fault });
        }
        Ok(())
    }

    /// Rebuilds a damaged piece from those that were merged into it, if they are still there and have more intact entries.
    /// A repair would delete them.
    pub fn redo_damaged_merges(&self) -> Result<(), BackupError> {
        let Some(disk) = &self.objects else { return Ok(()) };
        if let Err(BackupError::NotFound { .. } | BackupError::Damaged { .. }) = self.backup() {
            return Ok(());
        }
        let (_lock, backup) = (DirLock::acquire(&**disk, &self.dir)?, self.backup()?);
        for copy in &backup.manifest().segments {
            let path = copy.path_in(&self.dir);
            let file = disk.name_of(&path).map_err(|cause| self.failed(cause))?;
            let count_intact = |prefers_sources| {
                disk.files.lock().prefer_sources(prefers_sources);
                let mut count = 0_u64;
                match backup
                    .entries(copy)
                    .and_then(|mut entries| entries.try_for_each(|entry| entry.map(|_| count += 1)))
                {
                    Ok(()) | Err(BackupError::Damaged { .. }) => Ok(count),
                    Err(error) => Err(error),
                }
            };
            let has_sources = !disk.files.lock().catalog.split(file).1.is_empty();
            if has_sources && count_intact(false)? < count_intact(true)? {
                disk.files.lock().rewrite_merged(file).map_err(|cause| self.failed(cause))?;
            }
            disk.files.lock().prefer_sources(false);
        }
        Ok(())
    }

    fn failed(&self, cause: std::io::Error) -> BackupError {
        BackupError::Io { path: self.dir.clone(), cause }
    }
}
