//! Handlers for the transaction requests: codes 37 and 323.

use std::sync::Arc;

use platform::mutants::is_active;
use protocol::ResponseCode as code;
use protocol::command::admin::ResumeCheckHalfMessage;
use protocol::command::send::EndTransaction;
use protocol::message::sys_flag;
use raft::ProposeError;

use super::end::{self, Decision, EndError};
use super::resume::{ResumeError, resume};
use crate::node::Node;
use crate::request::{HandlerResult, Request, RequestError, success};

/// Handles `END_TRANSACTION` (37).
pub async fn end(node: Arc<Node>, request: Arc<Request>) -> HandlerResult {
    let header = EndTransaction::read(&request)?;
    let is_commit = match header.commit_or_rollback {
        sys_flag::TRANSACTION_COMMIT => true,
        sys_flag::TRANSACTION_ROLLBACK => false,
        // The producer has not decided yet.
        sys_flag::TRANSACTION_NONE => return Err(RequestError::NoResponse),
        _ => return Err(RequestError::rejected(code::SYSTEM_ERROR, "commitOrRollback field wrong")),
    };
    let decision = Decision {
        is_commit: is_commit || (header.from_transaction_check && is_active("check-back-commits")),
        group: header.producer_group,
        commitlog_offset: header.commit_log_offset,
        half: header.tran_state_table_offset,
        is_check_response: header.from_transaction_check,
    };
    // The decision depends on the applied state, and only a ready leader has applied all earlier decisions.
    let serving = node.group.serving_term();
    let term = serving.filter(|term| request.term == Some(*term)).ok_or(RequestError::NotLeader)?;
    end::end(&node, &request, term, &decision).await?;
    Ok(success(&request).into())
}

impl From<EndError> for RequestError {
    fn from(error: EndError) -> Self {
        let code = match &error {
            EndError::Rejected(rejection) => rejection.code,
            // The next leader can settle it.
            EndError::NotLeader => return Self::NotLeader,
            EndError::Propose(ProposeError::Unknown) => return Self::Unknown(error.to_string()),
            EndError::Propose(ProposeError::NoSpace { .. } | ProposeError::FeatureLevel { .. }) => {
                code::SERVICE_NOT_AVAILABLE
            }
            EndError::Propose(ProposeError::Overloaded) | EndError::TooManyReads(_) => code::SYSTEM_BUSY,
            EndError::TooLate { .. } => code::ILLEGAL_OPERATION,
            EndError::TopicDeleted(_) => code::TOPIC_NOT_EXIST,
            _ => code::SYSTEM_ERROR,
        };
        Self::rejected(code, error)
    }
}

/// Handles `RESUME_CHECK_HALF_MESSAGE` (323), which reopens a half message that was given up.
pub async fn resume_check(node: Arc<Node>, request: Arc<Request>) -> HandlerResult {
    match resume(&node, &request, &ResumeCheckHalfMessage::read(&request)?.msg_id).await {
        Ok(()) => Ok(success(&request).into()),
        Err(ResumeError::Propose(ProposeError::Unknown)) => {
            Err(RequestError::Unknown("the leader has changed".to_owned()))
        }
        Err(ResumeError::Propose(ProposeError::NotLeader { .. })) => Err(RequestError::NotLeader),
        Err(ResumeError::Denied(rejection)) => Err(rejection.into()),
        Err(error) => {
            let remark = "Exception was thrown when putting message back to RMQ_SYS_TRANS_HALF_TOPIC.";
            Err(RequestError::rejected(code::SYSTEM_ERROR, format!("{remark} {error}")))
        }
    }
}
