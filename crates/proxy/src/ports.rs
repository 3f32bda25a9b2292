//! Port assignment for broker groups that are not listed in `groupPorts`.
//!
//! Clients keep their routes while the proxy restarts, so a port must lead to the same group afterward. The
//! proxy stores nothing and therefore derives the port from the group's name.

use std::collections::BTreeSet;

use sha2::{Digest, Sha256};

use crate::config::{Config, VIP_PORT_OFFSET};

/// The number of hash functions tried per group.
const ATTEMPTS: u32 = 16;

/// The ports to try for `group`, best first. A port that one of `groups` could also take is skipped by both
/// groups, because the winner could otherwise differ after a restart.
pub(crate) fn candidates<'a>(
    config: &Config,
    group: &str,
    groups: impl Iterator<Item = &'a String>,
) -> Vec<u16> {
    let others: Vec<_> =
        groups.filter(|other| *other != group && !config.group_ports.contains_key(*other)).collect();
    let mut taken: BTreeSet<u16> =
        config.fixed_ports().flat_map(|port| [port, port.saturating_add(VIP_PORT_OFFSET)]).collect();
    let candidate = |attempt| {
        taken.extend(others.iter().filter_map(|other| hashed(config, other, attempt)));
        hashed(config, group, attempt).filter(|port| !taken.contains(port))
    };
    (0..ATTEMPTS).filter_map(candidate).collect()
}

/// Every four ports of the range hold two groups and their VIP channels.
fn hashed(config: &Config, group: &str, attempt: u32) -> Option<u16> {
    let range = config.group_port_range.as_ref()?;
    let digest = Sha256::new().chain_update(attempt.to_be_bytes()).chain_update(group).finalize();
    let hash = u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]]);
    let slot = (hash % (range.len() as u32 / 4 * 2)) as u16;
    Some(range.start() + slot / 2 * 4 + slot % 2 + VIP_PORT_OFFSET)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::read;

    #[test]
    fn ports_stay_in_the_range_and_never_meet_a_vip_port() {
        let config = read("namesrvAddr=a:1\ngroupPortRange=65526-65535").unwrap();
        let ports: BTreeSet<_> =
            (0..200).filter_map(|n| hashed(&config, &format!("broker-{n}"), 0)).collect();
        assert_eq!(ports, BTreeSet::from([65_528, 65_529, 65_532, 65_533]));
    }

    #[test]
    fn groups_whose_names_collide_get_ports_of_their_own() {
        let config = read("namesrvAddr=a:1").unwrap();
        let names: Vec<_> = (0..60).map(|n| format!("broker-{n}")).collect();
        let preferred: BTreeSet<_> = names.iter().map(|name| hashed(&config, name, 0)).collect();
        assert!(preferred.len() < names.len(), "the test needs a collision");
        let chosen: BTreeSet<_> =
            names.iter().map(|name| candidates(&config, name, names.iter())[0]).collect();
        assert_eq!(chosen.len(), names.len());
    }
}
