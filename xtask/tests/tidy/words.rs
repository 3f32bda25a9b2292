//! Wording in Rust sources and Markdown pages: phrases that have a standard technical term.
//!
//! The check works line by line and knows no grammar, so it lists only phrases that are never right.

use crate::tree::{assert_none, lines, texts};

/// This file has to spell out the phrases.
const THIS_FILE: &str = "xtask/tests/tidy/words.rs";

/// The state of a repair event, which is part of the released HTTP API.
const RELEASED_VALUE: &str = "\"mended\"";

/// A phrase, and what to write instead.
const PHRASES: &[(&str, &str)] = &[
    ("the lead", "leadership"),
    ("leads no more", "is no longer the leader"),
    ("under way", "in flight"),
    ("stands still", "stalls"),
    ("stand still", "stall"),
    ("stood still", "stalled"),
    ("what came of", "the outcome of"),
    ("what became of", "the outcome of"),
    ("held against", "validated against"),
    ("mend", "repair"),
    ("mends", "repairs"),
    ("mended", "repaired"),
    ("for ever", "forever"),
    ("lest", "so that … not"),
    ("the begin", "the start"),
    ("at most so many", "at most this many"),
    ("time-out", "timeout"),
];

/// Words after which "is no" is correct.
const COMPARATIVES: &[&str] = &[
    "longer", "more", "less", "older", "newer", "worse", "better", "later", "earlier", "higher", "lower",
    "other", "larger", "smaller",
];

/// The first forbidden phrase in a line, with its replacement.
fn find_phrase(line: &str) -> Option<String> {
    let line = line.to_lowercase().replace(RELEASED_VALUE, "");
    let is_word_char = |c: char| c.is_alphanumeric() || c == '_';
    for (phrase, replacement) in PHRASES {
        let is_whole = |start: usize| {
            !line[..start].ends_with(is_word_char) && !line[start + phrase.len()..].starts_with(is_word_char)
        };
        if line.match_indices(phrase).any(|(start, _)| is_whole(start)) {
            return Some(format!("{phrase} -> {replacement}"));
        }
    }
    let words: Vec<&str> = line.split(' ').map(|word| word.trim_matches(|c| !is_word_char(c))).collect();
    words.windows(4).find_map(|window| match window {
        [before, verb @ ("is" | "are" | "was" | "were"), "no", noun]
            if !before.is_empty() && !before.ends_with("there") && !COMPARATIVES.contains(noun) =>
        {
            Some(format!("{verb} no {noun} -> {verb} not a {noun}"))
        }
        _ => None,
    })
}

#[test]
fn comments_messages_and_pages_use_standard_terms() {
    let mut findings = Vec::new();
    for (path, text) in texts(&[".rs", ".md"]).iter().filter(|(path, _)| path != THIS_FILE) {
        for (number, line) in lines(text) {
            findings.extend(find_phrase(line).map(|finding| format!("{path}:{number}: {finding}")));
        }
    }
    assert_none("use the standard term", &findings);
}

#[test]
fn correct_usage_is_not_flagged() {
    for line in
        ["bail!(\"there is no leader", "it is no longer there", "the leader recommends it", "for everybody"]
    {
        assert_eq!(find_phrase(line), None, "{line}");
    }
    assert_eq!(find_phrase("/// If it is no number.").unwrap(), "is no number -> is not a number");
    assert_eq!(find_phrase("It gives up the lead.").unwrap(), "the lead -> leadership");
}
