//! `importAcl`: the users of RocketMQ 4, which are in `plain_acl.yml`.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use client::protocol::command::access::{AclInfo, PolicyEntryInfo, PolicyInfo, UserInfo};
use client::protocol::names;

use crate::context::{Context, Target};
use crate::file;
use crate::report::Report;
use crate::verb::Verb;
use crate::yaml::Yaml;

/// Flags of `importAcl`.
#[derive(Debug, clap::Args)]
pub(crate) struct ImportAcl {
    #[command(flatten)]
    target: Target,
    /// The file of RocketMQ 4: `conf/plain_acl.yml`
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Print what would be done, and do nothing
    #[arg(long)]
    plan: bool,
}

impl Verb for ImportAcl {
    const NAME: &'static str = "importAcl";
    const ABOUT: &'static str = "Take over users and permissions from RocketMQ 4's plain_acl.yml";
    const EXAMPLES: &'static [&'static str] =
        &["-c RaftCluster plain_acl.yml --plan", "-c RaftCluster plain_acl.yml"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let what = || format!("{} cannot be taken over", self.file.display());
        let yaml = Yaml::read(&file::read(context.disk(), &self.file)?).with_context(what)?;
        let Import { accounts, mut left_out } = read(&yaml).with_context(what)?;
        let admin = context.admin().await?;
        let nodes = context.nodes(&self.target).await?;
        let mut lines = Vec::new();
        for Account { user, acl } in accounts {
            let name = user.username.clone().unwrap_or_default();
            let mut is_known = false;
            for addr in &nodes {
                // The first node of a group makes it for all.
                if lines.last() != Some(&line(&user, &acl)) && admin.user_at(addr, &name).await?.is_some() {
                    is_known = true;
                    break;
                }
                if !self.plan {
                    admin.create_user_at(addr, &user).await?;
                    if !acl.policies.is_empty() {
                        admin.set_acl_at(addr, &acl).await?;
                    }
                }
                if lines.last() != Some(&line(&user, &acl)) {
                    lines.push(line(&user, &acl));
                }
            }
            if is_known {
                left_out.push(format!("user {name}: there is one already, which stays as it is"));
            }
        }
        let done = if self.plan { "would be taken over" } else { "are taken over" };
        let mut text = format!("{} users {done}", lines.len());
        for line in lines {
            text = format!("{text}\n  {line}");
        }
        if !left_out.is_empty() {
            text = format!("{text}\nNot taken over:\n  {}", left_out.join("\n  "));
        }
        Ok(Report::Done(text))
    }
}

fn line(user: &UserInfo, acl: &AclInfo) -> String {
    let rules = acl.policies.iter().flat_map(|policy| &policy.entries).map(|entry| {
        let (decision, resource) = (entry.decision.as_deref(), entry.resource.as_deref());
        format!(
            "{} {} {}",
            decision.unwrap_or_default(),
            entry.actions.join("|"),
            resource.unwrap_or_default()
        )
    });
    let rules = rules.collect::<Vec<_>>().join(", ");
    format!(
        "{} ({}): {rules}",
        user.username.as_deref().unwrap_or_default(),
        user.user_type.as_deref().unwrap_or_default()
    )
}

struct Account {
    user: UserInfo,
    acl: AclInfo,
}

struct Import {
    accounts: Vec<Account>,
    /// What has no place here, a sentence each.
    left_out: Vec<String>,
}

fn read(yaml: &Yaml) -> anyhow::Result<Import> {
    let accounts = yaml.items("accounts");
    ensure!(!accounts.is_empty(), "it has no accounts");
    let mut import = Import { accounts: Vec::new(), left_out: Vec::new() };
    for address in yaml.items("globalWhiteRemoteAddresses") {
        if let Yaml::Text(address) = address {
            import
                .left_out
                .push(format!("address {address}: clients there needed no user, and need one now"));
        }
    }
    for account in accounts {
        let name = account.text("accessKey");
        if name.is_empty() || account.text("secretKey").is_empty() {
            import.left_out.push(format!("an account without accessKey or secretKey {name:?}"));
            continue;
        }
        if !account.text("whiteRemoteAddress").is_empty() {
            let address = account.text("whiteRemoteAddress");
            import
                .left_out
                .push(format!("address {address} of {name}: clients there signed nothing, and have to now"));
        }
        for members in ["resourcePerms", "namespacePerms"] {
            if !account.items(members).is_empty() {
                import.left_out.push(format!("{members} of {name}"));
            }
        }
        let (policies, unread) = policies(account);
        import.left_out.extend(
            unread.into_iter().map(|entry| format!("{entry:?} of {name}: it is not name=PERMISSION")),
        );
        let is_super = account.text("admin").eq_ignore_ascii_case("true");
        import.accounts.push(Account {
            user: UserInfo {
                username: Some(name.to_owned()),
                password: Some(account.text("secretKey").to_owned()),
                user_type: Some(if is_super { "Super" } else { "Normal" }.to_owned()),
                user_status: None,
            },
            acl: AclInfo { subject: Some(format!("User:{name}")), policies },
        });
    }
    Ok(import)
}

/// What an account may do, and the entries that nobody understands.
fn policies(account: &Yaml) -> (Vec<PolicyInfo>, Vec<String>) {
    let (mut custom, mut defaults, mut unread) = (Vec::new(), Vec::new(), Vec::new());
    for (kind, each, default) in
        [("Topic", "topicPerms", "defaultTopicPerm"), ("Group", "groupPerms", "defaultGroupPerm")]
    {
        for item in account.items(each) {
            let Yaml::Text(text) = item else { continue };
            match text.split_once('=') {
                Some((name, permission)) if !name.trim().is_empty() => {
                    let resource = format!("{kind}:{}", name.trim());
                    // In RocketMQ 4 an entry replaces the default. Here the default counts for actions that the entry omits.
                    let allowed = allowed_by(permission);
                    let is_wider = allowed_by(account.text(default)).iter().any(|one| !allowed.contains(one));
                    if is_wider && !allowed.is_empty() {
                        defaults.push(entry(&resource, "DENY"));
                    }
                    custom.push(entry(&resource, permission));
                }
                _ => unread.push(text.clone()),
            }
        }
        if !account.text(default).is_empty() {
            defaults.push(entry(&format!("{kind}:*"), account.text(default)));
        }
    }
    // RocketMQ 4 let everybody write there.
    let trace = format!("Topic:{}", names::TRACE_TOPIC);
    if !custom.iter().any(|entry| entry.resource.as_ref() == Some(&trace)) {
        custom.push(entry(&trace, "PUB"));
    }
    let of = |kind: &str, entries| PolicyInfo { entries, policy_type: Some(kind.to_owned()) };
    let mut policies = vec![of("Custom", custom)];
    if !defaults.is_empty() {
        policies.push(of("Default", defaults));
    }
    (policies, unread)
}

/// In RocketMQ 4 the right to consume includes asking for offsets.
fn allowed_by(permission: &str) -> &'static [&'static str] {
    let has = |one: &str| permission.split('|').any(|part| part.trim().eq_ignore_ascii_case(one));
    match (has("PUB"), has("SUB")) {
        (true, true) => &["Pub", "Sub", "Get"],
        (true, false) => &["Pub"],
        (false, true) => &["Sub", "Get"],
        (false, false) => &[],
    }
}

fn entry(resource: &str, permission: &str) -> PolicyEntryInfo {
    let allowed = allowed_by(permission);
    let is_allowed = !allowed.is_empty();
    let actions = if is_allowed { allowed } else { &["All"] };
    PolicyEntryInfo {
        actions: actions.iter().map(|action| (*action).to_owned()).collect(),
        decision: Some(if is_allowed { "Allow" } else { "Deny" }.to_owned()),
        resource: Some(resource.to_owned()),
        source_ips: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_does_not_widen_a_topics_own_permission() {
        let text =
            "accounts: [{accessKey: a, secretKey: b, defaultTopicPerm: SUB, topicPerms: [in=PUB, out=SUB]}]";
        let Account { user, acl } = &read(&Yaml::read(text.as_bytes()).unwrap()).unwrap().accounts[0];
        assert!(
            line(user, acl).ends_with("TRACE_TOPIC, Deny All Topic:in, Allow Sub|Get Topic:*"),
            "{acl:?}"
        );
    }

    #[test]
    fn what_is_taken_over_and_what_is_not_is_told() {
        let text = "
globalWhiteRemoteAddresses: [ 10.10.103.* ]
accounts:
- accessKey: RocketMQ
  secretKey: 12345678
  whiteRemoteAddress: 192.168.0.*
  admin: false
  defaultTopicPerm: DENY
  defaultGroupPerm: SUB
  topicPerms: [ topicA=DENY, topicB=PUB|SUB, nonsense ]
- accessKey: rocketmq2
  secretKey: 0012
  admin: true
";
        let import = read(&Yaml::read(text.as_bytes()).unwrap()).unwrap();
        let lines: Vec<_> = import.accounts.iter().map(|one| line(&one.user, &one.acl)).collect();
        assert_eq!(
            lines,
            [
                "RocketMQ (Normal): Deny All Topic:topicA, Allow Pub|Sub|Get Topic:topicB, \
                 Allow Pub Topic:RMQ_SYS_TRACE_TOPIC, Deny All Topic:*, Allow Sub|Get Group:*",
                "rocketmq2 (Super): Allow Pub Topic:RMQ_SYS_TRACE_TOPIC",
            ]
        );
        assert_eq!(import.accounts[1].user.password.as_deref(), Some("0012"));
        assert_eq!(import.left_out.len(), 3, "{:?}", import.left_out);
        assert!(read(&Yaml::read(b"a: b").unwrap()).is_err());
    }
}
