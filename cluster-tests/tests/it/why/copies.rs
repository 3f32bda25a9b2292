//! Retries and dead letters whose history is unusual.

use protocol::command::dead_letter::LetterStatus;
use protocol::message::properties::{ORIGIN_MESSAGE_ID, RETRY_TOPIC};

use super::*;

pub async fn plant(stage: &mut Stage) -> Vec<Case> {
    stage.create_topic("letters").await;
    stage.create_groups(&["replayed", "pulling", "recreated", "crossed", "resent", "keyless"]).await;
    let sent = stage.send("letters", &[]).await;
    for (group, level) in [("replayed", -1), ("pulling", -1), ("recreated", HOUR_LEVEL)] {
        stage.send_back(group, &sent, level).await;
        stage.commit(group, "letters", 1).await;
    }
    let replayed = stage.group.client.for_group("replayed");
    replayed.reset_offset(&stage.addr, &queue("letters"), 0, REQUEST_TIMEOUT).await;
    stage.join("five", "consumerDataSet", &[consumer("pulling", "letters", "*")]).await;
    assert!(stage.resend("pulling", false).await.error.unwrap().contains("--to-topic"));
    let delete = Command::request(RequestCode::DELETE_TOPIC_IN_BROKER).with("topic", "%RETRY%recreated");
    stage.call(delete).await;

    // An ordered consumer sends its retries itself, to any broker group.
    stage.create_topic("%RETRY%crossed").await;
    let elsewhere = format!("0A000001{}", &sent.offset_id[8..]);
    let crossed =
        stage.send("%RETRY%crossed", &[(RETRY_TOPIC, "letters"), (ORIGIN_MESSAGE_ID, &elsewhere)]).await;

    check_resent_to_topic(stage).await;
    check_without_unique_key(stage).await;
    let notes = json!(stage.answer(&sent.id, "replayed").await.notes);
    assert_eq!(notes[0]["kind"], "rewound");
    let (_, text) = stage.command(&[&sent.id]).await;
    assert!(text.contains(&format!("resend -g pulling --id {} --to-topic", sent.id)), "{text}");
    assert!(!text.contains("resend -g replayed"), "{text}");
    vec![
        verdict(&sent, "recreated", json!({"kind": "copyDeleted"})),
        (crossed.id, None, json!({"kind": "unknown", "reason": "noOriginal"})),
    ]
}

async fn check_resent_to_topic(stage: &mut Stage) {
    let sent = stage.send("letters", &[]).await;
    stage.send_back("resent", &sent, -1).await;
    stage.commit("resent", "letters", 2).await;
    assert_eq!(stage.resend("resent", true).await.status, LetterStatus::Resent);
    let request = WhyRequest { group: Some("resent".to_owned()), ..by_id(&sent.id) };
    let messages = json!(stage.why(&request).await.messages);
    let kinds = |index: usize| {
        let answer = &messages[index]["groups"][0];
        json!([answer["verdict"]["kind"], answer["notes"][0]["kind"]])
    };
    assert_eq!(
        [kinds(0), kinds(1)],
        [json!(["notReached", "resent"]), json!(["deadLetter", "resentToTopic"])]
    );
}

/// The Go client sets no unique key on the members of a batch.
async fn check_without_unique_key(stage: &Stage) {
    let mut text = String::new();
    protocol::message::properties::append(&mut text, KEYS, "of-go");
    let mut body = bytes::BytesMut::new();
    batch::encode(&batch::BatchItem { flag: 0, body: b"member", properties: text.into() }, &mut body)
        .unwrap();
    let request = stage.group.client.send_request(&queue("letters"), body.to_vec(), "").with("m", true);
    let response = stage.call(request).await;
    let id = response.ext.get("msgId").unwrap().to_owned();
    let sent = Sent { id: id.clone(), offset_id: id.clone(), response };
    stage.send_back("keyless", &sent, -1).await;
    let leader = stage.group.leader_addr().await;
    let letters =
        stage.admin.stored_messages_by_key_at(&leader, "%DLQ%keyless", "of-go", client::TimeRange::ALL);
    let letter_id = letters.await.unwrap()[0].head.offset_msg_id();
    for id in [&id, &letter_id] {
        assert!(matches!(stage.message(id).await.state, MessageState::Stored { .. }));
        assert!(matches!(stage.answer(id, "keyless").await.verdict, Verdict::DeadLetter { .. }));
    }
    assert_eq!(stage.resend("keyless", false).await.status, LetterStatus::Resent);
    assert_eq!(stage.resend("keyless", false).await.status, LetterStatus::AlreadyResent);
    assert!(matches!(stage.answer(&id, "keyless").await.verdict, Verdict::NotReached { .. }));
}
