//! The actions that edit users and their rules.

use protocol::command::access::{AclInfo, DeleteAcl, PolicyEntryInfo, PolicyInfo, UserInfo};
use protocol::{Command, RequestCode, ResponseCode};

use super::input;
use crate::context::{Context, NODE};
use crate::page::{Page, PageError};
use crate::pages::form;
use crate::pages::listing::{self, before_change, refusal};
use crate::ui::format;
use crate::ui::widgets::{Tone, notice};

/// Whether the visitor has signed in, or is on the node's machine. Either way, the connection is fit for a password.
pub(super) fn is_known_visitor(cx: &Context) -> bool {
    cx.user().is_some() || cx.visitor.is_local
}

/// The broker checks these requests too, but may take the visitors of a local reverse proxy for local.
fn authorize(cx: &Context) -> Result<(), PageError> {
    if !is_known_visitor(cx) {
        return Err(PageError::Forbidden(tr!(
            cx.lang,
            "Without access control, only the node's own machine may edit users.",
            "未启用访问控制时，只有节点所在的机器可以修改用户。"
        )));
    }
    Ok(cx.host().authorize_change(cx.user(), &format!("/ui/{}", cx.path), cx.visitor.addr)?)
}

/// The user in the form, without the fields that stay as they are.
fn edited_user(cx: &Context) -> Result<UserInfo, PageError> {
    Ok(UserInfo {
        username: Some(cx.required("name")?.to_owned()),
        password: cx.params.all("password").find(|password| !password.is_empty()).map(str::to_owned),
        user_type: form::edited(cx, "type").map(str::to_owned),
        user_status: form::edited(cx, "status").map(str::to_owned),
    })
}

/// Serves `do/create-user`.
pub async fn create(cx: &Context) -> Result<Page, PageError> {
    authorize(cx)?;
    cx.required("password")?;
    let name = input::user_name(cx.lang, cx.required("name")?)?;
    // The broker would report this as a lack of permission. A visitor who may not look gets that report.
    match cx.admin().user_at(NODE, name).await {
        Ok(Some(_)) => {
            return Err(PageError::Refused(tr!(
                cx.lang,
                "The user {name} already exists.",
                "用户 {name} 已存在。"
            )));
        }
        Err(error) if error.code() != Some(ResponseCode::NO_PERMISSION) => {
            return Err(before_change(error.into()));
        }
        _ => {}
    }
    cx.admin().create_user_at(NODE, &edited_user(cx)?).await.map_err(refusal)?;
    done(cx, cx.lang.pick("User created", "用户已创建"))
}

/// Serves `do/change-user`.
pub async fn change(cx: &Context) -> Result<Page, PageError> {
    authorize(cx)?;
    cx.admin().update_user_at(NODE, &edited_user(cx)?).await.map_err(refusal)?;
    done(cx, cx.lang.pick("User changed", "用户已修改"))
}

/// Serves `do/delete-user`.
pub async fn delete(cx: &Context) -> Result<Page, PageError> {
    authorize(cx)?;
    cx.admin().delete_user_at(NODE, form::confirmed_name(cx)?).await.map_err(refusal)?;
    let next = ("access", cx.lang.pick("Back to the users", "返回用户列表"));
    Ok(listing::done(cx.lang.pick("User deleted", "用户已删除"), notice(Tone::Good, scope(cx)), next))
}

/// Serves `do/set-rule`.
pub async fn set_rule(cx: &Context) -> Result<Page, PageError> {
    authorize(cx)?;
    if cx.param("actions").is_none() {
        return Err(PageError::Invalid(tr!(cx.lang, "Select at least one action.", "请至少选择一项操作。")));
    }
    let (resources, sources) =
        (input::resources(cx.lang, cx.required("resource")?)?, input::sources(cx.lang, cx.param("sources"))?);
    let decision = cx.required("decision")?;
    let entries = resources.into_iter().map(|resource| PolicyEntryInfo {
        actions: cx.params.all("actions").map(str::to_owned).collect(),
        decision: Some(decision.to_owned()),
        resource: Some(resource),
        source_ips: sources.clone(),
    });
    let policies = vec![PolicyInfo { entries: entries.collect(), policy_type: None }];
    cx.admin().set_acl_at(NODE, &AclInfo { subject: Some(subject(cx)?), policies }).await.map_err(refusal)?;
    done(cx, cx.lang.pick("Rule saved", "规则已保存"))
}

/// Serves `do/delete-rule`.
pub async fn delete_rule(cx: &Context) -> Result<Page, PageError> {
    authorize(cx)?;
    let header = DeleteAcl {
        subject: Some(subject(cx)?),
        policy_type: cx.param("policy").map(str::to_owned),
        resource: Some(cx.required("resource")?.to_owned()),
    };
    cx.call(Command::request(RequestCode::AUTH_DELETE_ACL).with_header(&header)).await.map_err(refusal)?;
    done(cx, cx.lang.pick("Rule removed", "规则已移除"))
}

fn subject(cx: &Context) -> Result<String, PageError> {
    Ok(format!("User:{}", cx.required("name")?))
}

fn scope(cx: &Context) -> String {
    let group = cx.host().status().group;
    tr!(
        cx.lang,
        "The change applies to {group}. Each broker group has its own users.",
        "修改已在 {group} 生效。每个 Broker 组的用户相互独立。"
    )
}

fn done(cx: &Context, title: &str) -> Result<Page, PageError> {
    let url = format::url("user", &[("name", cx.required("name")?)]);
    Ok(listing::done(title, notice(Tone::Good, scope(cx)), (&url, cx.lang.pick("Open the user", "查看用户"))))
}
