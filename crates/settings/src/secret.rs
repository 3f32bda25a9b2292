//! Secrets, given inline or in a separate file. They never appear in a configuration listing.

use std::collections::btree_map::Entry;
use std::path::Path;

use platform::{Disk, OpenMode, OsDisk};

use crate::Reader;
use crate::encoding::WideEncoding;

/// The minimum length of a secret. Sixteen random characters cannot be guessed over a network.
pub const SECRET_CHARS_MIN: usize = 16;
/// Far more than a secret needs.
const FILE_BYTES_MAX: u64 = 64 << 10;

impl Reader {
    /// Reads a secret from the property `name`, or from the first line of the file that the property
    /// `file_name` points to. Returns `None` if neither is set or the secret is invalid.
    pub fn secret(&mut self, name: &'static str, file_name: &'static str) -> Option<String> {
        let mut secret = self.confidential_text(name, file_name)?;
        if self.is_set(file_name) {
            secret = secret.lines().next().unwrap_or_default().trim().to_owned();
        }
        let chars = secret.chars().count();
        if chars < SECRET_CHARS_MIN {
            self.reject(&[], format!("{name} has {chars} characters, but needs at least {SECRET_CHARS_MIN}"));
            return None;
        }
        Some(secret)
    }

    /// Like [`secret`](Self::secret), but reads the whole file, and has no minimum length.
    pub fn confidential_text(&mut self, name: &'static str, file_name: &'static str) -> Option<String> {
        let written = self.optional_text(name);
        let file = self.optional_path(file_name);
        if written.is_some() {
            self.derive(name, "");
        }
        match (written, file) {
            (Some(_), Some(_)) => {
                self.reject(&[file_name], format!("set either {name} or {file_name}, not both"));
                None
            }
            (Some(secret), None) => Some(secret),
            (None, Some(file)) => match self.read_secret_file(&file) {
                Ok(secret) => Some(secret),
                Err(error) => {
                    self.reject_value(file_name, format!("a readable file: {error}"));
                    None
                }
            },
            (None, None) => None,
        }
    }

    fn read_secret_file(&self, file: &Path) -> std::io::Result<String> {
        let mut secrets = self.properties.secrets.lock();
        match secrets.entry(file.display().to_string()) {
            Entry::Occupied(known) => Ok(known.get().clone()),
            Entry::Vacant(new) => Ok(new.insert(read_text(file)?).clone()),
        }
    }
}

fn read_text(path: &Path) -> std::io::Result<String> {
    let file = OsDisk.open(path, OpenMode::Read)?;
    let bytes = file.len()?;
    if bytes > FILE_BYTES_MAX {
        return Err(std::io::Error::other(format!(
            "{bytes} bytes exceed the limit of {FILE_BYTES_MAX} bytes"
        )));
    }
    let mut content = vec![0; bytes as usize];
    file.read_exact_at(&mut content, 0)?;
    if let Some(wide) = WideEncoding::detect(&content).filter(|_| str::from_utf8(&content).is_err()) {
        return Err(std::io::Error::other(format!("the file is {}; save it as UTF-8", wide.name())));
    }
    let content = String::from_utf8(content).map_err(std::io::Error::other)?;
    Ok(content.trim_start_matches('\u{feff}').to_owned())
}
