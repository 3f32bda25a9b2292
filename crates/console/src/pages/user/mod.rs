//! One user: their rules and account, with the forms that edit them.

pub mod actions;
mod input;

use maud::{Markup, html};
use protocol::command::access::{AclInfo, PolicyEntryInfo, UserInfo};

use super::form;
use crate::context::{Context, NODE};
use crate::page::{Page, PageError};
use crate::ui::widgets::{Tone, badge, panel, user_text, visible};
use crate::ui::{Lang, format};

/// The actions that a rule can name, with their Chinese names.
const ACTIONS: [(&str, &str); 8] = [
    ("Pub", "发送"),
    ("Sub", "订阅"),
    ("Get", "查看"),
    ("List", "列出"),
    ("Create", "创建"),
    ("Update", "修改"),
    ("Delete", "删除"),
    ("All", "全部"),
];

pub fn url(name: &str) -> String {
    format::url("user", &[("name", name)])
}

/// Serves `user?name=`.
pub async fn page(cx: &Context) -> Result<Page, PageError> {
    let (lang, name, node) = (cx.lang, cx.required("name")?, cx.host().status().remoting);
    let missing =
        || PageError::NotFound(tr!(lang, "The user {name} does not exist.", "用户 {name} 不存在。"));
    let user = cx.admin().user_at(NODE, name).await?.ok_or_else(missing)?;
    let subject = format!("User:{name}");
    let acl = cx.admin().acl_at(NODE, &subject).await?.unwrap_or_default();
    let body = html! {
        h1 { span.muted { (lang.pick("User", "用户")) } " " (user_text(name)) }
        (panel(lang.pick("Rules", "规则"), rules(cx, name, &acl)))
        (panel(lang.pick("Add or replace a rule", "添加或替换规则"), html! {
            (cx.form("set-rule", rule_fields(lang, name)))
            (cx.command(&["updateAcl", "-b", &node, "-s", &subject, "-r", "Topic:NAME", "-a", "Pub", "-d", "Allow"]))
        }))
        div.columns {
            (panel(lang.pick("Change", "修改"), html! {
                (cx.form("change-user", account_fields(lang, name, &user)))
                (cx.command(&["updateUser", "-b", &node, "-u", name, "-p", "PASSWORD"]))
            }))
            (panel(lang.pick("Delete", "删除"), html! {
                (cx.form("delete-user", form::deletion(cx, name, lang.pick("Delete user", "删除用户"))))
                (cx.command(&["deleteUser", "-b", &node, "-u", name]))
            }))
        }
    };
    Ok(Page::new(name, body))
}

pub fn create_form(cx: &Context) -> Markup {
    let lang = cx.lang;
    let fields = html! {
        div.fields {
            label.wide { (lang.pick("Name", "名称")) input name="name" required autocomplete="off" spellcheck="false"; }
            label { (lang.pick("Password", "密码")) input type="password" name="password" required autocomplete="new-password"; }
            (type_field(lang, "Normal"))
            button.primary { (lang.pick("Create", "创建")) }
        }
    };
    html! {
        details.panel {
            summary { (lang.pick("Create a user", "创建用户")) }
            @if actions::is_known_visitor(cx) { (cx.form("create-user", fields)) }
            (cx.command(&["createUser", "-b", &cx.host().status().remoting, "-u", "NAME", "-p", "PASSWORD"]))
        }
    }
}

fn type_field(lang: Lang, current: &str) -> Markup {
    let choices = [("Normal", lang.pick("normal", "普通用户")), ("Super", lang.pick("super", "超级用户"))];
    form::select(lang.pick("Type", "类型"), "type", current, &choices)
}

fn account_fields(lang: Lang, name: &str, user: &UserInfo) -> Markup {
    let statuses = [("enable", lang.pick("enabled", "已启用")), ("disable", lang.pick("disabled", "已禁用"))];
    html! {
        input type="hidden" name="name" value=(name);
        div.fields {
            label {
                (lang.pick("New password (optional)", "新密码（可选）"))
                input type="password" name="password" autocomplete="new-password";
            }
            (type_field(lang, user.user_type.as_deref().unwrap_or("Normal")))
            (form::select(lang.pick("Status", "状态"), "status", user.user_status.as_deref().unwrap_or("enable"), &statuses))
            button { (lang.pick("Save", "保存")) }
        }
    }
}

fn rules(cx: &Context, name: &str, acl: &AclInfo) -> Markup {
    let entries = acl
        .policies
        .iter()
        .flat_map(|policy| policy.entries.iter().map(|entry| (entry, policy.policy_type.as_deref())));
    html! {
        @if entries.clone().next().is_none() { p.muted { (cx.lang.pick("No rules", "没有规则")) } }
        @for (entry, policy) in entries {
            div.toolbar {
                span { (rule(cx.lang, entry, policy == Some("Default"))) }
                @if cx.allows_changes() {
                    (cx.form("delete-rule", html! {
                        input type="hidden" name="name" value=(name);
                        input type="hidden" name="policy" value=[policy];
                        input type="hidden" name="resource" value=[&entry.resource];
                        button.danger { (cx.lang.pick("Remove", "移除")) }
                    }))
                }
            }
        }
    }
}

fn rule_fields(lang: Lang, name: &str) -> Markup {
    let decisions = [("Allow", lang.pick("allow", "允许")), ("Deny", lang.pick("deny", "拒绝"))];
    html! {
        input type="hidden" name="name" value=(name);
        div.fields {
            (form::select(lang.pick("Decision", "决定"), "decision", "Allow", &decisions))
            label.wide { (lang.pick("Resource", "资源")) input name="resource" placeholder="Topic:orders*" required; }
            label.wide { (lang.pick("Source addresses (optional)", "来源地址（可选）")) input name="sources" placeholder="10.0.0.0/8"; }
        }
        div.fields {
            @for (action, _) in ACTIONS {
                label.check { input type="checkbox" name="actions" value=(action); (action_name(lang, action)) }
            }
            button.primary { (lang.pick("Set rule", "保存规则")) }
        }
    }
}

fn action_name(lang: Lang, action: &str) -> &str {
    ACTIONS
        .into_iter()
        .find(|(name, _)| *name == action)
        .map_or(action, |(name, chinese)| lang.pick(name, chinese))
}

pub fn rule(lang: Lang, entry: &PolicyEntryInfo, is_default: bool) -> Markup {
    let actions: Vec<_> = entry.actions.iter().map(|action| action_name(lang, action)).collect();
    let sources = visible(&entry.source_ips.join(", "));
    html! {
        @if entry.decision.as_deref() == Some("Allow") { (badge(Tone::Good, lang.pick("allow", "允许"))) }
        @else { (badge(Tone::Warning, lang.pick("deny", "拒绝"))) }
        " " (actions.join(lang.pick(", ", "、"))) " " code { (user_text(entry.resource.as_deref().unwrap_or_default())) }
        @if !sources.is_empty() { " " span.muted { (tr!(lang, "from {sources}", "来源 {sources}")) } }
        @if is_default { " " span.muted { (lang.pick("(default rule)", "（默认规则）")) } }
    }
}
