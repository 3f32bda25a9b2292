//! Settings that shield clients from a node's shutdown or failure.

use std::time::Duration;

use settings::Reader;

/// Failover settings. All of them are Trireme extensions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failover {
    /// `drainOnStop`: on shutdown, first wait up to 40 s until no client depends on this node. Default false.
    pub drain_on_stop: bool,
    /// `drainSecondsMax`: ends a drain after this long, for clients that refresh their routes more often than
    /// RocketMQ's default. Default 40 s, which is as long as a drain can take.
    pub drain_time_max: Duration,
    /// `secondName`: a follower registers the group under a second name, so that producers can continue when
    /// the leader fails. Every node then also listens on `listenPort` + 1 and - 1. Deprecated. Default false.
    pub second_name: bool,
    /// `pullFromFollowers`: direct consumers to the followers, so that they can continue when the leader
    /// fails. Defaults to the value of `secondName`.
    pub pull_from_followers: bool,
}

impl Failover {
    pub(super) fn read(reader: &mut Reader) -> Self {
        let second_name = reader.bool("secondName", false);
        if second_name {
            reader.warn(
                "secondName is deprecated, because applications see each queue twice; use groupAddress or trireme proxy \
                 instead (docs/upgrade.md has the steps)",
            );
        }
        Self {
            drain_on_stop: reader.bool("drainOnStop", false),
            drain_time_max: Duration::from_secs(reader.integer("drainSecondsMax", 40, 0..=40, "s")),
            second_name,
            pull_from_followers: reader.bool("pullFromFollowers", second_name),
        }
    }
}
