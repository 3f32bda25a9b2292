//! A reader for RocketMQ's YAML files. Every scalar stays a string, so the password `007` is not turned into
//! a number.

use std::fmt;

use anyhow::{Context as _, bail, ensure};
use saphyr::{MarkedYaml, ScalarStyle, YamlData, YamlLoader};
use saphyr_parser::Parser;

/// The key whose value is merged into its map.
const MERGE_KEY: &str = "<<";

/// A YAML value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Yaml {
    Text(String),
    List(Vec<Yaml>),
    /// Keys and values, in file order.
    Map(Vec<(String, Yaml)>),
}

impl Yaml {
    /// Parses a file with one document.
    ///
    /// # Errors
    /// If it is not valid YAML. The error includes the position.
    pub(crate) fn read(bytes: &[u8]) -> anyhow::Result<Self> {
        let text = platform::decode_text(bytes);
        // The parser takes a NUL for the end of the file.
        if let Some(index) = text.lines().position(|line| line.contains('\0')) {
            bail!("line {}: {}", index + 1, platform::Undecodable);
        }
        let mut loader = YamlLoader::<MarkedYaml<'_>>::default();
        loader.early_parse(false);
        loader.allow_duplicate_keys(true);
        Parser::new_from_str(&text).load(&mut loader, true)?;
        if let Some(error) = loader.error() {
            bail!("{error}");
        }
        let mut root = Self::Text(String::new());
        for document in loader.into_documents() {
            let value = convert(&document)?;
            if !value.is_empty() {
                ensure!(
                    root.is_empty(),
                    "line {}: only one document is read; remove the ---",
                    document.span.start.line()
                );
                root = value;
            }
        }
        Ok(root)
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

fn convert(node: &MarkedYaml<'_>) -> anyhow::Result<Yaml> {
    let line = || format!("line {}", node.span.start.line());
    Ok(match &node.data {
        YamlData::Representation(_, _, Some(tag)) if !tag.is_yaml_core_schema() => {
            bail!("{}: a value that starts with ! needs quotes", line())
        }
        YamlData::Representation(text, ScalarStyle::Plain, _) if text == "~" || text == "null" => {
            Yaml::Text(String::new())
        }
        YamlData::Representation(text, ..) => {
            Yaml::Text(platform::check_decoded(text).with_context(line)?.to_owned())
        }
        YamlData::Sequence(items) => Yaml::List(items.iter().map(convert).collect::<Result<_, _>>()?),
        YamlData::Mapping(members) => {
            let (mut merged, mut own) = (Vec::new(), Vec::new());
            for (key, value) in members {
                match (convert(key)?, convert(value)?) {
                    (Yaml::Text(name), value) if name == MERGE_KEY => {
                        merged = entries_of(value).with_context(line)?;
                    }
                    (Yaml::Text(name), value) => own.push((name, value)),
                    _ => bail!("{}: a key is not a string", line()),
                }
            }
            merged.retain(|(name, _)| own.iter().all(|(own, _)| own != name));
            Yaml::Map([merged, own].concat())
        }
        YamlData::Tagged(_, inner) => convert(inner)?,
        _ => bail!("{}: expected text, a list or a map", line()),
    })
}

/// The entries that a merge key brings in. Of several maps, the first wins, so its entries come last.
fn entries_of(merged: Yaml) -> anyhow::Result<Vec<(String, Yaml)>> {
    match merged {
        Yaml::Map(entries) => Ok(entries),
        Yaml::List(maps) => {
            Ok(maps.into_iter().rev().map(entries_of).collect::<anyhow::Result<Vec<_>>>()?.concat())
        }
        Yaml::Text(_) => bail!("{MERGE_KEY} needs a map"),
    }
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
        for bad in [&b"a: [1"[..], b"\xff", b"a: *b", b"a: 1\n---\nb: 2", &b"[".repeat(40_000)] {
            assert!(Yaml::read(bad).is_err());
        }
        assert!(Yaml::read(&b"- ".repeat(40_000)).is_err());
    }

    #[test]
    fn a_file_may_have_anchors_any_comment_and_utf_16() {
        let text = "base: &base\n  a: 007\n  b: x\nuser:\n  b: y\n  <<: *base\n";
        let utf_16 = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for file in [[b"# \xd7\xa2\xca\xcd\n", text.as_bytes()].concat(), utf_16] {
            assert_eq!(Yaml::read(&file).unwrap().get("user").unwrap().to_string(), "{a: 007, b: y}");
        }
        for bad in [&b"a: b\nc: \xd7\xa2\xca\xcd"[..], b"a: b\nc\0:\0"] {
            let error = format!("{:#}", Yaml::read(bad).unwrap_err());
            assert!(error.starts_with("line 2: the text is neither"), "{error}");
        }
    }
}
