//! Path properties: expands the home directory, and rejects other placeholders.

use std::path::{Path, PathBuf};

use platform::{Disk, OsDisk};

use crate::Reader;

/// Spellings of the home directory at the start of a path.
const HOME: [&str; 4] = ["~", "$HOME", "${HOME}", "${user.home}"];

impl Reader {
    /// Reads a path, expanding a leading `~`, `$HOME` or `${user.home}`. Other placeholders are rejected.
    ///
    /// A path that exists exactly as written is never expanded or rejected, because it may hold a node's
    /// data.
    pub fn path(&mut self, name: &'static str, default: &Path) -> PathBuf {
        let default = default.display().to_string();
        if self
            .raw_value(name)
            .is_some_and(|text| text.starts_with('%') || text.contains(" ;") || text.contains('\u{200b}'))
        {
            self.reject_value(name, "a path without a %VARIABLE%, a ; comment or a zero-width space");
        }
        let text = self.raw_value(name).unwrap_or_default();
        if !(text.starts_with(['~', '$']) || text.contains("${")) {
            return self.text(name, &default).into();
        }
        let written = self.verbatim(name, &default);
        if OsDisk.exists(Path::new(&written)) {
            self.warn_about(name, "is not expanded, because a path with exactly this name exists");
            return written.into();
        }
        let below_home = HOME
            .iter()
            .filter_map(|home| written.strip_prefix(home))
            .find(|rest| (rest.is_empty() || rest.starts_with('/')) && !rest.contains("${"));
        let Some(rest) = below_home else {
            self.reject_value(name, "a path without placeholders, except a leading ~, $HOME or ${user.home}");
            return written.into();
        };
        let expanded = format!("{}{rest}", self.home.display());
        self.derive(name, expanded.as_str());
        expanded.into()
    }

    /// Like [`Reader::path`], but returns `None` if the property is unset or empty.
    pub fn optional_path(&mut self, name: &'static str) -> Option<PathBuf> {
        Some(self.path(name, Path::new(""))).filter(|path| !path.as_os_str().is_empty())
    }
}
