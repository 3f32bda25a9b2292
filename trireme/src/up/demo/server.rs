//! The demo's HTTP server: the page, its assets, the two forms, and the link to a live console.

use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use console::tr;
use console::ui::{Lang, document};
use parking_lot::Mutex;
use platform::{Listener, Platform, watch};

use super::group;
use super::ledger::Ledger;
use super::page::{self, Page};
use super::results::Results;
use crate::up::control::{Action, Controller};
use crate::up::plan::Plan;

const FORM_BYTES_MAX: usize = 1_024;

pub(super) struct Server {
    pub platform: Platform,
    pub plan: Plan,
    pub controller: Controller,
    pub ledger: Arc<Mutex<Ledger>>,
    /// The path of the page: `/`, or a secret between slashes.
    pub root: String,
    /// The CSRF token, which only the page reveals.
    pub token: String,
}

impl Server {
    /// Serves requests until the task is dropped.
    pub(super) async fn serve(self, listener: Box<dyn Listener>) {
        let names = Arc::new(vec![self.plan.hosts.for_clients()]);
        let router = Router::new()
            .fallback(handle)
            .with_state(Arc::new(self))
            .layer(DefaultBodyLimit::max(FORM_BYTES_MAX))
            .layer(axum::middleware::from_fn_with_state(names, web::reject_cross_site));
        let (_running, stop) = watch::channel(false);
        if let Err(error) = web::serve(listener, router, stop).await {
            crate::up::console::line(&format!("note: the demo page has stopped: {error}"));
        }
    }

    async fn page(&self, lang: Lang, headers: &HeaderMap) -> Response {
        let clock = &self.platform.clock;
        self.ledger.lock().on_visit(clock.monotonic());
        let nodes = group::observe(&self.platform.net, &self.plan, &self.controller.nodes()).await;
        let results = Results::of(&self.ledger.lock(), clock.monotonic(), clock.wall_ms());
        let host = self.console_host(headers);
        let host = host.as_ref().map(Authority::host);
        Page { lang, plan: &self.plan, nodes: &nodes, results: &results, token: &self.token, host }.respond()
    }

    /// Nodes that listen on every address are reachable under the name that the browser used for this server.
    fn console_host(&self, headers: &HeaderMap) -> Option<Authority> {
        let host = headers.get(header::HOST).filter(|_| self.plan.hosts.bind.is_unspecified())?;
        Authority::try_from(host.as_bytes()).ok()
    }

    /// Redirects to `page` on the console of a live node. A relay would make every visitor look local to that node.
    async fn console(&self, lang: Lang, headers: &HeaderMap, page: &str) -> Response {
        let views = group::observe(&self.platform.net, &self.plan, &self.controller.nodes()).await;
        let live = self
            .plan
            .nodes
            .iter()
            .zip(&views)
            .filter_map(|(node, view)| Some((node, view.status.as_ref().ok()?)));
        // A follower, because the leader is the node that people kill.
        let best = live.min_by_key(|(_, status)| (!status.ready, status.is_ready_leader()));
        let host = self.console_host(headers);
        if let Some(url) =
            best.and_then(|(node, _)| self.plan.console_url(node, host.as_ref().map(Authority::host)))
        {
            return document::see_other(&format!("{url}{page}"));
        }
        let text = tr!(lang, "No node is serving its console.\n", "当前没有节点提供控制台。\n");
        document::protect((StatusCode::SERVICE_UNAVAILABLE, text).into_response())
    }

    /// Carries out a form. Returns `None` if it is malformed.
    async fn submit(&self, path: &str, form: &[u8]) -> Option<()> {
        let action = field(form, "do")?;
        if path == "load" {
            self.ledger.lock().is_paused = match action.as_str() {
                "pause" => true,
                "resume" => false,
                _ => return None,
            };
        } else {
            let name = field(form, "node")?;
            let node = self.plan.nodes.iter().position(|node| node.process.name == name)?;
            self.controller
                .send(node, Action::parse(&action)?, field(form, "generation")?.parse().ok()?)
                .await;
        }
        self.ledger.lock().on_click();
        Some(())
    }
}

async fn handle(
    State(server): State<Arc<Server>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    form: Bytes,
) -> Response {
    let chosen = field(uri.query().unwrap_or_default().as_bytes(), "lang");
    let lang = Lang::negotiate(chosen.as_deref(), &headers);
    if method == Method::GET && (uri.path() == "/ui" || uri.path().starts_with("/ui/")) {
        let page = uri.path_and_query().and_then(|target| target.as_str().strip_prefix("/ui/"));
        return server.console(lang, &headers, page.unwrap_or_default()).await;
    }
    let root_and_path = uri.path().split_at_checked(server.root.len());
    let Some((_, path)) = root_and_path.filter(|(root, _)| is_same_secret(root, &server.root)) else {
        let text = tr!(lang, "Open the link that trireme up printed.\n", "请打开 trireme up 输出的链接。\n");
        return document::protect((StatusCode::NOT_FOUND, text).into_response());
    };
    let error = |status, text: String| page::error(lang, status, &text, path);
    let not_found = || error(StatusCode::NOT_FOUND, tr!(lang, "There is no such page.", "页面不存在。"));
    match (method, path) {
        (Method::GET, "") => {
            let mut response = server.page(lang, &headers).await;
            response.headers_mut().extend(chosen.map(|_| (header::SET_COOKIE, lang.cookie())));
            response
        }
        (Method::GET, _) => path.strip_prefix("assets/").and_then(document::asset).unwrap_or_else(not_found),
        (Method::POST, "node" | "load") => {
            if !field(&form, "token").is_some_and(|token| is_same_secret(&token, &server.token)) {
                let text = tr!(
                    lang,
                    "This form is not from the running trireme up. Nothing was changed.",
                    "此表单并非来自正在运行的 trireme up，未做任何更改。"
                );
                return error(StatusCode::FORBIDDEN, text);
            }
            match server.submit(path, &form).await {
                Some(()) => document::see_other("./"),
                None => {
                    error(StatusCode::BAD_REQUEST, tr!(lang, "Unknown node or action.", "未知的节点或操作。"))
                }
            }
        }
        _ => not_found(),
    }
}

/// The value of a field in a form or a query.
fn field(encoded: &[u8], name: &str) -> Option<String> {
    form_urlencoded::parse(encoded).find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
}

/// Compares in a time that does not depend on where the texts differ.
fn is_same_secret(given: &str, secret: &str) -> bool {
    let difference = given.bytes().zip(secret.bytes()).fold(0, |difference, (a, b)| difference | (a ^ b));
    given.len() == secret.len() && difference == 0
}
