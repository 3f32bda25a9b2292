//! The ports of broker groups that have none in `groupPorts`.
//!
//! Clients keep their routes while the proxy restarts, so a port must lead to the same group afterwards. The proxy stores nothing and
//! therefore derives the port from the group's name.

use crate::config::{Config, VIP_PORT_OFFSET};

/// The port for `group`. `None` if there is no range, or the port belongs to something else, which may be one of the `others`: then
/// neither group gets it, since the winner could differ after a restart.
pub(crate) fn derive<'a>(
    config: &Config,
    group: &str,
    mut others: impl Iterator<Item = &'a String>,
) -> Option<u16> {
    let port = hashed(config, group)?;
    let is_fixed = config.fixed_ports().any(|fixed| fixed == port || fixed == port - VIP_PORT_OFFSET);
    let is_contested = others.any(|other| {
        other != group && !config.group_ports.contains_key(other) && hashed(config, other) == Some(port)
    });
    (!is_fixed && !is_contested).then_some(port)
}

/// Every four ports of the range hold two groups and their VIP channels.
fn hashed(config: &Config, group: &str) -> Option<u16> {
    let range = config.group_port_range.as_ref()?;
    let slot = (crc32c::crc32c(group.as_bytes()) % (range.len() as u32 / 4 * 2)) as u16;
    Some(range.start() + slot / 2 * 4 + slot % 2 + VIP_PORT_OFFSET)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::config::tests::read;

    #[test]
    fn ports_stay_in_the_range_and_never_meet_a_vip_port() {
        let config = read("namesrvAddr=a:1\ngroupPortRange=65526-65535").unwrap();
        let ports: BTreeSet<_> = (0..200).filter_map(|n| hashed(&config, &format!("broker-{n}"))).collect();
        assert_eq!(ports, BTreeSet::from([65_528, 65_529, 65_532, 65_533]));
    }

    #[test]
    fn a_contested_port_goes_to_neither_group() {
        let config = read("namesrvAddr=a:1\ngroupPortRange=20000-20003").unwrap();
        let names: Vec<_> = (0..20).map(|n| format!("broker-{n}")).collect();
        assert!(derive(&config, &names[0], names[..1].iter()).is_some());
        assert_eq!(derive(&config, &names[0], names.iter()), None);
    }
}
