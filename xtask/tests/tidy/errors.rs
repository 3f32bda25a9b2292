//! Typed errors: no `Result` has a bare `String` as its error.

use crate::tree::{assert_none, code_lines, texts};

/// The error type in the text that follows `Result<`. `None` if there is none, or it is on another line.
fn error_type(text: &str) -> Option<&str> {
    let (mut depth, mut last_comma) = (0, None);
    for (index, c) in text.char_indices() {
        match c {
            '<' | '(' | '[' => depth += 1,
            '>' if depth == 0 => return last_comma.map(|comma: usize| text[comma + 1..index].trim()),
            '>' | ')' | ']' => depth -= 1,
            ',' if depth == 0 => last_comma = Some(index),
            _ => {}
        }
    }
    None
}

#[test]
fn no_error_is_a_bare_string() {
    let mut findings = Vec::new();
    for (name, text) in texts(&[".rs"]) {
        if name.starts_with("conformance/") {
            continue;
        }
        for (number, line) in code_lines(&text) {
            let results = line.match_indices("Result<").map(|(index, word)| &line[index + word.len()..]);
            if results.filter_map(error_type).any(|error| error == "String") {
                findings.push(format!("{name}:{number}: {}", line.trim()));
            }
        }
    }
    assert_none("an error is a `thiserror` type with typed fields", &findings);
}

#[test]
fn the_error_type_is_found_after_nested_types() {
    for (text, error) in [
        ("Vec<(u8, String)>, String> {", Some("String")),
        ("BTreeMap<String, String>, KvError>", Some("KvError")),
        ("HashMap<u8, String>> {", None),
        ("(), String>;", Some("String")),
        ("T,", None),
    ] {
        assert_eq!(error_type(text), error, "{text}");
    }
}
