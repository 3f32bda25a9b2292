//! Corrects each broker group's answer with what the others know.
//!
//! A client that sends a retry itself, as ordered consumers do, may store it in any broker group. The group
//! that has the original then sees only that the consumers have moved on.

use std::collections::BTreeMap;

use protocol::command::why::{Gap, GroupAnswer, Uncertainty, Verdict, WhyResponse};

/// Corrects the responses of several broker groups to the same question.
pub fn reconcile(responses: &mut [WhyResponse]) {
    // The group that an offset id names has answered, so the others' doubts are settled.
    if responses.iter().any(|response| !response.gaps.contains(&Gap::ForeignId)) {
        for response in &mut *responses {
            response.gaps.retain(|gap| *gap != Gap::ForeignId);
        }
    }
    let mut furthest = BTreeMap::<_, (i32, usize)>::new();
    for (index, response) in responses.iter().enumerate() {
        for message in &response.messages {
            for answer in &message.groups {
                let key = (message.msg_id.clone(), message.topic.clone(), answer.group.clone());
                let known = furthest.entry(key).or_insert((progress(answer), index));
                *known = (*known).max((progress(answer), index));
            }
        }
    }
    for (index, response) in responses.iter_mut().enumerate() {
        for message in &mut response.messages {
            for answer in &mut message.groups {
                let key = (message.msg_id.clone(), message.topic.clone(), answer.group.clone());
                let is_continued =
                    furthest.get(&key).is_some_and(|(most, at)| *at != index && *most > progress(answer));
                if is_continued
                    && matches!(answer.verdict, Verdict::Passed { .. } | Verdict::Acknowledged { .. })
                {
                    answer.verdict = Verdict::Unknown { reason: Uncertainty::ContinuedElsewhere };
                }
            }
        }
    }
}

/// How far the message has come on its way from the original, through the retries, to a dead letter.
fn progress(answer: &GroupAnswer) -> i32 {
    match answer.verdict {
        Verdict::DeadLetter { .. } => i32::MAX,
        _ => answer.retry.map_or(-1, |retry| retry.attempt),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn response(verdict: &Value) -> WhyResponse {
        let message = json!({"msgId": "A", "offsetMsgId": "B", "topic": "T", "bornMs": 0, "storedMs": 0,
            "state": {"kind": "expired"}, "groupsOmitted": 0,
            "groups": [{"group": "G", "verdict": verdict, "notes": []}]});
        serde_json::from_value(json!({"messages": [message]})).unwrap()
    }

    #[test]
    fn a_dead_letter_in_another_broker_group_overrules_passed() {
        let passed = response(&json!({"kind": "passed", "isFilterKnown": true}));
        let dead = response(&json!({"kind": "deadLetter", "atMs": 0, "retries": 1}));
        let mut responses = [passed.clone(), dead.clone()];
        reconcile(&mut responses);
        assert_eq!(responses, [response(&json!({"kind": "unknown", "reason": "continuedElsewhere"})), dead]);
        let mut duplicates = [passed.clone(), passed.clone()];
        reconcile(&mut duplicates);
        assert_eq!(duplicates, [passed.clone(), passed]);
    }

    #[test]
    fn an_id_is_foreign_only_if_no_broker_group_claims_it() {
        let foreign = WhyResponse { gaps: vec![Gap::ForeignId], ..WhyResponse::default() };
        let mut responses = [foreign.clone(), foreign.clone()];
        reconcile(&mut responses);
        assert_eq!(responses[0], foreign);
        responses[1].gaps.clear();
        reconcile(&mut responses);
        assert_eq!(responses[0].gaps, []);
    }
}
