//! A run's object storage. It is a directory, so that it needs no server.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use platform::{Disk, OpenMode, OsDisk};
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio::sync::Mutex;

use crate::fault::FaultKind;

/// The directory that serves as a run's bucket.
pub struct BucketDir {
    root: PathBuf,
    /// Held by the current fault.
    pub(crate) turn: Mutex<()>,
}

/// A change to the bucket. Dropping it undoes the change, so that an interrupted phase heals too.
pub(crate) enum Damage {
    Hidden(PathBuf),
    Flipped(PathBuf, u64),
}

impl BucketDir {
    /// Creates it in the output directory `dir`.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn create(dir: &Path) -> io::Result<Self> {
        let root = dir.join("bucket");
        OsDisk.create_dir_all(&root.join("objects"))?;
        let root = root.canonicalize()?;
        // An upload that is in flight would recreate a directory that was moved, so an outage moves a link.
        std::os::unix::fs::symlink("objects", root.join("mount"))?;
        Ok(Self { root, turn: Mutex::default() })
    }

    /// The value for `archiveUrl`.
    pub fn url(&self) -> String {
        format!("file://{}/mount", self.root.display())
    }

    /// Deletes it.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn remove(&self) -> io::Result<()> {
        OsDisk.remove_dir_all(&self.root)
    }

    pub(crate) fn damage(&self, kind: FaultKind, mut rng: StdRng) -> Result<Damage> {
        if kind == FaultKind::BucketOutage {
            return Ok(hide(self.root.join("mount"))?);
        }
        let groups = OsDisk.list(&self.root.join("objects"))?;
        let mut objects: Vec<_> =
            groups.iter().flat_map(|dir| OsDisk.list(&dir.join("parts"))).flatten().collect();
        objects.retain(|path| path.extension() == Some("part".as_ref()));
        let path = objects.choose(&mut rng).context("nothing has been uploaded")?.clone();
        if rng.random() {
            return Ok(hide(path)?);
        }
        let position = rng.random_range(0..path.metadata()?.len().max(1));
        flip(&path, position)?;
        Ok(Damage::Flipped(path, position))
    }
}

fn hide(path: PathBuf) -> io::Result<Damage> {
    OsDisk.rename(&path, &path.with_extension("hidden")).map(|()| Damage::Hidden(path))
}

fn flip(path: &Path, position: u64) -> io::Result<()> {
    let (file, mut byte) = (OsDisk.open(path, OpenMode::ReadWrite)?, [0]);
    file.read_exact_at(&mut byte, position)?;
    file.write_all_at(&[IoSlice::new(&[byte[0] ^ 1])], position)
}

impl Drop for Damage {
    fn drop(&mut self) {
        // The group may have deleted the object meanwhile. Any other failure shows in the final reads.
        let _ = match self {
            Self::Hidden(path) => OsDisk.rename(&path.with_extension("hidden"), path),
            Self::Flipped(path, position) => flip(path, *position),
        };
    }
}
