//! The context of one request: who asks, with which parameters, and the ways to reach the group as them.

use std::cell::OnceCell;
use std::io;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use client::{Admin, ClientConfig, ClientError};
use futures_util::future::{BoxFuture, join_all};
use maud::{Markup, Render, html};
use platform::{Connection, Listener, Net, Platform};
use protocol::signature::{Credentials, HttpProof};
use protocol::{Command, ResponseCode};
use web::host::Host;
use web::views::{Access, ErrorBody};

use crate::group::cluster::Surveyor;
use crate::group::digest::{Digest, Digests};
use crate::group::{Group, Monitor};
use crate::page::PageError;
use crate::params::Params;
use crate::token::{self, Signer};
use crate::ui::{Lang, format, widgets};

/// The address of the hosting node, for the `_at` methods of [`Context::admin`].
pub const NODE: &str = "this node";
/// The field of an action's form that holds the URL of its page.
pub const BACK: &str = "back";
/// The number of rows on one page of a list.
pub const PAGE_SIZE: usize = 50;
/// The name server that `trireme admin` uses without `-n`.
const DEFAULT_NAMESRV: &str = "127.0.0.1:9876";
const REPORT_TIMEOUT: Duration = Duration::from_millis(500);
/// Longer than a node's own limit for a leadership transfer.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(8);

/// The parts of the console that outlive a request.
pub struct Shared {
    pub host: Arc<dyn Host>,
    pub platform: Platform,
    pub monitor: Monitor,
    pub digests: Digests,
    pub signer: Signer,
}

/// A user who has signed in.
#[derive(Clone)]
pub struct User {
    pub name: String,
    /// Kept because every request to the broker is signed with it.
    pub password: String,
}

/// The sender of a request.
pub struct Visitor {
    pub addr: SocketAddr,
    /// Whether the browser runs on the node's own machine.
    pub is_local: bool,
    /// The `Host` header, which the server has checked against its names.
    pub authority: Option<String>,
    /// Whether access control is on. If so, no page runs without a `user`.
    pub requires_user: bool,
    /// The user who has signed in.
    pub user: Option<User>,
}

/// The argument of every page and action.
pub struct Context {
    pub lang: Lang,
    /// The path below `/ui/`.
    pub path: String,
    /// The query of a page, or the form of an action.
    pub params: Params,
    pub visitor: Visitor,
    /// The time of the request, in milliseconds since the epoch.
    pub now_ms: i64,
    shared: Arc<Shared>,
    admin: OnceCell<Admin>,
}

impl Context {
    pub fn new(shared: Arc<Shared>, lang: Lang, path: String, params: Params, visitor: Visitor) -> Self {
        let now_ms = shared.platform.clock.wall_ms() as i64;
        Self { lang, path, params, visitor, now_ms, shared, admin: OnceCell::new() }
    }

    /// The hosting node.
    pub fn host(&self) -> &dyn Host {
        &*self.shared.host
    }

    /// The signed-in user's name.
    pub fn user(&self) -> Option<&str> {
        self.visitor.user.as_ref().map(|user| user.name.as_str())
    }

    /// A parameter, trimmed; `None` if it is absent or empty.
    pub fn param(&self, name: &str) -> Option<&str> {
        self.params.get(name)
    }

    pub fn required(&self, name: &str) -> Result<&str, PageError> {
        let label = self.lang.field(name);
        let missing = || {
            PageError::Invalid(tr!(self.lang, "The field \"{label}\" is required.", "必须填写“{label}”。"))
        };
        self.param(name).ok_or_else(missing)
    }

    /// A numeric parameter; `None` if it is absent.
    pub fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, PageError> {
        let label = self.lang.field(name);
        let invalid = |_| {
            PageError::Invalid(tr!(
                self.lang,
                "The field \"{label}\" is not a valid number.",
                "“{label}”不是有效的数字。"
            ))
        };
        self.param(name).map(|text| text.parse().map_err(invalid)).transpose()
    }

    /// The URL of this page with some parameters replaced. An empty value removes one.
    pub fn url_with(&self, changes: &[(&str, &str)]) -> String {
        self.params.url(&self.path, changes)
    }

    /// The index of the first row of the requested page of a list.
    pub fn first_row(&self) -> Result<usize, PageError> {
        self.first_row_of("page")
    }

    /// Like [`Self::first_row`], for one of several lists. The parameter `name` holds its page number.
    pub fn first_row_of(&self, name: &str) -> Result<usize, PageError> {
        Ok(self.number::<u32>(name)?.unwrap_or(1).saturating_sub(1) as usize * PAGE_SIZE)
    }

    /// The position within a list of `total` rows, with links to the adjacent pages.
    pub fn pager(&self, total: usize) -> Markup {
        self.pager_of("page", total)
    }

    /// Like [`Self::pager`], for the list of [`Self::first_row_of`].
    pub fn pager_of(&self, name: &str, total: usize) -> Markup {
        let first = self.first_row_of(name).unwrap_or(0);
        let link = |page: usize| self.url_with(&[(name, &page.to_string())]);
        let (page, pages) = (first / PAGE_SIZE + 1, total.div_ceil(PAGE_SIZE).max(1));
        let [from, to, total] =
            [total.min(first + 1), total.min(first + PAGE_SIZE), total].map(format::count);
        html! {
            @if pages > 1 || page > 1 {
                div.pager {
                    span { (tr!(self.lang, "{from}–{to} of {total}", "第 {from}–{to} 项，共 {total} 项")) }
                    @if page > 1 {
                        a.button rel="prev" href=(link(pages.min(page - 1))) { (self.lang.pick("Previous", "上一页")) }
                    }
                    @if page < pages { a.button rel="next" href=(link(page + 1)) { (self.lang.pick("Next", "下一页")) } }
                }
            }
        }
    }

    /// A time, both exact and relative.
    pub fn time(&self, at_ms: i64) -> Markup {
        widgets::time(self.lang, at_ms, self.now_ms)
    }

    /// A `trireme admin` command line for this node's cluster.
    pub fn command(&self, arguments: &[&str]) -> Markup {
        let namesrv = self.host().settings().namesrv_addrs.join(";");
        let is_implied = namesrv.is_empty() || namesrv == DEFAULT_NAMESRV;
        let mut arguments = arguments.to_vec();
        if !is_implied {
            arguments.extend(["-n", &namesrv]);
        }
        widgets::command(&arguments)
    }

    /// Whether `consoleMode` is `write`.
    pub fn allows_changes(&self) -> bool {
        self.host().settings().allows_changes
    }

    /// A form that submits `fields` to an action in the route table. In a read-only console it is replaced
    /// by a hint, so put the action's command line next to the form and not inside it.
    pub fn form(&self, action: &str, fields: impl Render) -> Markup {
        if self.allows_changes() {
            let fields = html! { input type="hidden" name=(BACK) value=(self.url_with(&[])); (fields) };
            return self.post(&format!("do/{action}"), fields);
        }
        html! {
            p.muted { (self.lang.pick(
                "This console is read-only. Use the command, or set consoleMode=write on the node.",
                "此控制台为只读。请使用命令，或在节点上设置 consoleMode=write。",
            )) }
        }
    }

    /// A form with a token for `path`.
    pub fn post(&self, path: &str, fields: impl Render) -> Markup {
        let id = self.random_id();
        let token = self.shared.signer.issue(&id, path, self.user().unwrap_or_default(), self.now_ms as u64);
        html! { form method="post" action=(path) { input type="hidden" name=(token::FIELD) value=(token); (fields) } }
    }

    /// Checks that the visitor may see the content of a topic's messages: bodies, keys and properties.
    pub fn may_read(&self, topic: &str) -> Result<(), PageError> {
        match self.user() {
            Some(user) => Ok(self.host().authorize_read(user, topic, self.visitor.addr)?),
            None if self.visitor.is_local || self.host().settings().shows_bodies => Ok(()),
            None => Err(PageError::Forbidden(tr!(
                self.lang,
                "Without access control, only the node's own machine may see messages. Turn on access control, \
                 or set consoleBodies=true on the node.",
                "未启用访问控制时，只有节点所在的机器可以查看消息。请启用访问控制，或在节点上设置 consoleBodies=true。"
            ))),
        }
    }

    /// A client that acts as the visitor. It reaches [`NODE`] and the name servers, and nothing else.
    pub fn admin(&self) -> &Admin {
        self.admin.get_or_init(|| self.new_admin())
    }

    fn new_admin(&self) -> Admin {
        let net = Arc::new(VisitorNet { host: Arc::clone(&self.shared.host), from: self.visitor.addr });
        Admin::new(self.client_config(net), self.credentials())
            .with_register_secret(self.host().register_secret())
    }

    fn client_config(&self, net: Arc<dyn Net>) -> ClientConfig {
        ClientConfig {
            namesrv: self.host().settings().namesrv_addrs.clone(),
            instance_name: "console".to_owned(),
            platform: Platform { net, ..self.shared.platform.clone() },
            ..ClientConfig::new("")
        }
    }

    /// Sends the hosting node a request that [`Admin`] has no method for. Any code but 0 is an error.
    pub async fn call(&self, request: Command) -> Result<Command, ClientError> {
        self.admin().call(NODE, request).await
    }

    /// The means to look at the other broker groups.
    pub fn surveyor(&self) -> Surveyor {
        Surveyor::new(
            self.client_config(self.host().net()),
            self.host().status().group,
            self.visitor.requires_user,
        )
    }

    /// What the visitor should know about consumer groups and other broker groups; `None` until it is collected.
    pub async fn digest(&self) -> Option<Arc<Digest>> {
        let viewer = (self.user().map(str::to_owned), self.visitor.addr.ip());
        self.shared.digests.get(viewer, || Digest::collect(self.new_admin(), NODE, self.surveyor())).await
    }

    /// 128 random bits in hex.
    pub fn random_id(&self) -> String {
        token::random_id(&*self.shared.platform.rng)
    }

    fn credentials(&self) -> Option<Credentials> {
        self.visitor.user.as_ref().map(|user| Credentials::new(&user.name, &user.password))
    }

    /// Closes the client's connections.
    pub async fn close(&self) {
        if let Some(admin) = self.admin.get() {
            admin.shutdown().await;
        }
    }

    /// The state of the group and its nodes, at most a fraction of a second old.
    pub async fn group(&self) -> Group {
        self.shared.monitor.group().await
    }

    /// Each node's name and access report, or `None` for a node that did not provide one.
    pub async fn access_reports(&self) -> Vec<(String, Option<Access>)> {
        let (group, net) = (self.group().await, self.host().net());
        let reports = group.nodes.iter().map(async |node| {
            let report = match &node.http {
                _ if node.is_local => Some(self.host().access()),
                Some(addr) => Access::fetch(&*net, addr, REPORT_TIMEOUT).await.ok(),
                None => None,
            };
            (node.id.clone(), report.filter(|report| report.node == node.id))
        });
        join_all(reports).await
    }

    /// Sends `POST path` to a node's HTTP port for the visitor. The hosting node authorizes it first, since
    /// the target sees only the console's address.
    pub async fn change_node(&self, addr: &str, path: &str) -> Result<(), PageError> {
        self.host().authorize_change(self.user(), path, self.visitor.addr)?;
        let net = self.host().net();
        let proof = self.credentials().map(|user| HttpProof::new(&user, "POST", path, self.now_ms as u64));
        let response = match proof {
            Some(proof) => {
                web::client::post_authorized(&*net, addr, path, &proof.to_string(), CHANGE_TIMEOUT).await
            }
            None => web::client::post(&*net, addr, path, CHANGE_TIMEOUT).await,
        };
        let response = response.map_err(|error| match error.reason {
            web::client::TransportError::Connect(_) => {
                PageError::Unavailable(error.to_string()).reported(None)
            }
            _ => PageError::OutcomeUnknown(error.to_string()).reported(None),
        })?;
        let message = || ErrorBody::from_response(&response).error;
        match response.status {
            200 => Ok(()),
            403 => Err(PageError::Forbidden(message()).reported(Some(ResponseCode::NO_PERMISSION))),
            400 | 409 => Err(PageError::Refused(message()).reported(None)),
            _ => Err(PageError::Unavailable(message()).reported(None)),
        }
    }
}

/// The network of a visitor's client. A TCP connection to a broker would carry the console's address instead
/// of the visitor's, and so bypass address rules.
struct VisitorNet {
    host: Arc<dyn Host>,
    from: SocketAddr,
}

impl Net for VisitorNet {
    fn listen(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            if addr == NODE {
                self.host.connect(self.from)
            } else if self.host.settings().namesrv_addrs.iter().any(|namesrv| namesrv == addr) {
                self.host.net().connect(addr).await
            } else {
                Err(io::Error::other("the console connects only to its own node and the name servers"))
            }
        })
    }
}
