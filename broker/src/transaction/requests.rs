//! The requests about transactions: 37 ends one, 323 has a producer asked again about one that was given up.

use std::sync::Arc;

use platform::mutants::is_planted;
use protocol::ResponseCode as code;
use protocol::command::admin::ResumeCheckHalfMessage;
use protocol::command::send::EndTransaction;
use protocol::message::sys_flag;
use raft::ProposeError;

use super::end::{self, EndError, Said};
use super::resume::{ResumeError, resume};
use crate::node::Node;
use crate::request::{Answered, Refused, Request, done};

/// Ends a transaction.
pub async fn end(node: Arc<Node>, request: Arc<Request>) -> Answered {
    let header = EndTransaction::read(&request)?;
    let is_commit = match header.commit_or_rollback {
        sys_flag::TRANSACTION_COMMIT => true,
        sys_flag::TRANSACTION_ROLLBACK => false,
        // The producer does not know yet.
        sys_flag::TRANSACTION_NONE => return Err(Refused::Silent),
        _ => return Err(Refused::no(code::SYSTEM_ERROR, "commitOrRollback field wrong")),
    };
    let said = Said {
        is_commit: is_commit || (header.from_transaction_check && is_planted("check-back-commits")),
        group: header.producer_group,
        commitlog_offset: header.commit_log_offset,
        half: header.tran_state_table_offset,
        was_asked: header.from_transaction_check,
    };
    // Decided from applied state: only a leader that serves has all that was decided before.
    let serving = node.group.serving_term();
    let term = serving.filter(|term| request.term == Some(*term)).ok_or(Refused::NotLeader)?;
    end::end(&node, &request, term, &said).await?;
    Ok(done(&request).into())
}

impl From<EndError> for Refused {
    fn from(error: EndError) -> Self {
        let code = match &error {
            EndError::Refused(refusal) => refusal.code,
            // Whoever leads next knows what came of it.
            EndError::NotLeader => return Self::NotLeader,
            EndError::NotProposed(ProposeError::Unknown) => return Self::Unknown(error.to_string()),
            EndError::NotProposed(ProposeError::NoRoom { .. } | ProposeError::Level { .. }) => {
                code::SERVICE_NOT_AVAILABLE
            }
            EndError::NotProposed(ProposeError::Overloaded) | EndError::TooManyReads(_) => code::SYSTEM_BUSY,
            EndError::TooLate { .. } => code::ILLEGAL_OPERATION,
            EndError::TopicGone(_) => code::TOPIC_NOT_EXIST,
            _ => code::SYSTEM_ERROR,
        };
        Self::no(code, error)
    }
}

/// Puts a half message back that was given up.
pub async fn resume_check(node: Arc<Node>, request: Arc<Request>) -> Answered {
    match resume(&node, &request, &ResumeCheckHalfMessage::read(&request)?.msg_id).await {
        Ok(()) => Ok(done(&request).into()),
        Err(ResumeError::NotProposed(ProposeError::Unknown)) => {
            Err(Refused::Unknown("the lead has changed hands".to_owned()))
        }
        Err(ResumeError::NotProposed(ProposeError::NotLeader { .. })) => Err(Refused::NotLeader),
        Err(ResumeError::Denied(refusal)) => Err(refusal.into()),
        Err(error) => {
            let remark = "Exception was thrown when putting message back to RMQ_SYS_TRANS_HALF_TOPIC.";
            Err(Refused::no(code::SYSTEM_ERROR, format!("{remark} {error}")))
        }
    }
}
