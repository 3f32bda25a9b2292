//! The frame around every page: navigation, the visitor, and links to the other nodes.

use axum::http::StatusCode;
use axum::response::Response;
use maud::{Markup, html};
use web::views::Status;

use crate::context::Context;
use crate::page::Page;
use crate::routes;
use crate::ui::document::Document;
use crate::ui::format;
use crate::ui::widgets::{Tone, badge, user_text};

pub const SIGN_OUT: &str = "sign-out";

/// Renders a page in its frame.
pub fn respond(cx: &Context, page: &Page) -> Response {
    let (lang, status) = (cx.lang, cx.host().status());
    let (node, group, version, zone) =
        (&status.node, &status.group, &status.version, format::zone(cx.now_ms));
    let others = other_consoles(cx, &status);
    let depth = cx.path.matches('/').count();
    // The parameters of a `POST` include a token or a password, and must not end up in a link.
    let is_form = cx.params.get(crate::token::FIELD).is_some() || cx.params.get("password").is_some();
    let document = Document {
        lang,
        title: &format!("{} · {group} · Trireme", page.title),
        base: &if depth == 0 { "./".to_owned() } else { "../".repeat(depth) },
        url: &if is_form || page.status == StatusCode::NOT_FOUND {
            "./".to_owned()
        } else {
            cx.url_with(&[])
        },
        refresh_ms: page.refresh_ms,
        header: html! { (navigation(cx)) (visitor(cx)) },
        offline: html! {
            (tr!(lang, "{node} is not responding, so this page is out of date. ", "{node} 没有响应，此页面的内容已过时。"))
            (others)
        },
        main: html! { (page.body) @if page.status == StatusCode::SERVICE_UNAVAILABLE { p { (others) } } },
        footer: html! {
            span { (tr!(lang, "Trireme {version}, served by {node} of {group}", "Trireme {version}，由 {group} 的 {node} 提供")) }
            span { (tr!(lang, "Times are in {zone}", "时区：{zone}")) }
        },
    };
    document.respond(page.status)
}

fn navigation(cx: &Context) -> Markup {
    html! {
        nav aria-label=(cx.lang.pick("Pages", "页面")) {
            @for (path, name) in routes::navigation(cx.lang) {
                a href=(format::url(path, &[])) aria-current=[(path == cx.path).then_some("page")] { (name) }
            }
        }
    }
}

fn visitor(cx: &Context) -> Markup {
    html! {
        div.visitor {
            @if !cx.allows_changes() { (badge(Tone::Plain, cx.lang.pick("read-only", "只读"))) }
            @if let Some(user) = cx.user() {
                (user_text(user))
                (cx.post(SIGN_OUT, html! { button { (cx.lang.pick("Sign out", "退出")) } }))
            }
        }
    }
}

fn other_consoles(cx: &Context, status: &Status) -> Markup {
    let others: Vec<_> =
        status.peers.iter().filter_map(|peer| Some((&peer.id, peer.http.as_ref()?))).collect();
    html! {
        @if !others.is_empty() { (cx.lang.pick("Try another node:", "请尝试其他节点：")) }
        @for (id, addr) in others { " " a href={ "//" (addr) "/ui/" } { (id) } }
    }
}
