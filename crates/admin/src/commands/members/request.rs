//! The change that the operator asks for, and its form in `POST /members`.

use std::fmt;
use std::str::FromStr;

use web::views::{Change, Members};

use crate::usage::UsageError;

/// Accepts a node's name as the group spells it.
pub(super) fn parse_name(text: &str) -> Result<String, UsageError> {
    let number = text.strip_prefix('n').and_then(|number| number.parse::<u32>().ok());
    let is_name = number.is_some_and(|number| text == format!("n{number}"));
    UsageError::check(is_name, "a node's name is the letter n and a number, such as n3")?;
    Ok(text.to_owned())
}

/// A node and its peer address, written `n3=HOST:PORT`.
#[derive(Clone, Debug)]
pub(super) struct NewMember {
    pub(super) name: String,
    pub(super) addr: String,
}

impl FromStr for NewMember {
    type Err = UsageError;

    fn from_str(text: &str) -> Result<Self, UsageError> {
        let (name, addr) = text.split_once('=').unwrap_or_default();
        let (host, port) = addr.rsplit_once(':').unwrap_or_default();
        let is_host = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
        let is_valid = !host.is_empty() && host.bytes().all(is_host) && port.parse::<u16>().is_ok();
        UsageError::check(is_valid, "expected the node's name and peer address, such as n3=10.0.0.4:40911")?;
        Ok(Self { name: parse_name(name)?, addr: addr.to_owned() })
    }
}

/// A change of members.
#[derive(Debug)]
pub(super) enum Request {
    Add(NewMember),
    Remove(String),
    Replace { old: String, new: NewMember },
    Move(NewMember),
    Cancel,
}

impl Request {
    /// The node that joins or moves.
    pub(super) fn joining(&self) -> Option<&NewMember> {
        match self {
            Self::Add(new) | Self::Replace { new, .. } | Self::Move(new) => Some(new),
            Self::Remove(_) | Self::Cancel => None,
        }
    }

    /// The node that leaves for good.
    pub(super) fn leaving(&self) -> Option<&str> {
        match self {
            Self::Remove(old) | Self::Replace { old, .. } => Some(old),
            Self::Add(_) | Self::Move(_) | Self::Cancel => None,
        }
    }

    /// The name that the operator types to confirm a risky change.
    pub(super) fn subject(&self) -> &str {
        self.leaving().or(self.joining().map(|new| new.name.as_str())).unwrap_or_default()
    }

    /// The path of the HTTP request.
    pub(super) fn path(&self) -> String {
        let add = |new: &NewMember| {
            format!("add={}&addr={}", new.name, new.addr.replace('[', "%5B").replace(']', "%5D"))
        };
        match self {
            Self::Add(new) => format!("/members?{}", add(new)),
            Self::Remove(old) => format!("/members?remove={old}"),
            Self::Replace { old, new } => format!("/members?{}&remove={old}", add(new)),
            Self::Move(new) => format!("/members?{}&remove={}", add(new), new.name),
            Self::Cancel => "/members?cancel=true".to_owned(),
        }
    }

    /// Whether `change` is this one.
    pub(super) fn is(&self, change: &Change) -> bool {
        change.add.as_ref() == self.joining().map(|new| &new.name)
            && change.remove.as_deref() == self.leaving()
    }

    /// Whether `members` shows the outcome of this change, once it has begun.
    pub(super) fn is_complete(&self, members: &Members) -> bool {
        let is_voter = |new: &NewMember| members.get(&new.name).is_some_and(|member| member.voter);
        let is_removed = |old| members.removed.iter().any(|removed| removed == old);
        match self {
            Self::Cancel => members.change.is_none(),
            Self::Move(new) => {
                members.get(&new.name).is_none_or(|member| member.raft.as_ref() == Some(&new.addr))
            }
            _ => {
                !members.change.as_ref().is_some_and(|change| self.is(change))
                    && self.joining().is_none_or(is_voter)
                    && self.leaving().is_none_or(is_removed)
            }
        }
    }
}

impl fmt::Display for Request {
    /// Describes the change, as in `replace n1 with n3`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Add(new) => write!(f, "add {}", new.name),
            Self::Remove(old) => write!(f, "remove {old}"),
            Self::Replace { old, new } => write!(f, "replace {old} with {}", new.name),
            Self::Move(new) => write!(f, "move {} to {}", new.name, new.addr),
            Self::Cancel => f.write_str("cancel the change of members"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_and_an_address_reach_the_query() {
        let path = |text: &str| text.parse().map(|new| Request::Add(new).path()).ok();
        assert_eq!(path("n3=mq-3.example:1").unwrap(), "/members?add=n3&addr=mq-3.example:1");
        assert_eq!(path("n10=[::1]:1").unwrap(), "/members?add=n10&addr=%5B::1%5D:1");
        for bad in
            ["", "n3", "n3=h", "n3=:1", "n3=h:65536", "3=h:1", "n03=h:1", "n+3=h:1", "n3=h&remove=n1:1"]
        {
            assert_eq!(path(bad), None, "{bad}");
        }
    }
}
