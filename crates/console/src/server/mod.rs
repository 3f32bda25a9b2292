//! The console's thread, and the routes that pass requests to it.
//!
//! The HTTP server runs on the broker's runtime, which must never stall. It only reads a request and writes
//! the response; everything in between happens on the console's thread.

mod dispatch;
mod layout;
mod limits;
mod session_peers;
mod sessions;
mod sign_in;
mod submissions;

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, Path, Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use platform::Platform;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinSet, LocalSet};
use web::Caller;
use web::host::{Host, Mount};

use crate::ui::{Lang, document};
use dispatch::{Console, Incoming};
use limits::{Pacer, REQUESTS_MAX, Slot, Slots};

const FORM_BYTES_MAX: usize = 64 << 10;
const FORM_TIMEOUT: Duration = Duration::from_secs(10);

struct Job {
    incoming: Incoming,
    respond: oneshot::Sender<Response>,
    slot: Slot,
}

#[derive(Clone)]
struct Frontend {
    jobs: mpsc::Sender<Job>,
    slots: Arc<Slots>,
}

/// Returns the function with which a node starts its console. The console stops when the node drops its
/// routes.
pub fn mount(platform: Platform) -> Mount {
    Box::new(move |host| start(host, platform))
}

fn start(host: Arc<dyn Host>, platform: Platform) -> io::Result<Router> {
    let (jobs, queue) = mpsc::channel(REQUESTS_MAX);
    std::thread::Builder::new().name("console".to_owned()).spawn(move || {
        match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => LocalSet::new().block_on(&runtime, serve(Console::new(host, platform), queue)),
            Err(error) => tracing::error!(%error, "failed to start the console"),
        }
    })?;
    let asset = async |Path(name): Path<String>| {
        document::asset(&name).unwrap_or_else(|| refusal(StatusCode::NOT_FOUND, "no such file"))
    };
    Ok(Router::new()
        .route("/ui", get(async || document::see_other("ui/")))
        .route("/ui/", get(forward))
        .route("/ui/assets/{name}", get(asset))
        .route("/ui/{*path}", get(forward).post(forward))
        .with_state(Frontend { jobs, slots: Arc::default() }))
}

async fn serve(console: Console, mut queue: mpsc::Receiver<Job>) {
    let (console, mut pacer, mut running) = (Rc::new(console), Pacer::new(), JoinSet::new());
    let watcher = Rc::clone(&console);
    running.spawn_local(async move { watcher.watch_sessions().await });
    while let Some(Job { incoming, respond, slot }) = queue.recv().await {
        while running.try_join_next().is_some() {}
        if respond.is_closed() {
            continue; // the browser gave up while the request was queued
        }
        pacer.wait().await;
        let console = Rc::clone(&console);
        // A request runs to its end even if the browser disconnects, so that no action is left half done.
        running.spawn_local(async move {
            let _ = respond.send(console.respond(incoming).await);
            drop(slot);
        });
    }
}

async fn forward(
    State(frontend): State<Frontend>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    request: Request,
) -> Response {
    let (parts, body) = request.into_parts();
    let lang = Lang::negotiate(None, &parts.headers);
    let form = match tokio::time::timeout(FORM_TIMEOUT, axum::body::to_bytes(body, FORM_BYTES_MAX)).await {
        Ok(Ok(form)) => form,
        Ok(Err(_)) => {
            return refusal(
                StatusCode::PAYLOAD_TOO_LARGE,
                lang.pick(
                    "the form is truncated or exceeds 64 KiB",
                    "表单不完整，或编码后超过了 64 KiB（约 7000 个汉字）",
                ),
            );
        }
        Err(_) => {
            return refusal(
                StatusCode::REQUEST_TIMEOUT,
                lang.pick("the form did not arrive within 10 s", "未能在 10 秒内收到表单"),
            );
        }
    };
    let Some(slot) = frontend.slots.acquire(caller.addr.ip()) else {
        let refusal = refusal(
            StatusCode::TOO_MANY_REQUESTS,
            lang.pick("the console is busy; try again in a moment", "控制台繁忙，请稍后重试"),
        );
        return ([(header::RETRY_AFTER, "1"), (header::CONNECTION, "close")], refusal).into_response();
    };
    let (respond, response) = oneshot::channel();
    // There is room for every slot, so this fails only if the thread has exited, and then so does `response`.
    let _ = frontend.jobs.try_send(Job { incoming: Incoming { parts, form, caller }, respond, slot });
    response.await.unwrap_or_else(|_| refusal(StatusCode::SERVICE_UNAVAILABLE, "the console is not running"))
}

fn refusal(status: StatusCode, message: &str) -> Response {
    document::protect((status, format!("{message}\n")).into_response())
}
