//! Export of a history as EDN for Jepsen's checkers, one operation per line.
//!
//! Sends and polls use the format of the Kafka checker and Elle (`[[:send k [offset v]]]`,
//! `[[:poll {k [[offset v] ...]}]]`). Consumer offsets become `:read` and `:write` operations on the register
//! named by `:key`, and faults belong to the process `:nemesis`.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::{Event, Function, Kind, Process};

/// Converts events to EDN, omitting those that Jepsen has no use for, such as status samples, routes and
/// phases.
pub fn to_edn(events: &[Event]) -> String {
    let mut text = String::new();
    // In Jepsen's format, a completion repeats the arguments of its invocation.
    let mut pending: BTreeMap<u64, &Event> = BTreeMap::new();
    for event in events {
        let invocation = match event.process {
            Process::Worker(process) if event.kind == Kind::Invoke => {
                pending.insert(process, event);
                event
            }
            Process::Worker(process) => pending.remove(&process).unwrap_or(event),
            Process::Named(_) => event,
        };
        if let Some((function, value)) = operation(event, invocation) {
            let process = match event.process {
                Process::Worker(process) => process.to_string(),
                Process::Named(_) => ":nemesis".to_owned(),
            };
            let kind = match event.kind {
                Kind::Invoke => "invoke",
                Kind::Ok => "ok",
                Kind::Fail => "fail",
                Kind::Info => "info",
            };
            let _ = writeln!(
                text,
                "{{:index {}, :time {}, :process {process}, :type :{kind}, {function}, :value {value}}}",
                event.index, event.time_ns
            );
        }
    }
    text
}

fn operation(event: &Event, invocation: &Event) -> Option<(String, String)> {
    let key = || invocation.fields.queue.as_deref().map(quoted);
    let is_ok = event.kind == Kind::Ok;
    Some(match event.function {
        Function::Send => {
            let value = quoted(invocation.fields.value.as_ref()?.as_str()?);
            let sent = match event.fields.queue_offset.filter(|_| is_ok) {
                Some(offset) => format!("[{offset} {value}]"),
                None => value,
            };
            (":f :send".to_owned(), format!("[[:send {} {sent}]]", key()?))
        }
        Function::Poll | Function::Drain => {
            let read = match event.fields.records.as_ref().filter(|_| is_ok) {
                Some(records) => {
                    let records: Vec<_> = records
                        .iter()
                        .map(|record| format!("[{} {}]", record.queue_offset, quoted(&record.value)))
                        .collect();
                    format!("[[:poll {{{} [{}]}}]]", key()?, records.join(" "))
                }
                None => "[[:poll]]".to_owned(),
            };
            (":f :poll".to_owned(), read)
        }
        Function::Commit | Function::Reset | Function::Query => {
            let register =
                format!("{} {}", invocation.fields.group.as_deref()?, invocation.fields.queue.as_deref()?);
            let number = invocation.fields.number.or(event.fields.number);
            let function = if event.function == Function::Query { "read" } else { "write" };
            let value = number.map_or_else(|| "nil".to_owned(), |number| number.to_string());
            (format!(":f :{function}, :key {}", quoted(&register)), value)
        }
        function if event.fields.state.is_some() => {
            let nodes = event.fields.value.as_ref().map_or_else(Vec::new, |value| {
                let nodes = value["nodes"].as_array().cloned().unwrap_or_default();
                nodes.iter().filter_map(|node| node.as_str()).map(quoted).collect()
            });
            (format!(":f :{}", function.as_str()), format!("[{}]", nodes.join(" ")))
        }
        _ => return None,
    })
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::Script;
    use crate::fault::FaultKind;

    #[test]
    fn operations_are_written_in_jepsens_format() {
        let mut script = Script::new();
        script
            .acked(1, "a", 0)
            .poll(9, &[("a", 0)])
            .fault(FaultKind::Kill, "n1", "installed")
            .unknown(1, "b");
        let text = to_edn(script.events());
        let lines: Vec<&str> = text.lines().map(|line| line.split_once(":process ").unwrap().1).collect();
        assert_eq!(lines[0], r#"1, :type :invoke, :f :send, :value [[:send "t/0" "a"]]}"#);
        assert_eq!(lines[1], r#"1, :type :ok, :f :send, :value [[:send "t/0" [0 "a"]]]}"#);
        assert_eq!(lines[2], "9, :type :invoke, :f :poll, :value [[:poll]]}");
        assert_eq!(lines[3], r#"9, :type :ok, :f :poll, :value [[:poll {"t/0" [[0 "a"]]}]]}"#);
        assert_eq!(lines[4], r#":nemesis, :type :info, :f :kill, :value ["n1"]}"#);
        assert!(lines[6].ends_with(r#":type :info, :f :send, :value [[:send "t/0" "b"]]}"#), "{}", lines[6]);
    }
}
