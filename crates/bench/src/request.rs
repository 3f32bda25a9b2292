//! Send frames in the form that the Java client writes.
//!
//! The header is assembled as text, because a generator that built and serialized a struct for each message
//! would be its own bottleneck.

use bytes::{Bytes, BytesMut};
use protocol::message::batch::{self, BatchItem};
use protocol::message::properties::TIMER_DELAY_SEC;
use protocol::signature::{Credentials, Key};

use crate::cli::{GROUP, Options};

/// Encodes the sends of one connection.
pub(crate) struct SendEncoder {
    topic: String,
    body: Bytes,
    batch: u32,
    oneway: bool,
    /// The property that makes each send a timer message, raw and JSON-escaped. Empty without `--delay`.
    timer: String,
    timer_json: String,
    /// The last unique key: run, connection, and `number` as 16 hex digits.
    key: String,
    number: u64,
    batch_body: BytesMut,
    /// The signing key, the credentials, and the user name as a JSON string.
    user: Option<(Key, Credentials, String)>,
}

impl SendEncoder {
    /// `run` distinguishes the keys of different runs.
    pub fn new(options: &Options, run: u64, connection: u32) -> Self {
        let timer =
            options.delay.map(|seconds| format!("\u{2}{TIMER_DELAY_SEC}\u{1}{seconds}")).unwrap_or_default();
        let (letters, size) = (b"abcdefghijklmnopqrstuvwxyz", options.load.size as usize);
        let body = options
            .body
            .get_or_init(|| Bytes::from(letters.repeat(size.div_ceil(letters.len()))))
            .slice(..size);
        Self {
            timer_json: timer.replace('\u{1}', r"\u0001").replace('\u{2}', r"\u0002"),
            timer,
            topic: options.topic.clone(),
            body,
            batch: options.batch,
            oneway: options.oneway,
            key: format!("{run:012X}{connection:04X}{:016X}", 0),
            number: 0,
            batch_body: BytesMut::new(),
            user: options.credentials().map(|user| {
                let name = serde_json::Value::from(user.access_key()).to_string();
                (user.key(), user, name)
            }),
        }
    }

    /// Advances to the next unique key.
    fn next_key(&mut self) {
        self.number += 1;
        self.key.truncate(self.key.len() - 16);
        let digit = |index: u32| char::from(b"0123456789ABCDEF"[(self.number >> (4 * index)) as usize % 16]);
        self.key.extend((0..16).rev().map(digit));
    }

    /// Appends the next send to `out`. Its response will carry `opaque`.
    pub fn write(&mut self, out: &mut Vec<u8>, opaque: u32, queue: u32, now_ms: u64, message_flag: i32) {
        let is_batch = self.batch > 1;
        self.batch_body.clear();
        for _ in 0..self.batch {
            self.next_key();
            if is_batch {
                let properties = ["UNIQ_KEY\u{1}", &self.key, "\u{2}WAIT\u{1}true"].concat().into();
                let item = BatchItem { flag: message_flag, body: &self.body, properties };
                batch::encode(&item, &mut self.batch_body).expect("the command line limits the message size");
            }
        }
        let (code, body, is_batch) =
            if is_batch { ("320", &self.batch_body[..], "true") } else { ("310", &self.body[..], "false") };
        let mut digits = [itoa::Buffer::new(); 4];
        let [first, second, third, fourth] = &mut digits;
        let message_flag = fourth.format(message_flag);
        let (queue, now_ms, opaque) = (first.format(queue), second.format(now_ms), third.format(opaque));
        let (topic, key, flag) = (&*self.topic, &*self.key, if self.oneway { "2" } else { "0" });
        let start = out.len();
        out.extend_from_slice(&[0; 8]);
        let mut put = |parts: &[&str]| parts.iter().for_each(|part| out.extend_from_slice(part.as_bytes()));
        put(&[r#"{"code":"#, code, r#","extFields":{"#]);
        if let Some((secret, user, name)) = &mut self.user {
            // The header values below, concatenated.
            let values = [
                user.access_key(),
                GROUP,
                topic,
                "TBW1028",
                queue,
                "0",
                now_ms,
                message_flag,
                "UNIQ_KEY\u{1}",
                key,
                &self.timer,
                "\u{2}WAIT\u{1}true0false",
                is_batch,
            ];
            put(&[r#""AccessKey":"#, name, r#","Signature":""#, &secret.signature_of(values, body), r#"","#]);
        }
        put(&[r#""a":""#, GROUP, r#"","b":""#, topic, r#"","c":"TBW102","d":"8","e":""#, queue]);
        put(&[r#"","f":"0","g":""#, now_ms, r#"","h":""#, message_flag]);
        put(&[r#"","i":"UNIQ_KEY\u0001"#, key, &self.timer_json]);
        put(&[r#"\u0002WAIT\u0001true","j":"0","k":"false","m":""#, is_batch, r#""},"flag":"#, flag]);
        put(&[
            r#","language":"JAVA","opaque":"#,
            opaque,
            r#","serializeTypeCurrentRPC":"JSON","version":475}"#,
        ]);
        let header_bytes = (out.len() - start - 8) as u32;
        out.extend_from_slice(body);
        let frame_bytes = (out.len() - start - 4) as u32;
        out[start..start + 4].copy_from_slice(&frame_bytes.to_be_bytes());
        out[start + 4..start + 8].copy_from_slice(&header_bytes.to_be_bytes());
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use protocol::RequestCode;
    use protocol::command::send::SendRequest;
    use protocol::signature::is_signed_with;
    use protocol::{frame, message::properties};

    use super::*;
    use crate::cli::Cli;

    fn written(args: &str) -> (protocol::Command, SendRequest) {
        let options = Cli::try_parse_from(args.split(' ')).unwrap().options;
        let mut out = Vec::new();
        SendEncoder::new(&options, 7, 1).write(&mut out, 5, 3, 1_700_000_000_000, 42);
        let mut out = BytesMut::from(&out[..]);
        let command = frame::decode(&mut out).unwrap().unwrap();
        assert!(out.is_empty());
        let request = SendRequest::read(&command).unwrap();
        (command, request)
    }

    #[test]
    fn connections_share_one_body() {
        let options = Cli::parse_from(["bench"]).options;
        let [first, second] = [0, 1].map(|connection| SendEncoder::new(&options.clone(), 0, connection).body);
        assert_eq!(first.as_ptr(), second.as_ptr());
    }

    #[test]
    fn a_send_is_a_valid_rocketmq_request() {
        let (command, request) = written("bench -t Orders -s 100");
        assert_eq!(
            (command.code, command.opaque, command.body.len()),
            (RequestCode::SEND_MESSAGE_V2, 5, 100)
        );
        assert_eq!((request.topic.as_str(), request.queue_id, request.batch), ("Orders", 3, false));
        assert_eq!(properties::get(&request.properties, "UNIQ_KEY").unwrap().len(), 32);
        assert!(written("bench --oneway").0.is_oneway());
    }

    #[test]
    fn a_user_signs_each_send() {
        for args in ["", " -b 3", " --delay 5"] {
            let command = written(&format!("bench --user ann --password secret{args}")).0;
            assert!(is_signed_with(&command, "secret") && !is_signed_with(&command, "other"), "{args}");
        }
    }

    #[test]
    fn each_message_in_a_batch_has_a_unique_key() {
        let (command, request) = written("bench -b 3 -s 10");
        assert_eq!((command.code, request.batch), (RequestCode::SEND_BATCH_MESSAGE, true));
        let keys: std::collections::BTreeSet<_> = batch::decode(&command.body)
            .map(|item| properties::get(&item.unwrap().properties, "UNIQ_KEY").unwrap().to_owned())
            .collect();
        assert_eq!(keys.len(), 3);
    }
}
