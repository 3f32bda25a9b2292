//! The route table, which maps each path below `/ui/` to the function that serves it.
//!
//! To add a page, write it in `pages/` and add a row here.

use futures_util::future::LocalBoxFuture;

use crate::context::Context;
use crate::page::{Download, Page, PageError};
use crate::pages;
use crate::ui::Lang;

pub type Handler<T> = for<'a> fn(&'a Context) -> LocalBoxFuture<'a, Result<T, PageError>>;

/// How a path is served.
#[derive(Clone, Copy)]
pub enum Route {
    /// A page about the nodes' health. It works on a node that is not caught up.
    Health(Handler<Page>),
    /// A page that queries the broker. It needs a node that is caught up, and so can check permissions.
    Data(Handler<Page>),
    /// Like `Data`, for a file.
    Download(Handler<Download>),
    /// A `POST` to `do/NAME` from [`Context::form`]. It runs once per submitted form, only if the console
    /// allows changes, and returns the page that reports its result.
    Action(Handler<Page>),
}

macro_rules! handler {
    ($function:path) => {
        |cx| Box::pin($function(cx))
    };
}

/// Returns the route for a path, or `None` if there is no such page.
pub fn route_for(path: &str) -> Option<Route> {
    Some(match path {
        "" => Route::Health(handler!(pages::overview::page)),
        "timeline" => Route::Health(handler!(pages::timeline::page)),
        "why" => Route::Data(handler!(pages::why::page)),
        "configuration" => Route::Data(handler!(pages::configuration::page)),
        "messages" => Route::Data(handler!(pages::messages::page)),
        "messages/body" => Route::Download(handler!(pages::messages::detail::download)),
        "dlq" => Route::Data(handler!(pages::dead_letters::page)),
        "dlq/export" => Route::Download(handler!(pages::dead_letters::export)),
        "do/resend" => Route::Action(handler!(pages::dead_letters::resend)),
        "topics" => Route::Data(handler!(pages::topics::page)),
        "groups" => Route::Data(handler!(pages::groups::page)),
        "clients" => Route::Data(handler!(pages::clients::page)),
        "usage" => Route::Data(handler!(pages::usage::page)),
        "access" => Route::Data(handler!(pages::access::page)),
        "cluster" => Route::Health(handler!(pages::cluster::page)),
        "messages/tail" => Route::Data(handler!(pages::messages::tail::page)),
        "messages/send" => Route::Data(handler!(pages::messages::send::page)),
        "user" => Route::Data(handler!(pages::user::page)),
        "do/send" => Route::Action(handler!(pages::messages::send::send)),
        "do/limit-topic" => Route::Action(handler!(pages::topics::limits::apply)),
        "do/create-group" => Route::Action(handler!(pages::groups::edit::create)),
        "do/change-group" => Route::Action(handler!(pages::groups::edit::change)),
        "do/delete-group" => Route::Action(handler!(pages::groups::edit::delete)),
        "do/create-user" => Route::Action(handler!(pages::user::actions::create)),
        "do/change-user" => Route::Action(handler!(pages::user::actions::change)),
        "do/delete-user" => Route::Action(handler!(pages::user::actions::delete)),
        "do/set-rule" => Route::Action(handler!(pages::user::actions::set_rule)),
        "do/delete-rule" => Route::Action(handler!(pages::user::actions::delete_rule)),
        "do/create-topic" => Route::Action(handler!(pages::topics::actions::create)),
        "do/change-topic" => Route::Action(handler!(pages::topics::actions::change)),
        "do/delete-topic" => Route::Action(handler!(pages::topics::actions::delete)),
        "do/reset-offsets" => Route::Action(handler!(pages::groups::reset::apply)),
        "do/transfer" => Route::Action(handler!(pages::node::transfer)),
        "do/drain" => Route::Action(handler!(pages::node::drain)),
        _ if path.starts_with("nodes/") => Route::Health(handler!(pages::node::page)),
        _ => return None,
    })
}

/// The paths and names in the navigation bar.
pub fn navigation(lang: Lang) -> [(&'static str, &'static str); 11] {
    [
        ("", lang.pick("Overview", "概览")),
        ("cluster", lang.pick("Cluster", "集群")),
        ("timeline", lang.pick("Timeline", "时间线")),
        ("topics", lang.pick("Topics", "主题")),
        ("groups", lang.pick("Groups", "消费者组")),
        ("messages", lang.pick("Messages", "消息")),
        ("why", lang.pick("Why", "消费诊断")),
        ("dlq", lang.pick("Dead letters", "死信")),
        ("clients", lang.pick("Clients", "客户端")),
        ("usage", lang.pick("Usage", "用量")),
        ("access", lang.pick("Access", "访问控制")),
    ]
}
