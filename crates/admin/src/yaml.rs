//! A reader for RocketMQ's YAML files. Every scalar stays a string, so the password `007` is not turned into
//! a number.

use std::fmt;

use anyhow::{Context as _, bail, ensure};
use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

/// Deeper than any RocketMQ file.
const DEPTH_MAX: usize = 32;

/// A YAML value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Yaml {
    Text(String),
    List(Vec<Yaml>),
    /// Keys and values, in file order.
    Map(Vec<(String, Yaml)>),
}

impl Yaml {
    /// Parses the first document of a file.
    ///
    /// # Errors
    /// If it is not valid YAML. The error includes the position.
    pub(crate) fn read(bytes: &[u8]) -> anyhow::Result<Self> {
        let text = std::str::from_utf8(bytes).context("the file is not valid UTF-8")?;
        let mut parser = Parser::new_from_str(text.strip_prefix('\u{feff}').unwrap_or(text));
        loop {
            match next(&mut parser)? {
                Event::StreamStart | Event::DocumentStart | Event::Nothing => {}
                Event::StreamEnd | Event::DocumentEnd => return Ok(Self::Text(String::new())),
                event => return value(&mut parser, event, 0),
            }
        }
    }

    /// Looks up a key case-insensitively. If it occurs twice, the later one wins, as in RocketMQ.
    pub(crate) fn get(&self, name: &str) -> Option<&Self> {
        let Self::Map(entries) = self else { return None };
        entries.iter().rfind(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    /// The keys that have a non-empty value.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        let entries = if let Self::Map(entries) = self { &entries[..] } else { &[] };
        entries.iter().filter(|(_, value)| !value.is_empty()).map(|(name, _)| name.as_str())
    }

    /// The string under a key; empty if there is none.
    pub(crate) fn text(&self, name: &str) -> &str {
        match self.get(name) {
            Some(Self::Text(text)) => text.trim(),
            _ => "",
        }
    }

    /// The list under a key. A single string counts as a list of one.
    pub(crate) fn items(&self, name: &str) -> &[Self] {
        match self.get(name) {
            Some(Self::List(items)) => items,
            Some(one @ Self::Text(text)) if !text.is_empty() => std::slice::from_ref(one),
            _ => &[],
        }
    }

    /// Whether this is an empty string, list or map.
    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Self::Text(text) => text.is_empty(),
            Self::List(items) => items.is_empty(),
            Self::Map(entries) => entries.is_empty(),
        }
    }
}

/// Formats the value in flow style, on one line.
impl fmt::Display for Yaml {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text),
            Self::List(items) => {
                write!(f, "[{}]", items.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
            }
            Self::Map(entries) => {
                let entries: Vec<_> =
                    entries.iter().map(|(name, value)| format!("{name}: {value}")).collect();
                write!(f, "{{{}}}", entries.join(", "))
            }
        }
    }
}

fn next(parser: &mut Parser<std::str::Chars<'_>>) -> anyhow::Result<Event> {
    Ok(parser.next_token()?.0)
}

fn value(parser: &mut Parser<std::str::Chars<'_>>, event: Event, depth: usize) -> anyhow::Result<Yaml> {
    ensure!(depth < DEPTH_MAX, "nested more than {DEPTH_MAX} levels deep");
    Ok(match event {
        Event::Scalar(text, TScalarStyle::Plain, ..) if text == "~" || text == "null" => {
            Yaml::Text(String::new())
        }
        Event::Scalar(text, ..) => Yaml::Text(text),
        Event::SequenceStart(..) => {
            let mut items = Vec::new();
            loop {
                match next(parser)? {
                    Event::SequenceEnd => break Yaml::List(items),
                    event => items.push(value(parser, event, depth + 1)?),
                }
            }
        }
        Event::MappingStart(..) => {
            let mut entries = Vec::new();
            loop {
                let name = match next(parser)? {
                    Event::MappingEnd => break Yaml::Map(entries),
                    Event::Scalar(name, ..) => name,
                    _ => bail!("a key is not a string"),
                };
                let event = next(parser)?;
                entries.push((name, value(parser, event, depth + 1)?));
            }
        }
        Event::Alias(_) => bail!("aliases (*name) are not supported"),
        event => bail!("unexpected {event:?}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scalars_are_kept_verbatim() {
        let text = "\u{feff}accessKey: rocketmq2\r\nsecretKey: 0012\r\nlist: [ a, \"b c\" ]\r\nnone: ~\r\nmaps:\r\n- a: 1\r\n  b: 2.0\r\n";
        let read = Yaml::read(text.as_bytes()).unwrap();
        assert_eq!(
            (read.text("accesskey"), read.text("secretKey"), read.text("none")),
            ("rocketmq2", "0012", "")
        );
        assert_eq!(read.items("list"), [Yaml::Text("a".into()), Yaml::Text("b c".into())]);
        assert_eq!(read.items("maps")[0].text("b"), "2.0");
        assert_eq!(Yaml::read(b"").unwrap(), Yaml::Text(String::new()));
        for bad in [&b"a: [1"[..], b"\xff", b"a: *b", &b"[".repeat(40_000)] {
            assert!(Yaml::read(bad).is_err());
        }
    }
}
