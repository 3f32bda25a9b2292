//! Reads a property file from disk.

use std::path::Path;

use anyhow::Context;
use platform::Disk;
use settings::Properties;

/// A property file is a few KiB, so anything this large is the wrong file.
pub(crate) const BYTES_MAX: u64 = 1 << 20;

/// Reads the properties in `path`. Returns an empty set if there is no path.
pub(crate) fn read(disk: &dyn Disk, path: Option<&Path>) -> anyhow::Result<Properties> {
    let Some(path) = path else { return Ok(Properties::new()) };
    Ok(Properties::parse(&read_bytes(disk, path)?, &path.display().to_string())?)
}

/// Reads a whole configuration file.
pub(crate) fn read_bytes(disk: &dyn Disk, path: &Path) -> anyhow::Result<Vec<u8>> {
    platform::read_file(disk, path, BYTES_MAX)
        .with_context(|| format!("cannot read the configuration {}", path.display()))
}
