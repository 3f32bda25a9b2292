//! Loads recorded requests and responses, from real clients and from scripted sessions.
//!
//! The bytes are in `crates/protocol/tests/vectors`, whose README describes where they come from.

use std::collections::BTreeMap;

use bytes::BytesMut;
use protocol::{Command, frame};
use serde_json::Value;

/// One recorded request.
pub struct Recorded {
    /// Its line in the index.
    pub id: u64,
    /// The scenario that it belongs to.
    pub scenario: String,
    /// The request.
    pub command: Command,
}

/// The requests in recorded order with their responses, if any, and the requests that the server pushed.
pub struct Recording {
    pub requests: Vec<(Recorded, Option<Command>)>,
    pub pushes: Vec<Recorded>,
    /// The client's responses to the server's requests.
    pub push_responses: Vec<Recorded>,
}

impl Recording {
    pub fn load(file: &str, bytes: &[u8]) -> Self {
        let (mut requests, mut pushes, mut push_responses) = (Vec::new(), Vec::new(), Vec::new());
        let mut responses = BTreeMap::new();
        for line in include_str!("../vectors/index.jsonl").lines() {
            let line: Value = serde_json::from_str(line).unwrap();
            if line["file"] != file {
                continue;
            }
            let number = |name: &str| line[name].as_u64().unwrap();
            let (from, length) = (number("offset") as usize, number("length") as usize);
            let command = frame::decode(&mut BytesMut::from(&bytes[from..from + length])).unwrap().unwrap();
            let scenario = line["scenario"].as_str().unwrap().to_owned();
            let one = Recorded { id: number("id"), scenario, command };
            match (line["to"] == "server", line["kind"] == "request") {
                (true, true) => requests.push(one),
                (true, false) => push_responses.push(one),
                (false, true) => pushes.push(one),
                (false, false) => {
                    responses.insert(number("responds_to"), one.command);
                }
            }
        }
        assert!(!requests.is_empty(), "{file} is not in the index");
        let with_response = |request: Recorded| {
            let response = responses.remove(&request.id);
            (request, response)
        };
        Self { requests: requests.into_iter().map(with_response).collect(), pushes, push_responses }
    }
}

macro_rules! recording {
    ($name:literal) => {
        $crate::recording::Recording::load(
            $name,
            include_bytes!(concat!("../../../crates/protocol/tests/vectors/frames/", $name, ".bin")),
        )
    };
}
pub(crate) use recording;
