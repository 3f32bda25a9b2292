//! The records of `store::codec`: each has a unique kind, golden bytes, and a row in the format documentation.

use std::collections::BTreeSet;

use crate::tree::{assert_none, read, root, texts};

const FORMATS_PAGE: &str = "docs/internals/formats.md";

/// A record type, as declared in the source.
struct Record {
    kind: u16,
    name: String,
    version: u16,
    crate_dir: String,
}

fn parse_kind(text: &str) -> u16 {
    u16::from_str_radix(text.trim_start_matches("0x"), 16).unwrap()
}

/// The records that product code declares, with `impl Record` or the `section!` macro.
fn records() -> Vec<Record> {
    let mut records = Vec::new();
    for (path, text) in texts(&[".rs"]).iter().filter(|(path, _)| !path.ends_with("/testing.rs")) {
        let Some((crate_dir, _)) = path.split_once("/src/") else { continue };
        let code = text.split("#[cfg(test)]\nmod ").next().unwrap();
        for rest in code.split("impl Record for ").skip(1) {
            let body = rest.split("\n}\n").next().unwrap();
            let constant = |name: &str| {
                let line = body.lines().find(|line| line.contains(&format!("const {name}:")))?;
                Some(line.split(" = ").nth(1)?.trim_end_matches(';').trim_matches('"').to_owned())
            };
            let kind = constant("KIND").unwrap_or_else(|| panic!("{path}: a record has no kind"));
            if kind.starts_with('$') {
                continue; // the definition of `section!`
            }
            records.push(Record {
                kind: parse_kind(&kind),
                name: constant("NAME").unwrap(),
                version: constant("VERSION").map_or(1, |version| version.parse().unwrap()),
                crate_dir: crate_dir.to_owned(),
            });
        }
        for rest in code.split("\nsection!(").skip(1) {
            let arguments = &rest[rest.find("0x").unwrap()..];
            let mut arguments = arguments.split(',').map(str::trim);
            let kind = parse_kind(arguments.next().unwrap());
            let name = arguments.next().unwrap().trim_matches('"').to_owned();
            records.push(Record { kind, name, version: 1, crate_dir: crate_dir.to_owned() });
        }
    }
    records
}

#[test]
fn every_record_is_unique_and_has_golden_bytes_and_documentation() {
    let formats = read(FORMATS_PAGE).unwrap();
    let records = records();
    assert!(records.len() > 20, "only {} records found", records.len());
    let mut findings = Vec::new();
    let (mut kinds, mut names) = (BTreeSet::new(), BTreeSet::new());
    for Record { kind, name, version, crate_dir } in records {
        if !kinds.insert(kind) || !names.insert(name.clone()) {
            findings.push(format!("{name}: the name or kind {kind:#06x} is already in use"));
        }
        let golden = format!("{crate_dir}/testdata/{name}-v{version}.bin");
        if !root().join(&golden).exists() {
            findings.push(format!("{name}: {golden} is missing"));
        }
        let row = format!("| `{kind:#06x}` | `{name}` | {version} |");
        if !formats.contains(&row) {
            findings.push(format!("{name}: {FORMATS_PAGE} has no row {row}"));
        }
    }
    assert_none("records of store::codec", &findings);
}
