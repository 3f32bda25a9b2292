//! The port on which the proxy acts as a name server: forwards requests, and puts its own address into topic
//! routes.

use std::sync::Arc;

use bytes::Bytes;
use protocol::code::namesrv::{Kind, kind};
use protocol::command::route::{LEADER_BROKER_ID, MISSING_GROUPS_FIELD};
use protocol::{Command, JsonError, RequestCode as code, ResponseCode, json};
use remoting::{Connection, Handler, Responder};
use serde_json::{Map, Value, json};
use settings::{Endpoint, Standing};

use crate::directory::Directory;
use crate::gate::refuse;
use crate::upstream::{NamesrvError, Upstream};

#[derive(Debug, thiserror::Error)]
enum RelayError {
    #[error("the proxy got no response from a name server: {0}")]
    Namesrv(#[from] NamesrvError),
    #[error("the proxy cannot read the name server's route: {0}")]
    Route(#[from] JsonError),
    #[error("the proxy has no port for the broker group {0} yet")]
    NoPort(String),
    #[error("brokers must register at the name server itself, not at a proxy")]
    Registration,
}

/// The handler for the name server port.
pub(crate) struct NamesrvFrontend(pub Arc<Directory>);

impl Handler for NamesrvFrontend {
    /// This port is open to anyone, and must not take the memory of the others.
    fn on_open(&self, connection: &Arc<Connection>) {
        connection.set_probation(true);
    }

    fn on_request(&self, connection: &Arc<Connection>, request: Command, responder: Responder) {
        let standing = match kind(request.code) {
            Some(Kind::Routes) => None,
            Some(Kind::Read) => Some(Standing::Client),
            Some(Kind::Registration | Kind::Change) | None => Some(Standing::Admin),
        };
        if let Some(refusal) =
            standing.and_then(|standing| self.0.upstream.gate.refusal(connection.peer(), standing))
        {
            return responder.send(refuse(&request, &refusal));
        }
        let directory = Arc::clone(&self.0);
        let host =
            directory.config.advertise_host.clone().unwrap_or_else(|| connection.local().ip().to_string());
        platform::spawn(async move {
            let failure = |error: RelayError| {
                Command::response_to(&request, ResponseCode::SYSTEM_ERROR).with_remark(error.to_string())
            };
            responder.send(handle(&directory, &request, &host).await.unwrap_or_else(failure));
        });
    }
}

async fn handle(directory: &Directory, request: &Command, host: &str) -> Result<Command, RelayError> {
    let upstream = &directory.upstream;
    match kind(request.code) {
        // A name server ties a registration to its connection, which all clients of the proxy share.
        Some(Kind::Registration) => Err(RelayError::Registration),
        // Tools send these to every name server they know, and they know only the proxy. The first failure is
        // reported.
        Some(Kind::Change) => {
            let responses = upstream.call_all(request).await.into_iter().map(|(_, response)| response);
            let worst = responses.min_by_key(|response| {
                response.as_ref().is_ok_and(|response| response.code == ResponseCode::SUCCESS)
            });
            Ok(worst.ok_or(NamesrvError::NotConfigured)??)
        }
        _ => {
            let mut response = if request.ext.contains(MISSING_GROUPS_FIELD) {
                gather_missing(upstream, request).await?
            } else {
                upstream.call_any(request).await?
            };
            if (request.code, response.code) == (code::GET_ROUTEINFO_BY_TOPIC, ResponseCode::SUCCESS) {
                response.body = rewrite_route(directory, &response.body, host).await?;
            }
            Ok(response)
        }
    }
}

/// Returns one name server's response, with the missing groups of all. One that was replaced remembers none.
async fn gather_missing(upstream: &Upstream, request: &Command) -> Result<Command, NamesrvError> {
    let responses: Vec<_> =
        upstream.call_all(request).await.into_iter().map(|(_, response)| response).collect();
    let groups =
        |response: &Command| serde_json::from_str::<Map<_, _>>(response.ext.get(MISSING_GROUPS_FIELD)?).ok();
    let missing: Value = responses.iter().flatten().filter_map(groups).flatten().collect();
    let response = responses.into_iter().min_by_key(Result::is_err).ok_or(NamesrvError::NotConfigured)??;
    Ok(response.with(MISSING_GROUPS_FIELD, missing.to_string()))
}

/// Makes the proxy the only address of each group that it serves. Operates on the JSON tree to preserve
/// unknown members.
async fn rewrite_route(directory: &Directory, body: &[u8], host: &str) -> Result<Bytes, RelayError> {
    let mut route = json::parse(body)?;
    let groups: Vec<String> = entries(&mut route, "brokerDatas")
        .into_iter()
        .flatten()
        .map(|entry| name_of(entry).to_owned())
        .collect();
    let unserved = || groups.iter().find(|group| directory.port_of(group).is_none());
    if directory.config.group_port_range.is_some() && unserved().is_some() {
        directory.refresh().await;
        if let Some(group) = unserved() {
            return Err(RelayError::NoPort(group.clone()));
        }
    }
    for entry in entries(&mut route, "brokerDatas").into_iter().flatten() {
        if let (Some(port), Some(addrs)) = (directory.port_of(name_of(entry)), entry.get_mut("brokerAddrs")) {
            *addrs =
                json!({ LEADER_BROKER_ID.to_string(): Endpoint { host: host.to_owned(), port }.to_string() });
        }
    }
    Ok(json::to_bytes(&route))
}

fn entries<'a>(route: &'a mut Value, member: &str) -> Option<&'a mut Vec<Value>> {
    route.get_mut(member)?.as_array_mut()
}

fn name_of(entry: &Value) -> &str {
    entry["brokerName"].as_str().unwrap_or_default()
}
