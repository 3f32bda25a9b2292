//! The reasons for a rejection that its response code does not tell apart.

use crate::{Command, ResponseCode as code};

/// Why a request was rejected. Trireme sends it in the response field [`Reason::FIELD`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The request has no valid signature of an enabled user, or names no valid resource.
    Unauthenticated,
    /// The user's rules do not allow the request.
    DeniedByRules,
    /// The node is not the leader, and cannot reach one.
    NoLeader,
    /// No half message matches the request.
    UnknownTransaction,
    /// The transaction can no longer end in the requested way.
    TransactionEnded,
    /// The broker does not filter by SQL92.
    SqlDisabled,
}

impl Reason {
    /// The name of the response field.
    pub const FIELD: &str = "reason";

    const ALL: [Self; 6] = [
        Self::Unauthenticated,
        Self::DeniedByRules,
        Self::NoLeader,
        Self::UnknownTransaction,
        Self::TransactionEnded,
        Self::SqlDisabled,
    ];

    /// The value of the response field.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unauthenticated => "unauthenticated",
            Self::DeniedByRules => "deniedByRules",
            Self::NoLeader => "noLeader",
            Self::UnknownTransaction => "unknownTransaction",
            Self::TransactionEnded => "transactionEnded",
            Self::SqlDisabled => "sqlDisabled",
        }
    }

    /// The reason in a response, if it has one.
    pub fn of(response: &Command) -> Option<Self> {
        let named = response
            .ext
            .get(Self::FIELD)
            .and_then(|name| Self::ALL.into_iter().find(|known| known.name() == name));
        named.or_else(|| Self::from_remark(response.code, response.remark.as_deref()?))
    }

    /// Recognizes the remarks of RocketMQ, and those of our own that lack the field. Nothing else may branch on a
    /// remark.
    pub fn from_remark(response_code: i32, remark: &str) -> Option<Self> {
        Some(match (response_code, remark) {
            (
                code::NO_PERMISSION,
                "username cannot be null."
                | "check signature failed."
                | "authorization context is empty."
                | "parse authorization context error.",
            ) => Self::Unauthenticated,
            (code::NO_PERMISSION, _)
                if remark.starts_with("User:")
                    && (remark.ends_with(" is not found.") || remark.ends_with(" is disabled.")) =>
            {
                Self::Unauthenticated
            }
            (code::NO_PERMISSION, _) if remark.contains("has no permission to access") => Self::DeniedByRules,
            (
                code::SERVICE_NOT_AVAILABLE,
                "no leader serves this broker group now" | "no leader is available",
            ) => Self::NoLeader,
            (
                code::SYSTEM_ERROR,
                "Find prepared transaction message failed"
                | "The producer group wrong"
                | "The transaction state table offset wrong"
                | "The commit log offset wrong",
            ) => Self::UnknownTransaction,
            (code::SYSTEM_ERROR | code::ILLEGAL_OPERATION, _) if remark.starts_with("half message ") => {
                Self::TransactionEnded
            }
            (code::SYSTEM_ERROR, _) if remark.ends_with("filter message by SQL92") => Self::SqlDisabled,
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_field_takes_precedence_and_an_unknown_value_falls_back_to_the_remark() {
        let response = Command::request(code::NO_PERMISSION).with_remark("check signature failed.");
        for reason in Reason::ALL {
            assert_eq!(Reason::of(&response.clone().with(Reason::FIELD, reason.name())), Some(reason));
        }
        assert_eq!(Reason::of(&response.with(Reason::FIELD, "newer")), Some(Reason::Unauthenticated));
    }

    #[test]
    fn a_user_name_cannot_pose_as_another_reason() {
        let reason =
            Reason::from_remark(code::NO_PERMISSION, "User:x has no permission to access is not found.");
        assert_eq!(reason, Some(Reason::Unauthenticated));
        assert_eq!(
            Reason::from_remark(code::NO_PERMISSION, "the topic[T] sending message is forbidden"),
            None
        );
    }
}
