//! What a request needs to be allowed, by RocketMQ's names.

use std::fmt;

use crate::state::Action;

/// Which resource a request is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    /// The topic that it names. A retry topic stands for its group.
    Topic,
    /// The consumer group that it names.
    Group,
    /// All topics.
    Topics,
    /// All consumer groups.
    Groups,
    /// The cluster.
    Cluster,
}

/// One of these actions has to be allowed on the resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permission(pub Resource, pub &'static [Action]);

/// All of these.
pub type RequiredPermissions = &'static [Permission];

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(resource, actions) = self;
        write!(f, "{resource:?}:")?;
        for (index, action) in actions.iter().enumerate() {
            write!(f, "{}{action:?}", if index > 0 { "|" } else { "" })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn displays_in_policy_syntax() {
        assert_eq!(Permission(Resource::Topic, &[Action::Sub, Action::Get]).to_string(), "Topic:Sub|Get");
    }
}
