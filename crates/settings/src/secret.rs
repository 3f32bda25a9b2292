//! Secrets, given inline or in a separate file. They never appear in a configuration listing.

use std::collections::btree_map::Entry;
use std::path::Path;

use platform::{OsDisk, check_decoded, read_text};

use crate::Reader;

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
            if secret.starts_with('#') && secret.trim_end().contains('\n') {
                self.reject_value(
                    file_name,
                    "a file with the secret on its first line, but that is a comment",
                );
                return None;
            }
            secret = secret.lines().next().unwrap_or_default().trim().to_owned();
        }
        let chars = secret.chars().count();
        if chars < SECRET_CHARS_MIN {
            self.reject(
                &[file_name],
                format!("{name} has {chars} characters, but needs at least {SECRET_CHARS_MIN}"),
            );
            return None;
        }
        Some(secret)
    }

    /// Like [`secret`](Self::secret), but reads the whole file, and has no minimum length.
    pub fn confidential_text(&mut self, name: &'static str, file_name: &'static str) -> Option<String> {
        let written = Some(self.secret_text(name)).filter(|text| !text.is_empty());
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
            Entry::Vacant(new) => {
                let text = read_text(&OsDisk, file, FILE_BYTES_MAX)?;
                check_decoded(&text).map_err(std::io::Error::other)?;
                Ok(new.insert(text).clone())
            }
        }
    }
}
