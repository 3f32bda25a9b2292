//! `trireme secret`: creates the files for `peerSecretFile` and `registerSecretFile`.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use platform::{Disk, OpenMode, OsRng, Platform, RngSource};
use rand::Rng;

use crate::machine;

pub(crate) fn run(paths: &[PathBuf]) -> anyhow::Result<ExitCode> {
    machine::create_private_files();
    for path in paths {
        let verb = if create(&*Platform::os().disk, path)? { "created" } else { "kept" };
        println!("{verb} {}", path.display());
    }
    Ok(ExitCode::SUCCESS)
}

/// Writes a new secret, unless the file exists. Returns whether it did.
pub(crate) fn create(disk: &dyn Disk, path: &Path) -> anyhow::Result<bool> {
    if disk.exists(path) {
        return Ok(false);
    }
    let secret = format!("{:032x}\n", OsRng.rng("secret").random::<u128>());
    let mut temp = path.to_owned();
    temp.as_mut_os_string().push(".tmp");
    let write = || {
        let file = disk.open(&temp, OpenMode::Create)?;
        file.write_all_at(&[IoSlice::new(secret.as_bytes())], 0)?;
        file.sync_data()?;
        disk.rename(&temp, path)
    };
    write().with_context(|| format!("cannot write {}", path.display()))?;
    Ok(true)
}
