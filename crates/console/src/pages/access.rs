//! Access control: the mode, the users with their rules, and the requests that the nodes refuse.

use std::cmp::Reverse;
use std::collections::HashMap;

use client::ClientError;
use futures_util::future::{join, try_join};
use maud::{Markup, html};
use protocol::ResponseCode;
use protocol::command::access::AclInfo;
use web::views::{Access, Denial};

use crate::context::{Context, NODE, PAGE_SIZE};
use crate::page::{Page, PageError, error_text};
use crate::pages::{listing, user};
use crate::ui::widgets::{self, Tone, badge, notice, panel, user_text, visible};
use crate::ui::{Lang, format};

/// The number of a user's rules that are listed.
const RULES_MAX: usize = 20;

/// A user. It has no field for the password, which the broker reveals to a super user.
struct Account {
    name: String,
    is_super: bool,
    is_enabled: bool,
    acl: AclInfo,
}

/// Serves `access`.
pub async fn page(cx: &Context) -> Result<Page, PageError> {
    let (lang, title) = (cx.lang, cx.lang.pick("Access control", "访问控制"));
    let (accounts, reports) = join(accounts(cx), cx.access_reports()).await;
    let mode = cx.host().access().mode;
    let (first_user, first_denial) = (cx.first_row_of("users")?, cx.first_row_of("denials")?);
    let is_off = mode == "off";
    let body = html! {
        div.heading { h1 { (title) } (badge(if mode == "enforce" { Tone::Good } else { Tone::Warning }, mode_name(lang, &mode))) }
        @if is_off { div.panel { (turn_on(cx)) } } @else { p { (explain(lang, &mode)) } }
        (node_warnings(lang, &mode, &reports))
        @if !is_off {
            @let heading = if mode == "observe" {
                lang.pick("Requests that would be refused", "将会被拒绝的请求")
            } else {
                lang.pick("Refused requests", "被拒绝的请求")
            };
            (panel(heading, denials(cx, &reports, accounts.is_ok(), first_denial)))
        }
        @match &accounts {
            Ok(accounts) if accounts.is_empty() => {}
            Ok(accounts) => (panel(lang.pick("Users", "用户"), users(cx, accounts, first_user))),
            Err(error) => (panel(lang.pick("Users", "用户"), users_error(lang, error))),
        }
        @if accounts.is_ok() { (user::create_form(cx)) }
    };
    Ok(Page::new(title, body))
}

async fn accounts(cx: &Context) -> Result<Vec<Account>, ClientError> {
    let (users, acls) = try_join(cx.admin().users_at(NODE, ""), cx.admin().acls_at(NODE, "", "")).await?;
    let mut acls: HashMap<_, _> =
        acls.into_iter().filter_map(|acl| Some((acl.subject.clone()?, acl))).collect();
    let accounts = users.into_iter().map(|user| {
        let name = user.username.unwrap_or_default();
        Account {
            is_super: user.user_type.as_deref() == Some("Super"),
            is_enabled: user.user_status.as_deref() != Some("disable"),
            acl: acls.remove(&format!("User:{name}")).unwrap_or_default(),
            name,
        }
    });
    Ok(accounts.collect())
}

fn explain(lang: Lang, mode: &str) -> &'static str {
    match mode {
        "enforce" => lang.pick("Requests without permission are refused.", "没有权限的请求会被拒绝。"),
        "observe" => lang.pick(
            "Every request is checked, but none is refused. Switch to enforce once no client is listed below.",
            "每个请求都会被检查，但不会被拒绝。下方不再列出任何客户端后，即可切换到强制执行。",
        ),
        _ => lang.pick("This node is not caught up, so it does not know the mode.", "此节点尚未追上主节点，无法确定当前模式。"),
    }
}

fn turn_on(cx: &Context) -> Markup {
    let (lang, cluster) = (cx.lang, listing::cluster(cx));
    let steps = html! {
        p { (lang.pick(
            "Anyone who can reach a node may read, write and delete. To turn access control on, create a super user \
             on one of the nodes, and put its credentials into ~/.config/trireme/tools.yml. Then watch who would be \
             refused, give your applications users and rules, and enforce them:",
            "任何能连接到节点的人都可以读写和删除数据。如需启用，请先在某个节点上创建超级用户，\
             并将其凭据写入 ~/.config/trireme/tools.yml。然后观察哪些请求会被拒绝，为应用创建用户和规则，最后强制执行：",
        )) }
        (cx.command(&["createUser", "-c", &cluster, "-u", "admin", "-p", "PASSWORD", "-t", "Super"]))
        (cx.command(&["access", "observe"]))
        (cx.command(&["accessReport", "--fix"]))
        (cx.command(&["access", "enforce"]))
    };
    widgets::empty(lang.pick("Access control is off", "访问控制未启用"), steps)
}

/// Names the nodes that did not report, or that are in another mode.
fn node_warnings(lang: Lang, mode: &str, reports: &[(String, Option<Access>)]) -> Markup {
    html! {
        @for (node, report) in reports {
            @match report.as_ref().map(|report| visible(&report.mode)) {
                None => (notice(Tone::Warning, tr!(
                    lang,
                    "{node} did not answer, so its mode and the requests that it refuses are unknown.",
                    "{node} 没有响应，无法得知其模式和被它拒绝的请求。"
                ))),
                Some(other) if other != mode => {
                    @let other = mode_name(lang, &other);
                    (notice(Tone::Warning, tr!(lang, "{node} reports the mode {other}.", "{node} 报告的模式为 {other}。")))
                },
                Some(_) => {}
            }
        }
    }
}

/// Lists the denials, newest first. Unless `sees_all`, only the visitor's own are shown.
fn denials(cx: &Context, reports: &[(String, Option<Access>)], sees_all: bool, first_row: usize) -> Markup {
    let lang = cx.lang;
    let all = reports.iter().filter_map(|(_, report)| report.as_ref()).flat_map(|report| &report.denials);
    let mut denials =
        Denial::merge(all.filter(|denial| sees_all || cx.user() == Some(&denial.user)).cloned());
    denials.sort_by_key(|denial| Reverse(denial.last_ms));
    let columns = lang.pick(
        ["User", "Client", "Request", "Reason", ">Count", ">Last"],
        ["用户", "客户端", "请求", "原因", ">次数", ">最近一次"],
    );
    let rows =
        html! { @for denial in denials.iter().skip(first_row).take(PAGE_SIZE) { (denial_row(cx, denial)) } };
    html! {
        @if !sees_all { p.muted { (lang.pick("Only your own user's requests are shown.", "仅显示当前用户的请求。")) } }
        @if denials.is_empty() {
            (widgets::empty(lang.pick("None recorded", "没有记录"), lang.pick(
                "Each node keeps its 2,000 most recent entries until it restarts.",
                "每个节点保留最近的 2,000 条记录，重启后清空。",
            )))
        } @else {
            (widgets::table(lang.pick("Requests", "请求"), &columns, rows))
            (cx.pager_of("denials", denials.len()))
            p.muted { (lang.pick(
                "This prints the commands that would allow these requests, for you to review:",
                "下面的命令会输出放行这些请求所需的命令，供你审核：",
            )) }
            (cx.command(&["accessReport", "--fix"]))
        }
    }
}

fn denial_row(cx: &Context, denial: &Denial) -> Markup {
    html! {
        tr {
            th scope="row" {
                @if denial.user.is_empty() { span.muted.nowrap { (cx.lang.pick("no user", "无用户")) } }
                @else { span.clip { (user_text(&denial.user)) } }
            }
            td.name { span.mono { (user_text(&denial.addr)) } div.muted { (user_text(&denial.client_id)) } }
            td.name { code { (user_text(&denial.request())) } }
            td.prose.muted { (widgets::server_text(cx.lang, &denial.reason, chinese_reason(&denial.reason))) }
            td.num { (format::count(denial.count)) }
            td.num { (cx.time(denial.last_ms as i64)) }
        }
    }
}

fn users_error(lang: Lang, error: &ClientError) -> Markup {
    if error.code() == Some(ResponseCode::NO_PERMISSION) {
        let text =
            lang.pick("To see the users, you need Get on the cluster.", "查看用户需要集群的 Get 权限。");
        return html! { p.muted { (text) } };
    }
    notice(
        Tone::Warning,
        html! { (lang.pick("The users cannot be listed: ", "无法列出用户：")) (error_text(lang, error)) },
    )
}

fn mode_name(lang: Lang, mode: &str) -> &str {
    let chinese = match mode {
        "off" => "未启用",
        "observe" => "观察",
        "enforce" => "强制执行",
        _ => "未知",
    };
    lang.pick(mode, chinese)
}

/// A denial has no code, but its text is RocketMQ's, which does not change.
fn chinese_reason(reason: &str) -> &'static str {
    let reasons = [
        ("cannot be null.", "请求未提供用户名"),
        ("is not found.", "用户不存在"),
        ("is disabled.", "用户已被禁用"),
        ("signature failed.", "签名或密码错误"),
        ("is not a super user.", "需要超级用户"),
        ("the decision is deny.", "规则拒绝了此请求"),
        ("no matched policies.", "没有规则允许此请求"),
    ];
    reasons
        .into_iter()
        .find(|(end, _)| reason.ends_with(end))
        .map_or("请求未通过校验", |(_, chinese)| chinese)
}

fn users(cx: &Context, accounts: &[Account], first_row: usize) -> Markup {
    let lang = cx.lang;
    let rows = html! {
        @for account in accounts.iter().skip(first_row).take(PAGE_SIZE) {
            tr {
                th.name scope="row" { a href=(user::url(&account.name)) { (user_text(&account.name)) } }
                td.nowrap { (if account.is_super { lang.pick("super", "超级用户") } else { lang.pick("normal", "普通用户") }) }
                td.nowrap {
                    @if account.is_enabled { (lang.pick("enabled", "已启用")) }
                    @else { (badge(Tone::Warning, lang.pick("disabled", "已禁用"))) }
                }
                td.prose { (rules(lang, account)) }
            }
        }
    };
    let columns = lang.pick(["User", "Type", "Status", "Rules"], ["用户", "类型", "状态", "规则"]);
    html! {
        (widgets::table(lang.pick("Users", "用户"), &columns, rows))
        (cx.pager_of("users", accounts.len()))
        (cx.command(&["listAcl", "-c", &listing::cluster(cx)]))
    }
}

fn rules(lang: Lang, account: &Account) -> Markup {
    let policies = account.acl.policies.iter();
    let entries: Vec<_> = policies
        .flat_map(|policy| {
            policy.entries.iter().map(|entry| (entry, policy.policy_type.as_deref() == Some("Default")))
        })
        .collect();
    let omitted = entries.len().saturating_sub(RULES_MAX);
    html! {
        @if account.is_super { span.muted { (lang.pick("May do everything", "拥有所有权限")) } }
        @else if entries.is_empty() { span.muted { (lang.pick("No rules, so nothing is allowed", "没有规则，因此没有任何权限")) } }
        @else {
            ul.lines {
                @for (entry, is_default) in entries.iter().take(RULES_MAX) { li { (user::rule(lang, entry, *is_default)) } }
                @if omitted > 0 { li.muted { (tr!(lang, "and {omitted} more", "另有 {omitted} 条")) } }
            }
        }
    }
}
