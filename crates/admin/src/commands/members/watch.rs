//! Follows a change until it ends, and shows its progress.

use std::time::Duration;

use anyhow::{bail, ensure};
use tokio::time::sleep;
use web::views::{Members, PlanStatus, Role};

use super::group::{Group, PostError};
use super::report;
use super::request::Request;
use crate::context::Context;
use crate::progress::Progress;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a moved member that is not fenced takes to rejoin.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Without `--wait`, the command gives up once the group has had no leader for this long.
const NO_LEADER_TIMEOUT: Duration = Duration::from_secs(300);

/// Waits until `request`, which has begun, is complete. Returns the members at that time.
pub(super) async fn until_complete(
    context: &Context,
    group: &mut Group,
    request: &Request,
    deadline: Option<Duration>,
) -> anyhow::Result<Members> {
    let has_ended = |members: &Members| {
        let is_other = |change| !matches!(request, Request::Cancel) && !request.is(change);
        request.is_complete(members) || members.change.as_ref().is_none_or(is_other)
    };
    loop {
        let members = until(context, group, deadline, has_ended).await?;
        if request.is_complete(&members) {
            return Ok(members);
        }
        // The list is not linearizable, and may predate the change.
        let has_begun = match group.post(context, &format!("{}&plan=true", request.path())).await {
            Ok(plan) => plan.status != PlanStatus::New,
            Err(PostError::Refused(_)) => false,
            Err(PostError::Unavailable(errors)) => {
                bail!("the outcome is unknown ({errors}); run the command again")
            }
        };
        ensure!(has_begun, "failed to {request}: the change was canceled");
        ensure!(
            deadline.is_none_or(|deadline| context.monotonic() < deadline),
            "timed out; run the command again"
        );
        sleep(POLL_INTERVAL).await;
    }
}

/// Fails if the moved member `name` stays unavailable while another member is down, which keeps it fenced.
pub(super) async fn check_moved(context: &Context, group: &mut Group, name: &str) -> anyhow::Result<()> {
    let deadline = context.monotonic() + REJOIN_TIMEOUT;
    loop {
        let members = group.members(context).await?;
        let down = members.members.iter().find(|member| member.id != name && member.role == Role::Unknown);
        let Some(down) = down.filter(|_| members.get(name).is_some_and(|moved| !moved.healthy)) else {
            return Ok(());
        };
        ensure!(
            context.monotonic() < deadline,
            "the new address of {name} is recorded, but it has not rejoined. With a copied or empty store, it must first \
             reach {}, which is down. Start that node, or see \"A member is lost for good\" in docs/members.md.",
            down.id
        );
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until no change is in progress.
pub(super) async fn until_idle(
    context: &Context,
    group: &mut Group,
    deadline: Option<Duration>,
) -> anyhow::Result<Members> {
    until(context, group, deadline, |members| members.change.is_none()).await
}

/// Polls until a leader's list of members satisfies `has_ended`. `deadline` is in monotonic time.
async fn until(
    context: &Context,
    group: &mut Group,
    deadline: Option<Duration>,
    has_ended: impl Fn(&Members) -> bool,
) -> anyhow::Result<Members> {
    let (mut progress, mut bytes, mut led_at) = (None, None, context.monotonic());
    loop {
        let (label, note) = match group.members(context).await {
            Ok(members) if members.current && has_ended(&members) => return Ok(members),
            Ok(ref members @ Members { current: true, change: Some(ref change), .. }) => {
                (bytes, led_at) = (report::bytes_copied(change), context.monotonic());
                (change.to_string(), report::situation(members, change, context.now_ms()))
            }
            Ok(_) => (group.name.clone(), "waiting for a leader".to_owned()),
            Err(error) => (group.name.clone(), format!("{error:#}")),
        };
        progress.get_or_insert_with(|| Progress::new(label)).update(bytes, &note);
        if context.monotonic() >= deadline.unwrap_or(led_at + NO_LEADER_TIMEOUT) {
            bail!(
                "stopped waiting for {}: {note}\nA change continues without this command. Run `trireme admin \
                 members --wait SECONDS` to wait for it, or `trireme admin members --cancel` to abandon it.",
                group.name
            );
        }
        sleep(POLL_INTERVAL).await;
    }
}
