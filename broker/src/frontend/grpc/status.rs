//! Translates the pipeline's errors into statuses.

use grpc::messages::{Code, Status};
use protocol::reason::Reason;
use protocol::{Command, ResponseCode as code};
use remoting::LocalError;

/// The status for an error response. An unknown outcome is an internal error, whose text says so.
pub fn of_response(response: &Command) -> Status {
    let remark = response.remark.as_deref().unwrap_or_default();
    let code = match Reason::of(response) {
        Some(Reason::Unauthenticated | Reason::DeniedByRules) => Code::Unauthorized,
        Some(Reason::UnknownTransaction) => {
            return Status::new(Code::InvalidTransactionId, "this topic has no transaction with that id");
        }
        Some(Reason::TransactionEnded) => Code::BadRequest,
        Some(Reason::NoLeader | Reason::SqlDisabled) | None => of_code(response.code),
    };
    if remark.is_empty() {
        Status::new(code, format!("the broker responded with code {}", response.code))
    } else {
        Status::new(code, remark)
    }
}

fn of_code(response_code: i32) -> Code {
    match response_code {
        code::NO_PERMISSION => Code::Forbidden,
        // This is the only code after which a producer waits before it retries.
        code::SYSTEM_BUSY | code::SERVICE_NOT_AVAILABLE | code::POLLING_FULL => Code::TooManyRequests,
        code::LMQ_QUOTA_EXCEEDED => Code::LiteTopicQuotaExceeded,
        code::LITE_SUBSCRIPTION_QUOTA_EXCEEDED => Code::LiteSubscriptionQuotaExceeded,
        code::TOPIC_NOT_EXIST => Code::TopicNotFound,
        code::SUBSCRIPTION_GROUP_NOT_EXIST => Code::ConsumerGroupNotFound,
        code::SUBSCRIPTION_PARSE_FAILED => Code::IllegalFilterExpression,
        code::MESSAGE_ILLEGAL | code::INVALID_PARAMETER | code::ILLEGAL_OPERATION => Code::BadRequest,
        code::REQUEST_CODE_NOT_SUPPORTED => Code::NotImplemented,
        _ => Code::InternalServerError,
    }
}

/// The status for a request that got no reply.
pub fn of_local_error(error: LocalError) -> Status {
    match error {
        LocalError::Overloaded => Status::new(Code::TooManyRequests, error.to_string()),
        LocalError::Closed => Status::new(Code::TooManyRequests, "this node is closing the connection"),
        LocalError::NoResponse => Status::new(Code::InternalServerError, format!("outcome unknown: {error}")),
    }
}

/// The status for a reply that lacks what its code promises.
pub fn malformed_reply(cause: impl std::fmt::Display) -> Status {
    Status::new(Code::InternalServerError, format!("the broker's reply is malformed: {cause}"))
}

/// The status of a call with several entries: the one that they share, or `MULTIPLE_RESULTS`.
pub fn combined<'a>(mut statuses: impl Iterator<Item = &'a Status>) -> Status {
    let Some(first) = statuses.next() else {
        return Status::new(Code::BadRequest, "the call has no entries");
    };
    if statuses.all(|status| status.code == first.code) {
        first.clone()
    } else {
        Status::new(Code::MultipleResults, "the entries have different results")
    }
}
