//! Request and response codes by name, as of release 5.3.3. Source: Java's `RequestCode` and `ResponseCode`.

pub mod dry_run;
pub mod namesrv;
pub mod request;
pub mod response;
mod table;

/// Returns the name of a request code, or `None` if RocketMQ 5.3.3 does not define it.
pub fn request_name(code: i32) -> Option<&'static str> {
    request::name(code)
}

/// Returns the name of a response code, or `None` if RocketMQ 5.3.3 does not define it.
pub fn response_name(code: i32) -> Option<&'static str> {
    response::name(code)
}

/// Whether the code is one of the producer's send requests.
pub fn is_send(request_code: i32) -> bool {
    matches!(request_code, request::SEND_MESSAGE | request::SEND_MESSAGE_V2 | request::SEND_BATCH_MESSAGE)
}
