//! Signing in and out, and recognizing a visitor's session.

use std::cell::RefCell;
use std::net::SocketAddr;

use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::Response;
use maud::html;
use platform::RngSource;
use web::Caller;
use web::host::{Host, Login};

use super::layout;
use super::sessions::Sessions;
use crate::context::{Context, User};
use crate::page::{Page, PageError};
use crate::token;
use crate::ui::widgets::{Tone, notice};
use crate::ui::{cookies, document};

pub const SIGN_IN: &str = "sign-in";

/// The sessions, and the cookie that names them.
pub struct SignIn {
    sessions: RefCell<Sessions>,
    /// Browsers share cookies among all ports of a host, so the name includes the node's port.
    cookie: String,
}

/// Whether a password or a session cookie is safe on this connection.
pub fn is_private(caller: Caller) -> bool {
    caller.is_encrypted || caller.addr.ip().to_canonical().is_loopback()
}

impl SignIn {
    pub fn new(host: &dyn Host) -> Self {
        let port = host.status().remoting.rsplit(':').next().and_then(|port| port.parse::<u16>().ok());
        Self { sessions: RefCell::default(), cookie: format!("trireme_session_{}", port.unwrap_or(0)) }
    }

    /// The user of the request's session. The password is verified every time, so that changing it or
    /// disabling the user takes effect immediately.
    pub fn user(&self, host: &dyn Host, headers: &HeaderMap, caller: Caller, now_ms: u64) -> Option<User> {
        let mut sessions = self.sessions.borrow_mut();
        let (id, user) =
            cookies(headers, &self.cookie).find_map(|id| Some((id, sessions.user(id, now_ms)?)))?;
        if is_private(caller) && is_valid(host, &user, caller.addr) {
            return Some(user);
        }
        sessions.end(id);
        None
    }

    /// Handles the sign-in form.
    pub fn start(&self, cx: &Context, caller: Caller, rng: &dyn RngSource) -> Response {
        let field = |name| cx.params.all(name).next().unwrap_or_default().to_owned();
        let (user, next) =
            (User { name: field("user").trim().to_owned(), password: field("password") }, field("next"));
        if !is_private(caller) || !is_valid(cx.host(), &user, caller.addr) {
            return layout::respond(cx, &page(cx, caller, &next, true));
        }
        tracing::info!(target: "audit", user = user.name, client = %caller.addr, "signed in to the console");
        let id = token::random_id(rng);
        self.sessions.borrow_mut().start(id.clone(), user, cx.now_ms as u64);
        // The prefix keeps the redirect on this server, whatever `next` contains.
        let response = document::see_other(&format!("./{next}"));
        self.with_cookie(response, &id, if caller.is_encrypted { "; Secure" } else { "" })
    }

    /// Handles the sign-out button.
    pub fn end(&self, headers: &HeaderMap) -> Response {
        cookies(headers, &self.cookie).for_each(|id| self.sessions.borrow_mut().end(id));
        self.with_cookie(document::see_other("./"), "", "; Max-Age=0")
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

/// The sign-in form, which continues to the relative URL `next`.
pub fn page(cx: &Context, caller: Caller, next: &str, has_failed: bool) -> Page {
    let lang = cx.lang;
    if !is_private(caller) {
        let message = tr!(
            lang,
            "This group requires a user, and the console accepts passwords only over TLS or from the node's own \
             machine. Open the same address with https://.",
            "此集群需要登录，而控制台只接受通过 TLS 或从节点本机发送的密码。请改用 https:// 打开同一地址。"
        );
        return PageError::Forbidden(message).into_page(lang);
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
            @if has_failed {
                (notice(Tone::Bad, lang.pick("Wrong user or password, or the user is disabled.", "用户名或密码错误，或该用户已被禁用。")))
            }
            @if let Some(reason) = cx.host().behind_reason() {
                (notice(Tone::Warning, tr!(
                    lang,
                    "This node is not caught up ({reason}), so it may not know every user.",
                    "此节点尚未追上进度（{reason}），因此可能缺少部分用户。"
                )))
            }
            (cx.post(SIGN_IN, fields))
        }
    };
    Page { status: StatusCode::UNAUTHORIZED, ..Page::new(title, body) }
}
