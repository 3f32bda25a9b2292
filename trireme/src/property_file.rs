//! Reads a property file from disk.

use std::path::Path;

use anyhow::Context;
use platform::{Disk, OpenMode};
use settings::Properties;

/// A property file is a few KiB, so anything this large is the wrong file.
const CONFIG_BYTES_MAX: u64 = 1 << 20;

/// Reads the properties in `path`. Returns an empty set if there is no path.
pub(crate) fn read(disk: &dyn Disk, path: Option<&Path>) -> anyhow::Result<Properties> {
    let Some(path) = path else { return Ok(Properties::new()) };
    Ok(Properties::parse(&read_bytes(disk, path)?, &path.display().to_string())?)
}

/// Reads a whole configuration file.
pub(crate) fn read_bytes(disk: &dyn Disk, path: &Path) -> anyhow::Result<Vec<u8>> {
    read_small(disk, path).with_context(|| format!("cannot read the configuration {}", path.display()))
}

/// Reads a file that is no larger than a configuration.
pub(crate) fn read_small(disk: &dyn Disk, path: &Path) -> std::io::Result<Vec<u8>> {
    let file = disk.open(path, OpenMode::Read)?;
    let bytes = file.len()?;
    if bytes > CONFIG_BYTES_MAX {
        let reason = format!("{bytes} bytes exceed the limit of {CONFIG_BYTES_MAX} bytes");
        return Err(std::io::Error::new(std::io::ErrorKind::FileTooLarge, reason));
    }
    let mut text = vec![0; bytes as usize];
    file.read_exact_at(&mut text, 0)?;
    Ok(text)
}
