//! Configurations by their names: what the tables of topics and of groups have in common.

use serde::{Deserialize, Serialize};

use super::shared::Table;
use super::{Outcome, Version};

/// A configuration that has a name.
pub(super) trait NamedConfig: Clone + PartialEq {
    fn name(&self) -> &str;

    /// About how many bytes it takes.
    fn bytes(&self) -> u64;
}

/// All of them, by name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(bound(serialize = "T: Clone + Serialize", deserialize = "T: Clone + Deserialize<'de>"))]
pub(super) struct ConfigTable<T: Clone> {
    pub(super) by_name: Table<String, T>,
    pub(super) version: Version,
}

impl<T: Clone> Default for ConfigTable<T> {
    fn default() -> Self {
        Self { by_name: Table::new(), version: Version::default() }
    }
}

impl<T: NamedConfig> ConfigTable<T> {
    pub(super) fn put(&mut self, configs: &[T], only_new: bool, now_ms: u64) -> Outcome {
        let mut changed = false;
        for config in configs {
            let existing = self.by_name.get(config.name());
            if existing == Some(config) || (only_new && existing.is_some()) {
                continue;
            }
            self.by_name.insert(config.name().to_owned(), config.clone());
            changed = true;
        }
        if changed {
            self.version.bump(now_ms);
        }
        Outcome::Done { changed }
    }

    /// Says whether there was one of that name.
    pub(super) fn remove(&mut self, name: &str, now_ms: u64) -> bool {
        let changed = self.by_name.remove(name).is_some();
        if changed {
            self.version.bump(now_ms);
        }
        changed
    }

    /// About how many bytes they take.
    pub(super) fn total_bytes(&self) -> u64 {
        self.by_name.values().map(T::bytes).sum()
    }

    /// About how many bytes these would add.
    pub(super) fn growth(&self, configs: &[T], only_new: bool) -> u64 {
        let existing = configs.iter().map(|new| (new, self.by_name.get(new.name())));
        let applied = existing.filter(|(_, existing)| !only_new || existing.is_none());
        applied.map(|(new, existing)| new.bytes().saturating_sub(existing.map_or(0, T::bytes))).sum()
    }
}
