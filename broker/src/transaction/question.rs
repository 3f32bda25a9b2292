//! The question to a producer: what became of this transaction? Request 39, one way.

use bytes::{Bytes, BytesMut};
use protocol::command::send::CheckTransactionState;
use protocol::message::{self, UnitError, UnitFields, id, properties};
use protocol::{Command, RequestCode, names};

use super::end::note_checks;

/// Asks about the half message of this record, for the so-manyth time. The producer gets the message as it was sent, and says with
/// his answer where the half message is.
///
/// # Errors
/// If the record is none.
pub fn question(record: &Bytes, broker_name: &str, checks: u32) -> Result<Command, UnitError> {
    let half = message::parse(record)?;
    let topic = half.property(properties::REAL_TOPIC).unwrap_or_default();
    let queue_id = half.property(properties::REAL_QUEUE_ID).and_then(|id| id.parse().ok()).unwrap_or(0);
    let mut properties = half.properties.clone().into_owned();
    note_checks(&mut properties, checks);
    properties::set(&mut properties, properties::WAIT, "false");
    let mut body = BytesMut::new();
    let fields = UnitFields { topic, queue_id, ..UnitFields::copy_of(&half, &properties) };
    message::encode_unit(&fields, &mut body)?;
    message::seal_unit(&mut body, half.queue_offset, half.physical_offset, half.store_timestamp_ms);
    let unique_key = half.property(properties::UNIQ_KEY).map(str::to_owned);
    let header = CheckTransactionState {
        topic: Some(names::HALF_TOPIC.to_owned()),
        tran_state_table_offset: half.queue_offset,
        commit_log_offset: half.physical_offset,
        msg_id: unique_key.clone(),
        transaction_id: unique_key,
        offset_msg_id: Some(id::offset_message_id(half.store_host, half.physical_offset)),
    };
    let mut question = Command::request_of_broker(RequestCode::CHECK_TRANSACTION_STATE);
    header.write(&mut question.ext);
    Ok(question.with("bname", broker_name).with_body(body))
}

#[cfg(test)]
mod tests {
    use protocol::message::MessageView;

    use super::*;

    fn recorded(file: &str) -> Vec<u8> {
        let path = format!("{}/../crates/protocol/tests/vectors/{file}", env!("CARGO_MANIFEST_DIR"));
        #[expect(clippy::disallowed_methods, reason = "a test reads recorded bytes")]
        std::fs::read(path).unwrap()
    }

    /// What a Java broker asked, and what ours asks about the same half message.
    #[test]
    fn a_question_is_what_a_java_broker_asks() {
        let pushed = recorded("frames/pushed-by-broker-5.3.3.bin");
        let theirs = protocol::frame::decode(&mut BytesMut::from(&pushed[..])).unwrap().unwrap();
        let units = recorded("units/broker-5.3.3.bin");
        let offset = theirs.ext.get("commitLogOffset").unwrap();
        let is_it = |unit: &MessageView<'_>| unit.physical_offset.to_string() == offset;
        let mut parsed =
            message::walk(&units).map_while(Result::ok).filter_map(|unit| message::parse(unit).ok());
        let half = parsed.find(is_it).unwrap();
        let ours = question(&Bytes::copy_from_slice(half.unit), "broker-a", 1).unwrap();
        assert_eq!((ours.code, ours.language), (theirs.code, theirs.language));
        let fields = |command: &Command| {
            let fields = command.ext.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
            fields.collect::<std::collections::BTreeMap<_, _>>()
        };
        assert_eq!(fields(&ours), fields(&theirs));
        let (ours, theirs) = (message::parse(&ours.body).unwrap(), message::parse(&theirs.body).unwrap());
        assert_eq!(properties::to_map(&ours.properties), properties::to_map(&theirs.properties));
        assert_eq!((ours.topic, ours.queue_id, ours.body), (theirs.topic, theirs.queue_id, theirs.body));
        // Java asks about a copy that it has stored meanwhile, and tells the first one's store time.
        assert_eq!(
            (ours.queue_offset, ours.physical_offset, ours.sys_flag),
            (theirs.queue_offset, theirs.physical_offset, theirs.sys_flag)
        );
    }
}
