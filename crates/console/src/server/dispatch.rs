//! The path of a request on the console's thread: identify the visitor, check a form's token, and run the
//! route.

use std::cell::RefCell;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use axum::http::request::Parts;
use axum::http::{Method, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use platform::Platform;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep, timeout};
use web::Caller;
use web::host::Host;

use super::layout::{self, SIGN_OUT};
use super::session_peers::PEER_SESSION;
use super::sign_in::{self, Occasion, SIGN_IN, SignIn};
use super::submissions::Submissions;
use crate::context::{BACK, Context, Shared, Visitor};
use crate::group::Monitor;
use crate::group::digest::Digests;
use crate::page::{Download, Page, PageError};
use crate::params::Params;
use crate::routes::{Handler, Route, route_for};
use crate::token::{self, Signer, Token};
use crate::ui::{Lang, document};

/// The page that shows the result of an action.
const RESULT: &str = "result";
/// Pages that query the broker at the same time. Each may hold a few large messages in memory.
const QUERIES_MAX: usize = 4;
/// The time limit for a page, including its wait for a turn.
const PAGE_TIMEOUT: Duration = Duration::from_secs(20);
const ACTION_TIMEOUT: Duration = Duration::from_secs(40);
/// Long enough to sit out an election.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(1_500);
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(50);
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);
/// Headers that reveal a reverse proxy.
const PROXY_HEADERS: [&str; 5] = ["forwarded", "via", "x-forwarded-for", "x-forwarded-host", "x-real-ip"];

/// A request with its whole body.
pub struct Incoming {
    pub parts: Parts,
    pub form: Bytes,
    pub caller: Caller,
}

/// The state of the console's thread.
pub struct Console {
    shared: Arc<Shared>,
    sign_in: SignIn,
    submissions: RefCell<Submissions>,
    form_hasher: RandomState,
    queries: Semaphore,
    /// Signals that a request has ended, and so may have added a session.
    served: Notify,
}

impl Console {
    pub fn new(host: Arc<dyn Host>, platform: Platform) -> Self {
        let monitor = Monitor::new(Arc::clone(&host), Arc::clone(&platform.clock));
        Self {
            sign_in: SignIn::new(Arc::clone(&host)),
            shared: Arc::new(Shared {
                host,
                monitor,
                digests: Digests::default(),
                signer: Signer::new(&*platform.rng),
                platform,
            }),
            submissions: RefCell::default(),
            form_hasher: RandomState::new(),
            queries: Semaphore::new(QUERIES_MAX),
            served: Notify::new(),
        }
    }

    pub async fn respond(&self, incoming: Incoming) -> Response {
        let response = self.route(incoming).await;
        self.served.notify_one();
        response
    }

    async fn route(&self, incoming: Incoming) -> Response {
        let path = incoming.parts.uri.path().strip_prefix("/ui/").unwrap_or_default();
        if path == PEER_SESSION && incoming.parts.method == Method::POST {
            let now_ms = self.shared.platform.clock.wall_ms();
            return self.sign_in.sessions.serve(&incoming.parts, incoming.caller.addr, now_ms).await;
        }
        let route = route_for(path);
        // This comes first, because a node that catches up may learn that it has to ask for a user.
        let behind_reason = match route {
            None | Some(Route::Health(_)) => None,
            Some(_) => self.wait_until_caught_up().await,
        };
        let shows_no_data = match route {
            Some(Route::Health(_)) => self.shared.host.behind_reason().is_some(),
            // An action's result must stay visible if the node lost its quorum while it ran.
            _ => behind_reason.is_some() || [SIGN_OUT, RESULT].contains(&path),
        };
        let cx = self.context(&incoming, path, shows_no_data).await;
        let result = self.serve(&cx, &incoming, route, behind_reason).await;
        cx.close().await;
        let mut response = result.unwrap_or_else(|error| match cx.param(BACK) {
            Some(back) => layout::respond(&cx, &error.into_result(cx.lang, back)),
            None => layout::respond(&cx, &error.into_page(cx.lang)),
        });
        if cx.param("lang").is_some() {
            response.headers_mut().append(header::SET_COOKIE, cx.lang.cookie());
        }
        response
    }

    /// Checks the sessions against the users, forever. It sleeps while there is no session and no request.
    pub async fn watch_sessions(&self) {
        loop {
            if !self.sign_in.sessions.sweep(self.shared.platform.clock.wall_ms()) {
                self.served.notified().await;
            }
            sleep(SWEEP_INTERVAL).await;
        }
    }

    /// Returns the reason if the node is still behind at the deadline.
    async fn wait_until_caught_up(&self) -> Option<String> {
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        loop {
            let reason = self.shared.host.behind_reason()?;
            if Instant::now() >= deadline {
                return Some(reason);
            }
            sleep(CATCH_UP_POLL_INTERVAL).await;
        }
    }

    async fn context(
        &self,
        Incoming { parts, form, caller }: &Incoming,
        path: &str,
        shows_no_data: bool,
    ) -> Context {
        let (host, now_ms) = (&*self.shared.host, self.shared.platform.clock.wall_ms());
        let query = parts.uri.query().unwrap_or_default().as_bytes();
        let params = Params::parse(if parts.method == Method::POST { form } else { query });
        let is_proxied = PROXY_HEADERS.iter().any(|name| parts.headers.contains_key(*name));
        let is_loopback = caller.addr.ip().to_canonical().is_loopback();
        let requires_user = host.requires_user();
        let visitor = Visitor {
            addr: caller.addr,
            is_local: is_loopback && host.trusts_loopback() && !is_proxied,
            requires_user,
            user: if requires_user {
                self.sign_in.user(&parts.headers, *caller, shows_no_data, now_ms).await
            } else {
                None
            },
            authority: parts.headers.get(header::HOST).and_then(|host| host.to_str().ok()).map(str::to_owned),
        };
        let lang = Lang::negotiate(params.get("lang"), &parts.headers);
        Context::new(Arc::clone(&self.shared), lang, path.to_owned(), params, visitor)
    }

    async fn serve(
        &self,
        cx: &Context,
        incoming: &Incoming,
        route: Option<Route>,
        behind_reason: Option<String>,
    ) -> Result<Response, PageError> {
        let (lang, caller, is_post) = (cx.lang, incoming.caller, incoming.parts.method == Method::POST);
        if is_post && cx.path == SIGN_IN {
            self.verify_token(cx, "")?;
            return Ok(self.sign_in.start(cx, caller).await);
        }
        if cx.visitor.requires_user && cx.user().is_none() {
            let next = if is_post { String::new() } else { cx.url_with(&[]) };
            let occasion = if is_post { Occasion::Action } else { Occasion::Page };
            return Ok(layout::respond(cx, &sign_in::page(cx, caller, &next, occasion)));
        }
        if let Some(reason) = behind_reason {
            return Err(PageError::Unavailable(tr!(
                lang,
                "This node is not caught up with its group ({reason}), so it can neither check permissions nor \
                 show current data. The overview still works.",
                "此节点尚未追上所在组的进度，无法校验权限或显示最新数据。概览页面仍可使用。"
            )));
        }
        let user = cx.user().unwrap_or_default();
        match (route, cx.path.as_str(), is_post) {
            (Some(Route::Health(page)), _, false) => Ok(layout::respond(cx, &page(cx).await?)),
            (Some(Route::Data(page)), _, false) => Ok(layout::respond(cx, &self.query(cx, page).await?)),
            (Some(Route::Download(file)), _, false) => Ok(attachment(self.query(cx, file).await?)),
            (Some(Route::Action(action)), _, true) => self.submit(cx, action).await,
            (_, RESULT, false) => self.result(cx),
            (_, SIGN_IN, false) => Ok(document::see_other("./")),
            (_, SIGN_OUT, true) => {
                self.verify_token(cx, user)?;
                Ok(self.sign_in.end(cx, &incoming.parts.headers).await)
            }
            _ => Err(PageError::NotFound(tr!(lang, "The console has no such page.", "控制台没有这个页面。"))),
        }
    }

    async fn query<T>(&self, cx: &Context, handler: Handler<T>) -> Result<T, PageError> {
        let query = async {
            let _turn = self.queries.acquire().await;
            handler(cx).await
        };
        let timed_out = || tr!(cx.lang, "The broker did not respond in time.", "Broker 未能及时响应。");
        timeout(PAGE_TIMEOUT, query).await.unwrap_or_else(|_| Err(PageError::Unavailable(timed_out())))
    }

    fn verify_token(&self, cx: &Context, user: &str) -> Result<Token, PageError> {
        let text = cx.param(token::FIELD).unwrap_or_default();
        self.shared.signer.verify(text, &cx.path, user, cx.now_ms as u64).ok_or_else(|| stale_form(cx.lang))
    }

    /// Runs an action unless this form was already submitted with the same values, and redirects to the
    /// result.
    async fn submit(&self, cx: &Context, action: Handler<Page>) -> Result<Response, PageError> {
        let (lang, user) = (cx.lang, cx.user().unwrap_or_default());
        if !cx.allows_changes() {
            return Err(PageError::Forbidden(tr!(
                lang,
                "This console is read-only. To allow changes, set consoleMode=write on the node.",
                "此控制台为只读。如需允许修改，请在节点上设置 consoleMode=write。"
            )));
        }
        let token = self.verify_token(cx, user)?;
        let id = format!("{}{:x}", token.id, self.form_hasher.hash_one(&cx.params));
        let outcome = self
            .submissions
            .borrow_mut()
            .submit(&id, user, token.issued_ms)
            .ok_or_else(|| stale_form(lang))?;
        let run = async || {
            let timed_out = || tr!(lang, "The broker did not respond in time.", "Broker 未能及时响应。");
            let result = timeout(ACTION_TIMEOUT, action(cx)).await;
            let result = result.unwrap_or_else(|_| Err(PageError::OutcomeUnknown(timed_out())));
            result.unwrap_or_else(|error| error.into_result(lang, cx.param(BACK).unwrap_or_default()))
        };
        outcome.get_or_init(run).await;
        Ok(document::see_other(&format!("../{RESULT}?id={id}")))
    }

    fn result(&self, cx: &Context) -> Result<Response, PageError> {
        let outcome = self.submissions.borrow().find(cx.required("id")?, cx.user().unwrap_or_default());
        match outcome.as_ref().and_then(|outcome| outcome.get()) {
            Some(page) => Ok(layout::respond(cx, page)),
            None => Err(PageError::NotFound(tr!(
                cx.lang,
                "This node no longer has the result of that action. The timeline lists administrative changes.",
                "此节点已不再保存该操作的结果。可以在时间线中查看管理操作。"
            ))),
        }
    }
}

fn stale_form(lang: Lang) -> PageError {
    PageError::Forbidden(tr!(
        lang,
        "The form has expired or did not come from this console, so nothing was done. Open the form again.",
        "表单已过期或并非来自此控制台，因此未执行任何操作。请重新打开表单。"
    ))
}

fn attachment(Download { file_name, content }: Download) -> Response {
    let safe = |character: char| {
        if character.is_ascii_alphanumeric() || "-.".contains(character) { character } else { '_' }
    };
    let disposition =
        format!("attachment; filename=\"{}\"", file_name.chars().map(safe).take(160).collect::<String>());
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_DISPOSITION, disposition),
    ];
    document::protect((headers, content).into_response())
}
