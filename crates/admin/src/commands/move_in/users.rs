//! Copies users and rules when a move begins, and only compares them afterward.
//!
//! Once both sides serve clients, a difference may be a revocation on either one, which another copy would undo.

use std::collections::{BTreeMap, BTreeSet};

use client::Admin;
use client::protocol::command::access::UserInfo;

use super::concern::Concern;
use super::mover::Mover;
use super::options::Verb;
use super::side::Side;
use crate::command::AdminCommand;
use crate::commands::access::acls::CopyAcl;
use crate::commands::access::users::CopyUser;

const SUBJECT_PREFIX: &str = "User:";

/// Each user's account or rules, in a form that is equal on both kinds of broker.
type ByUser = BTreeMap<String, BTreeSet<String>>;

#[derive(Default)]
pub(super) struct Comparison {
    /// The differences that only the operator can settle.
    pub concerns: Vec<Concern>,
    missing_accounts: Vec<String>,
    missing_rules: Vec<String>,
}

impl Comparison {
    pub async fn read(mover: &Mover<'_>, source: &Side, target: &Side) -> anyhow::Result<Self> {
        let is_back = mover.options.verb == Verb::Back || !target.is_trireme();
        let (admin, old) = (mover.admin, if is_back { target } else { source });
        // The brokers also store the users of a proxy that does the checking.
        let stores = |step| {
            old.is_on(&format!("{step}Enabled"))
                || !old.setting(&format!("{step}MetadataProvider")).is_empty()
                || matches!(old.setting("accessMode"), "observe" | "enforce")
        };
        // Topics are created after the users.
        let has_begun = source.user_topics().any(|topic| target.topics.contains_key(&topic.topic_name));
        let mut result = Self::default();
        let mut compare = |what: &str, from: ByUser, to: ByUser| {
            let mut missing = Vec::new();
            for name in from.keys().chain(to.keys()).collect::<BTreeSet<_>>() {
                let difference = match (from.get(name), to.get(name)) {
                    (from, to) if from == to => continue,
                    (_, None) if !has_begun => {
                        missing.push(name.clone());
                        continue;
                    }
                    (_, None) => format!("only {} has its {what}", source.name),
                    (None, _) => format!("only {} has its {what}", target.name),
                    _ => format!("the two sides differ in its {what}"),
                };
                let text = format!("{difference}; make them agree, for example with copyUser and copyAcl");
                result.concerns.push(Concern::new(format!("user:{name}"), text));
            }
            missing
        };
        if stores("authentication") {
            let mut sides =
                [admin.users_at(&source.addr, "").await?, admin.users_at(&target.addr, "").await?];
            // Trireme shows passwords only to a super user, and a side that checks none may not have one.
            let is_enforced = source.enforces_access() && target.enforces_access();
            if !is_enforced && sides.iter().flatten().any(|user| user.password.is_none()) {
                sides.iter_mut().flatten().for_each(|user| user.password = None);
            }
            let [from, to] = sides.map(accounts);
            result.missing_accounts = compare("account", from, to);
        }
        if stores("authorization") {
            result.missing_rules = compare("rules", rules(admin, source).await?, rules(admin, target).await?);
        }
        Ok(result)
    }

    /// Gives the target what it lacks, unless the move has begun.
    pub async fn copy(self, mover: &Mover<'_>, source: &Side, target: &Side) -> anyhow::Result<()> {
        let (from, to) = (|| source.addr.clone(), || target.addr.clone());
        // An empty list would select all.
        if !self.missing_accounts.is_empty() {
            CopyUser { from: from(), to: to(), names: self.missing_accounts }.run(mover.context).await?;
        }
        if !self.missing_rules.is_empty() {
            let subjects = self.missing_rules.iter().map(|name| format!("{SUBJECT_PREFIX}{name}")).collect();
            CopyAcl { from: from(), to: to(), subjects }.run(mover.context).await?;
        }
        Ok(())
    }
}

fn is(field: Option<&String>, value: &str) -> bool {
    field.is_some_and(|actual| actual.eq_ignore_ascii_case(value))
}

fn accounts(users: Vec<UserInfo>) -> ByUser {
    let accounts = users.into_iter().map(|user| {
        let account =
            (user.password, is(user.user_type.as_ref(), "Super"), is(user.user_status.as_ref(), "disable"));
        (user.username.unwrap_or_default(), [format!("{account:?}")].into())
    });
    accounts.collect()
}

async fn rules(admin: &Admin, side: &Side) -> anyhow::Result<ByUser> {
    let set = |words: &[String]| {
        words.iter().filter(|word| !word.is_empty()).map(|word| word.to_lowercase()).collect::<BTreeSet<_>>()
    };
    let mut rules = ByUser::new();
    for acl in admin.acls_at(&side.addr, "", "").await? {
        let subject = acl.subject.unwrap_or_default();
        let name = subject.strip_prefix(SUBJECT_PREFIX).unwrap_or(&subject);
        for policy in &acl.policies {
            for entry in policy.entries.iter().filter(|entry| !entry.is_void_denial()) {
                let kind = (is(policy.policy_type.as_ref(), "Default"), is(entry.decision.as_ref(), "Allow"));
                let rule = (kind, &entry.resource, set(&entry.actions), set(&entry.source_ips));
                rules.entry(name.to_owned()).or_default().insert(format!("{rule:?}"));
            }
        }
    }
    Ok(rules)
}
