//! Validation of the topic and the consumer group that a call names.

use grpc::messages::{Code, Resource, Status};
use protocol::names;

/// Returns the name of a topic that clients may use.
///
/// # Errors
/// Returns `ILLEGAL_TOPIC` otherwise.
pub fn topic(resource: Option<&Resource>) -> Result<&str, Status> {
    let name = resource.map_or("", |resource| &resource.name);
    names::validate_topic(name).map_err(|error| Status::new(Code::IllegalTopic, error.to_string()))?;
    if names::is_system_topic(name) {
        return Err(Status::new(Code::IllegalTopic, format!("cannot access system topic {name}")));
    }
    Ok(name)
}

/// Returns the name of a consumer group that clients may use.
///
/// # Errors
/// Returns `ILLEGAL_CONSUMER_GROUP` otherwise.
pub fn group(resource: Option<&Resource>) -> Result<&str, Status> {
    let name = resource.map_or("", |resource| &resource.name);
    names::validate_group(name)
        .map_err(|error| Status::new(Code::IllegalConsumerGroup, error.to_string()))?;
    if name.starts_with(names::SYSTEM_GROUP_PREFIX) {
        return Err(Status::new(
            Code::IllegalConsumerGroup,
            format!("cannot use system consumer group {name}"),
        ));
    }
    Ok(name)
}

/// Checks the name of a lite topic.
///
/// # Errors
/// Returns `ILLEGAL_LITE_TOPIC` if it is invalid.
pub fn lite_topic(name: &str) -> Result<(), Status> {
    protocol::command::lite::validate_name(name)
        .map_err(|error| Status::new(Code::IllegalLiteTopic, error.to_string()))
}
