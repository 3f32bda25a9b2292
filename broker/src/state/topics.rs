//! The topic table.

use store::codec::Record;

use super::TopicConfig;
use super::configs::{ConfigTable, NamedConfig};
use super::section::{FIXED_BYTES, SECTION_BYTES_MAX, Section, string_bytes, string_map_bytes};

/// All topics. The version also changes when `brokerPermission` does.
pub(super) type Topics = ConfigTable<TopicConfig>;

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
    use crate::state::tests::{filled, golden};

    #[test]
    fn encoding_is_stable() {
        golden(&[filled().topics], &[]);
    }
}
