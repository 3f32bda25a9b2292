//! Resending dead letters. Requires Trireme.

use protocol::command::dead_letter::{
    LETTERS_MAX, LetterOffsets, LetterResult, LetterResults, LetterStatus, ResendLetters,
};
use protocol::{Command, RequestCode, ResponseCode, names};

use super::{Admin, parse_body};
use crate::error::{ClientError, Outcome};
use crate::transport::invalid_response;

/// How [`Admin::resend_dead_letters_at`] resends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResendOptions {
    /// Resends to the original topic, and so to every group, instead of only to the group that failed.
    pub to_topic: bool,
    /// Includes letters that were resent before.
    pub again: bool,
    /// Only reports what would happen.
    pub plan: bool,
}

/// The results of [`Admin::resend_dead_letters_at`].
#[derive(Debug)]
pub struct Resent {
    /// One result for each letter, in order.
    pub results: Vec<LetterResult>,
    /// The error of the request that ended the call early. The results of its letters are failed or unknown,
    /// and those of later letters are failed.
    pub error: Option<ClientError>,
}

impl Admin {
    /// Resends the dead letters of `group` that are at the given commitlog offsets, which must be distinct.
    ///
    /// A copy has the letter's topic, id, tag, keys and properties, and a fresh retry budget. The letter itself
    /// stays. Letters that were resent before are skipped, so a call with an unknown outcome can be repeated.
    pub async fn resend_dead_letters_at(
        &self,
        addr: &str,
        group: &str,
        offsets: &[i64],
        options: ResendOptions,
    ) -> Resent {
        let mut results = Vec::with_capacity(offsets.len());
        while let Some(batch) = offsets.get(results.len()..).and_then(|rest| rest.chunks(LETTERS_MAX).next())
        {
            let error = match self.resend_batch(addr, group, batch, options).await {
                Ok(answered) => {
                    results.extend(answered);
                    continue;
                }
                Err(error) => error,
            };
            let result =
                |status, reason| LetterResult { status, error: Some(reason), ..LetterResult::default() };
            let is_unknown = !options.plan && error.outcome() == Outcome::Unknown;
            let status = if is_unknown { LetterStatus::Unknown } else { LetterStatus::Failed };
            results.resize(results.len() + batch.len(), result(status, explain(&error)));
            results.resize(offsets.len(), result(LetterStatus::Failed, "not attempted".to_owned()));
            return Resent { results, error: Some(error) };
        }
        Resent { results, error: None }
    }

    /// Sends one request, which may cover only the first letters.
    async fn resend_batch(
        &self,
        addr: &str,
        group: &str,
        offsets: &[i64],
        options: ResendOptions,
    ) -> Result<Vec<LetterResult>, ClientError> {
        let code =
            if options.plan { RequestCode::PLAN_DEAD_LETTERS } else { RequestCode::RESEND_DEAD_LETTERS };
        let header = ResendLetters {
            topic: names::dlq_topic(group),
            consumer_group: group.to_owned(),
            is_to_topic: options.to_topic,
            is_again: options.again,
        };
        let body = LetterOffsets { offsets: offsets.to_vec() }.to_bytes();
        let response = self.call(addr, Command::request(code).with_header(&header).with_body(body)).await?;
        let results = parse_body(addr, code, &response, LetterResults::read)?.results;
        if !(1..=offsets.len()).contains(&results.len()) {
            return Err(invalid_response(addr, code, "body", "the results do not match the letters"));
        }
        Ok(results)
    }
}

fn explain(error: &ClientError) -> String {
    if error.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED) {
        return "the broker does not support resending dead letters; upgrade every node of its group"
            .to_owned();
    }
    error.to_string()
}
