//! The causes of a peer's refusal that a node acts on.
//!
//! The released peer protocol carries a refusal as text, so each cause is encoded as a fixed phrase within it. Only this
//! file knows the phrases.

/// Why a peer has refused a connection, a call or leadership. It displays as its phrase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// The caller was removed from the group, or moved. The phrase starts the text.
    #[error("no longer a member: ")]
    Excluded,
    /// The peer has never heard of the caller. The phrase goes between their names.
    #[error(" is not known to ")]
    Stranger,
    /// The disk of the node with this id is full.
    #[error("the disk of {} is full", crate::node_name(*.0))]
    DiskFull(crate::NodeId),
}

impl Cause {
    /// Whether this is the cause of a peer's `refusal`.
    pub fn explains(self, refusal: &str) -> bool {
        match self {
            Self::Excluded => refusal.starts_with(&self.to_string()),
            Self::Stranger | Self::DiskFull(_) => refusal.contains(&self.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_released_text_has_exactly_its_cause() {
        let released = [
            (Cause::Excluded, "no longer a member: n1 was moved from a:1 to b:1. Stop the process at a:1"),
            (Cause::Stranger, "n3 is not known to n0"),
            (Cause::DiskFull(2), "the disk of n1 is full"),
            (Cause::DiskFull(12), "the disk of n11 is full"),
        ];
        for (cause, _) in released {
            for (expected, text) in released {
                assert_eq!(cause.explains(text), cause == expected, "{cause:?}: {text}");
            }
        }
    }
}
