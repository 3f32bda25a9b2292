//! Reporting the broker groups whose nodes are all gone, and retiring them (7161).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use protocol::Command;
use protocol::code::{request, response};
use protocol::command::route::MISSING_GROUPS_FIELD;
use serde_json::json;

use super::kv::kv_error;
use super::result::{HandlerResult, RequestError, success};
use super::shared::Shared;
use crate::kv_config::WRITE_PERM_WIPED;

/// Names the groups that `response` would cover if they were registered.
pub(super) fn mark_partial(shared: &Shared, command: &Command, response: Command) -> Command {
    let topic = match command.code {
        request::GET_ROUTEINFO_BY_TOPIC => command.ext.get("topic"),
        request::GET_BROKER_CLUSTER_INFO
        | request::GET_ALL_TOPIC_LIST_FROM_NAMESERVER
        | request::GET_TOPICS_BY_CLUSTER => None,
        _ => return response,
    };
    let table = shared.table();
    let missing = table.missing(topic);
    if missing.is_empty() {
        response
    } else {
        response.with(MISSING_GROUPS_FIELD, json!(missing).to_string())
    }
}

/// Writes the known groups in the background, if they have changed or the last attempt failed.
pub(crate) fn save_new_groups(shared: Arc<Shared>) {
    if shared.table_mut().take_unsaved() {
        tokio::task::spawn_blocking(move || {
            let result = shared.save_known_groups();
            if result.is_err() {
                shared.table_mut().mark_unsaved();
            }
            if shared.has_failed_to_save.swap(result.is_err(), Ordering::Relaxed) == result.is_err() {
                return;
            }
            match result {
                Ok(()) => tracing::info!("saved the list of broker groups"),
                Err(error) => tracing::warn!(%error, "failed to save the list of broker groups; retrying"),
            }
            // The nodes raise the alarm.
            let groups: Vec<_> = shared.table().known().keys().cloned().collect();
            for group in groups {
                shared.notify_members(&group);
            }
        });
    }
}

/// An unknown group is not an error, so the request can be repeated. Blocks on file I/O.
pub(super) fn retire(shared: &Shared, command: &Command) -> HandlerResult {
    let group = command.ext.required("brokerName")?;
    if !shared.table_mut().retire(group) {
        return Err(RequestError::new(
            response::INVALID_PARAMETER,
            format!("broker group {group} is still registered; stop its nodes first"),
        ));
    }
    shared.save_known_groups().map_err(|error| kv_error(&error))?;
    if !shared.table().is_wiped(group) {
        shared.kv.delete(WRITE_PERM_WIPED, group).map_err(|error| kv_error(&error))?;
    }
    shared.notify_members(group);
    tracing::info!(group, "broker group retired");
    Ok(success(command))
}
