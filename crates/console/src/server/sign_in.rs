//! Signing in and out, and recognizing a visitor's session.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::Response;
use maud::html;
use web::Caller;
use web::host::{Host, Login};

use super::layout;
use super::session_peers::GroupSessions;
use super::sessions::key_of;
use crate::context::{Context, User};
use crate::page::{Page, PageError};
use crate::ui::widgets::{Tone, notice};
use crate::ui::{cookies, document};

pub const SIGN_IN: &str = "sign-in";

/// The sessions, and the cookie that names them.
pub struct SignIn {
    pub sessions: GroupSessions,
    /// Browsers share cookies among all ports of a host, so the name identifies the broker group.
    cookie: String,
}

/// Whether a password or a session cookie is safe on this connection.
pub fn is_private(caller: Caller) -> bool {
    caller.is_encrypted || caller.addr.ip().to_canonical().is_loopback()
}

impl SignIn {
    pub fn new(host: Arc<dyn Host>) -> Self {
        let status = host.status();
        // Two runs of `trireme up` differ only in their ports.
        let port = host.settings().namesrv_addrs.iter().filter_map(|addr| addr.rsplit(':').next()).min();
        let group = key_of(&format!("{}/{}/{}", status.cluster, status.group, port.unwrap_or_default()));
        Self { sessions: GroupSessions::new(host), cookie: format!("trireme_session_{group:.8}") }
    }

    fn key(&self, headers: &HeaderMap) -> Option<String> {
        cookies(headers, &self.cookie).find(|id| !id.is_empty()).as_deref().map(key_of)
    }

    /// The user of the request's session. A cookie that has crossed the network in the clear ends its session.
    pub async fn user(
        &self,
        headers: &HeaderMap,
        caller: Caller,
        shows_no_data: bool,
        now_ms: u64,
    ) -> Option<User> {
        let key = self.key(headers)?;
        if is_private(caller) {
            return self.sessions.user(&key, shows_no_data, now_ms).await;
        }
        self.sessions.end(&key, now_ms).await;
        None
    }

    /// Handles the sign-in form.
    pub async fn start(&self, cx: &Context, caller: Caller) -> Response {
        let field = |name| cx.params.all(name).next().unwrap_or_default().to_owned();
        let (user, next) =
            (User { name: field("user").trim().to_owned(), password: field("password") }, field("next"));
        if !is_private(caller) || !is_valid(cx.host(), &user, caller.addr) {
            return layout::respond(cx, &page(cx, caller, &next, Occasion::Failure));
        }
        tracing::info!(target: "audit", user = user.name, client = %caller.addr, "signed in to the console");
        let id = cx.random_id();
        self.sessions.start(&key_of(&id), user, cx.now_ms as u64).await;
        // The prefix keeps the redirect on this server, whatever `next` contains.
        let response = document::see_other(&format!("./{next}"));
        self.with_cookie(response, &id, if caller.is_encrypted { "; Secure" } else { "" })
    }

    /// Handles the sign-out button.
    pub async fn end(&self, cx: &Context, headers: &HeaderMap) -> Response {
        let mut response = document::see_other("./");
        if let Some(key) = self.key(headers)
            && !self.sessions.end(&key, cx.now_ms as u64).await
        {
            let message = tr!(
                cx.lang,
                "This browser is signed out, but most nodes did not respond, so a copy of its cookie may still work \
             there. Changing the password ends all sessions.",
                "此浏览器已退出登录，但多数节点没有响应，会话在这些节点上可能仍然有效。修改密码可以结束所有会话。"
            );
            response = layout::respond(cx, &PageError::OutcomeUnknown(message).into_page(cx.lang));
        }
        self.with_cookie(response, "", "; Max-Age=0")
    }

    /// The cookie has no `Path`, so it applies to the console's directory under any prefix.
    fn with_cookie(&self, mut response: Response, id: &str, attributes: &str) -> Response {
        let cookie =
            HeaderValue::from_str(&format!("{}={id}; HttpOnly; SameSite=Lax{attributes}", self.cookie));
        response.headers_mut().extend(cookie.map(|cookie| (header::SET_COOKIE, cookie)));
        response
    }
}

fn is_valid(host: &dyn Host, user: &User, from: SocketAddr) -> bool {
    host.authenticate(Login { name: &user.name, password: &user.password }, from).is_ok()
}

/// The request that has led to the sign-in form.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Occasion {
    Page,
    Action,
    /// A failed sign-in.
    Failure,
}

/// The sign-in form, which continues to the relative URL `next`.
pub fn page(cx: &Context, caller: Caller, next: &str, occasion: Occasion) -> Page {
    let lang = cx.lang;
    if !is_private(caller) {
        let message = tr!(
            lang,
            "This group requires a user, and the console accepts passwords only over TLS or from the node's own \
             machine. Open the same address with https://.",
            "此集群需要登录，而控制台只接受通过 TLS 或从节点本机发送的密码。请改用 https:// 打开同一地址。"
        );
        let page = PageError::Forbidden(message).into_page(lang);
        let url = cx.visitor.authority.as_ref().map(|authority| format!("https://{authority}/ui/{next}"));
        let label = lang.pick("Continue over HTTPS", "改用 HTTPS 继续");
        let body =
            html! { (page.body) @if let Some(url) = url { p { a.button.primary href=(url) { (label) } } } };
        return Page { body, ..page };
    }
    let title = lang.pick("Sign in", "登录");
    let fields = html! {
        input type="hidden" name="next" value=(next);
        label { (lang.pick("User", "用户名")) input name="user" autocomplete="username" autocapitalize="none" required; }
        label {
            (lang.pick("Password", "密码"))
            input name="password" type="password" autocomplete="current-password" required;
        }
        button.primary { (title) }
    };
    let body = html! {
        section.panel.narrow {
            h1 { (title) }
            p.muted { (lang.pick(
                "Use the name and password of a broker user (access key and secret key). The console acts with \
                 that user's permissions.",
                "请使用 Broker 用户的用户名和密码（AccessKey 和 SecretKey）。控制台将以该用户的权限执行操作。",
            )) }
            @if occasion == Occasion::Action {
                (notice(Tone::Warning, lang.pick(
                    "Nothing was changed: your session has ended, or most nodes did not confirm it.",
                    "未做任何修改：会话已结束，或未能得到多数节点的确认。",
                )))
            }
            @if occasion == Occasion::Failure {
                (notice(Tone::Bad, lang.pick("Wrong user or password, or the user is disabled.", "用户名或密码错误，或该用户已被禁用。")))
            }
            @if let Some(reason) = cx.host().behind_reason() {
                (notice(Tone::Warning, tr!(
                    lang,
                    "This node is not caught up ({reason}), so it may not know every user.",
                    "此节点尚未追上进度，因此可能缺少部分用户。"
                )))
            }
            (cx.post(SIGN_IN, fields))
        }
    };
    Page { status: StatusCode::UNAUTHORIZED, ..Page::new(title, body) }
}
