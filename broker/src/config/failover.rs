//! What spares clients the stop or the death of a node.

use settings::Reader;

/// What spares clients the stop or the death of a node. All names are our own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failover {
    /// `drainOnStop`: told to stop, this node first waits until no client needs it any more, up to 35 s. Default false.
    pub drain_on_stop: bool,
    /// `secondName`: a follower registers the group under a second name, so that producers go on when the leader dies. Every
    /// node then listens on `listenPort` + 1 and - 1 too. Deprecated. Default false.
    pub second_name: bool,
    /// `pullFromFollowers`: consumers are sent to the followers for their messages, so that they go on when the leader dies.
    /// Default `secondName`.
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
            second_name,
            pull_from_followers: reader.bool("pullFromFollowers", second_name),
        }
    }
}
