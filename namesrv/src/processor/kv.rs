//! Handlers for the KV config (100, 101, 102, 219) and for the name server's properties (318).

use protocol::Command;
use protocol::code::response;
use protocol::command::route::{DeleteKvConfig, GetKvConfig, GetKvConfigResponse, GetKvList};
use protocol::route::KvTable;

use super::result::{HandlerResult, RequestError, read, success};
use super::shared::Shared;
use crate::config::UpdateError;

/// Blocks on file I/O.
pub(super) fn put(shared: &Shared, command: &Command) -> HandlerResult {
    let (Some(namespace), Some(key)) = (command.ext.get("namespace"), command.ext.get("key")) else {
        return Err(RequestError::system("namespace or key is null"));
    };
    let value = command.ext.required("value")?;
    shared.kv.put(namespace, key, value).map_err(|error| kv_error(&error))?;
    tracing::info!(namespace, key, "KV config set");
    Ok(success(command))
}

pub(super) fn get(shared: &Shared, command: &Command) -> HandlerResult {
    let GetKvConfig { namespace, key } = read(command)?;
    let Some(value) = shared.kv.get(&namespace, &key) else {
        let remark = format!("No config item, Namespace: {namespace} Key: {key}");
        return Err(RequestError::new(response::QUERY_NOT_FOUND, remark));
    };
    Ok(success(command).with_header(&GetKvConfigResponse { value: Some(value) }))
}

/// Blocks on file I/O.
pub(super) fn delete(shared: &Shared, command: &Command) -> HandlerResult {
    let DeleteKvConfig { namespace, key } = read(command)?;
    shared.kv.delete(&namespace, &key).map_err(|error| kv_error(&error))?;
    tracing::info!(namespace, key, "KV config deleted");
    Ok(success(command))
}

/// Logs a storage error for the operator, and converts it to a response.
pub(super) fn kv_error(error: &crate::KvError) -> RequestError {
    tracing::error!(%error, "failed to update the KV config");
    RequestError::system(error.to_string())
}

pub(super) fn list(shared: &Shared, command: &Command) -> HandlerResult {
    let GetKvList { namespace } = read(command)?;
    let Some(table) = shared.kv.list(&namespace) else {
        return Err(RequestError::new(
            response::QUERY_NOT_FOUND,
            format!("No config item, Namespace: {namespace}"),
        ));
    };
    Ok(success(command).with_body(KvTable { table }.to_bytes()))
}

pub(super) fn update_properties(shared: &Shared, command: &Command) -> HandlerResult {
    shared.live.update(&command.body).map_err(|error| {
        let code = match error {
            UpdateError::BlackListed => response::NO_PERMISSION,
            _ => response::SYSTEM_ERROR,
        };
        RequestError::new(code, error.to_string())
    })?;
    Ok(success(command))
}
