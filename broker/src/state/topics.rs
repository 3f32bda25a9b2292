//! The topic table.

use imbl::ordmap::DiffItem;
use store::codec::Record;

use super::configs::{ConfigTable, NamedConfig};
use super::section::{FIXED_BYTES, SECTION_BYTES_MAX, Section, string_bytes, string_map_bytes};
use super::{TopicConfig, Version};

/// All topics. The version also changes when `brokerPermission` does.
pub(super) type Topics = ConfigTable<TopicConfig>;

/// The topic table at one moment.
pub struct TopicSnapshot(pub(super) Topics);

impl TopicSnapshot {
    /// The version of the table.
    pub fn version(&self) -> Version {
        self.0.version
    }

    /// All topics, by name.
    pub fn topics(&self) -> impl Iterator<Item = &TopicConfig> {
        self.0.by_name.values()
    }

    /// The topics that differ from `earlier`, with `None` for a deleted one. It skips the parts that both share.
    pub fn changes_since<'a>(
        &'a self,
        earlier: &'a Self,
    ) -> impl Iterator<Item = (&'a str, Option<&'a TopicConfig>)> {
        earlier.0.by_name.diff(&self.0.by_name).map(|item| match item {
            DiffItem::Add(name, topic) | DiffItem::Update { new: (name, topic), .. } => {
                (name.as_str(), Some(topic))
            }
            DiffItem::Remove(name, _) => (name.as_str(), None),
        })
    }
}

impl Record for Topics {
    const KIND: u16 = 0x0303;
    const NAME: &'static str = "topics";
    const BYTES_MAX: usize = SECTION_BYTES_MAX;
}

impl Section for Topics {
    fn bytes(&self) -> u64 {
        self.total_bytes()
    }
}

impl NamedConfig for TopicConfig {
    fn name(&self) -> &str {
        &self.name
    }

    fn bytes(&self) -> u64 {
        FIXED_BYTES + 2 * string_bytes(&self.name) + string_map_bytes(&self.attributes)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::{Rng, SeedableRng};

    use super::*;
    use crate::state::tests::{filled, golden};

    #[test]
    fn the_changes_turn_one_snapshot_into_the_next() {
        let (mut rng, template) =
            (rand::rngs::StdRng::seed_from_u64(1), filled().topics().next().cloned().unwrap());
        let (mut table, mut copy) = (Topics::default(), BTreeMap::new());
        for _ in 0..400 {
            let earlier = TopicSnapshot(table.clone());
            for _ in 0..rng.random_range(0..20) {
                let name = format!("t{}", rng.random_range(0..2_000));
                match rng.random_range(0..3) {
                    0 => drop(table.remove(&name, 0)),
                    perm => drop(table.put(&[TopicConfig { name, perm, ..template.clone() }], false, 0)),
                }
            }
            for (name, topic) in TopicSnapshot(table.clone()).changes_since(&earlier) {
                copy.remove(name);
                copy.extend(topic.map(|topic| (name.to_owned(), topic.perm)));
            }
            assert!(table.by_name.iter().map(|(name, topic)| (name, &topic.perm)).eq(&copy));
        }
    }

    #[test]
    fn encoding_is_stable() {
        golden(&[filled().topics], &[]);
    }
}
