//! A [`Disk`] on top of objects, with just what a backup needs. A temporary file stays in memory until it is renamed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, ErrorKind, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use platform::{Disk, DiskFile, DiskLock, OpenMode, Space};
use store::backup::FileKind;

use super::files::Files;
use super::key::encrypted_bytes;
use super::objects::Objects;

pub(super) struct ObjectDisk {
    root: PathBuf,
    pub files: Arc<Mutex<Files>>,
    temporary: Mutex<BTreeMap<String, Arc<Mutex<Vec<u8>>>>>,
    lock: Mutex<Weak<dyn DiskLock>>,
}

enum Handle {
    /// A temporary file, or one version of a record.
    Memory(Arc<Mutex<Vec<u8>>>),
    /// A file's name, and its length when it was opened.
    Stored(Arc<Mutex<Files>>, String, u64),
}

struct SharedLock {
    _lock: Arc<dyn DiskLock>,
}

impl DiskLock for SharedLock {}

impl ObjectDisk {
    /// Lists the objects, which then appear below `root`.
    pub fn new(root: PathBuf, objects: Box<dyn Objects>) -> io::Result<Self> {
        let files = Arc::new(Mutex::new(Files::new(objects)?));
        Ok(Self { root, files, temporary: Mutex::default(), lock: Mutex::new(Weak::<SharedLock>::new()) })
    }

    pub fn name_of<'a>(&self, path: &'a Path) -> io::Result<&'a str> {
        path.strip_prefix(&self.root).ok().and_then(Path::to_str).ok_or(ErrorKind::InvalidInput.into())
    }
}

impl Disk for ObjectDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let (name, mut files) = (self.name_of(path)?, self.files.lock());
        match (FileKind::of(name), mode) {
            (FileKind::Record, OpenMode::Read) => {
                let record = files.record(name, self.lock.lock().strong_count() > 0)?;
                return Ok(Arc::new(Handle::Memory(Arc::new(Mutex::new(record.into())))));
            }
            (FileKind::Temporary, OpenMode::Create | OpenMode::CreateNew) => {
                return Ok(Arc::new(Handle::Memory(Arc::clone(
                    self.temporary.lock().entry(name.to_owned()).or_default(),
                ))));
            }
            (FileKind::Record | FileKind::Temporary, _) | (_, OpenMode::CreateNew) => {
                return Err(ErrorKind::Unsupported.into());
            }
            _ if files.catalog.has_file(name) => {}
            (FileKind::Log, OpenMode::Create) => {}
            (FileKind::Immutable, OpenMode::Create) => files.replace(name, Vec::new())?,
            _ => return Err(ErrorKind::NotFound.into()),
        }
        Ok(Arc::new(Handle::Stored(Arc::clone(&self.files), name.to_owned(), files.catalog.len(name))))
    }

    fn create_dir_all(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let files = self.files.lock();
        let names: BTreeSet<_> =
            files.catalog.below(self.name_of(dir)?).filter_map(|name| name.split('/').next()).collect();
        Ok(names.into_iter().map(|name| dir.join(name)).collect())
    }

    fn exists(&self, path: &Path) -> bool {
        let catalog = &self.files.lock().catalog;
        self.name_of(path).is_ok_and(|name| {
            catalog.has_file(name)
                || catalog.below(name).next().is_some()
                || self.temporary.lock().contains_key(name)
        })
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (from, to, mut files) = (self.name_of(from)?, self.name_of(to)?, self.files.lock());
        match self.temporary.lock().remove(from) {
            Some(contents) => files.replace(to, std::mem::take(&mut contents.lock())),
            None if files.catalog.has_file(from) => files.rename(from, to),
            None => Err(ErrorKind::NotFound.into()),
        }
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.temporary.lock().remove(self.name_of(path)?);
        self.files.lock().remove(self.name_of(path)?)
    }

    fn remove_dir_all(&self, _: &Path) -> io::Result<()> {
        Err(ErrorKind::Unsupported.into())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn space(&self, _: &Path) -> io::Result<Space> {
        Err(ErrorKind::Unsupported.into())
    }

    fn lock(&self, _: &Path) -> io::Result<Option<Box<dyn DiskLock>>> {
        let mut files = self.files.lock();
        let Some(lock) = files.objects.lock()?.map(Arc::<dyn DiskLock>::from) else { return Ok(None) };
        files.reload()?;
        *self.lock.lock() = Arc::downgrade(&lock);
        Ok(Some(Box::new(SharedLock { _lock: lock })))
    }

    fn boot_id(&self) -> String {
        String::new()
    }
}

impl DiskFile for Handle {
    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        if offset.saturating_add(buf.len() as u64) > self.len()? {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        match self {
            Self::Memory(contents) => buf.copy_from_slice(&contents.lock()[offset as usize..][..buf.len()]),
            Self::Stored(files, name, _) => files.lock().read(name, buf, offset)?,
        }
        Ok(())
    }

    fn write_all_at(&self, parts: &[IoSlice<'_>], mut offset: u64) -> io::Result<()> {
        for part in parts {
            match self {
                Self::Memory(contents) => {
                    let mut contents = contents.lock();
                    let mut cursor = io::Cursor::new(&mut *contents);
                    cursor.set_position(offset);
                    io::Write::write_all(&mut cursor, part)?;
                }
                Self::Stored(files, name, _) if FileKind::of(name) == FileKind::Log => {
                    files.lock().write(name, part, offset)?;
                }
                // Adopting a file rewrites it to make it durable, which an object already is.
                Self::Stored(..) => {
                    let mut stored = vec![0; part.len()];
                    self.read_exact_at(&mut stored, offset)?;
                    if stored != **part {
                        return Err(ErrorKind::Unsupported.into());
                    }
                }
            }
            offset += part.len() as u64;
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        match self {
            Self::Memory(_) => Ok(()),
            Self::Stored(files, ..) => files.lock().flush(),
        }
    }

    /// Leaves room to encrypt the file in place.
    fn allocate(&self, bytes: u64) -> io::Result<()> {
        let Self::Memory(contents) = self else { return Err(ErrorKind::Unsupported.into()) };
        Ok(contents.lock().try_reserve_exact(encrypted_bytes(bytes) as usize)?)
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        match self {
            Self::Memory(contents) => contents.lock().resize(bytes as usize, 0),
            Self::Stored(files, name, len) if FileKind::of(name) == FileKind::Log && bytes <= *len => {
                files.lock().truncate(name, bytes)?;
            }
            Self::Stored(..) => return Err(ErrorKind::Unsupported.into()),
        }
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(match self {
            Self::Memory(contents) => contents.lock().len() as u64,
            Self::Stored(.., len) => *len,
        })
    }

    fn start_write_back(&self, _: u64, _: u64) {}

    fn drop_cache(&self, _: u64, _: u64) {}

    fn as_file(&self) -> Option<&File> {
        None
    }
}
