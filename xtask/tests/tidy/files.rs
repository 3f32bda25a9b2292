//! Rules for individual files: size, opening comment, and forbidden constructs.
//!
//! Patterns are spelled in pieces, so that this file does not match them itself.

use crate::tree::{assert_none, code_lines, lines, split_tests, texts};

const UNSAFE_FILE: &str = "store/src/segment/map.rs";

/// A longer file usually has two subjects.
const LINES_MAX: usize = 700;

/// The code lines of a file that contain one of the patterns.
fn matches(path: &str, text: &str, patterns: &[[&str; 2]]) -> Vec<String> {
    let patterns: Vec<String> = patterns.iter().map(|pieces| pieces.concat()).collect();
    let matching = code_lines(text).filter(|(_, line)| patterns.iter().any(|pattern| line.contains(pattern)));
    matching.map(|(_, line)| format!("{path}: {}", line.trim())).collect()
}

#[test]
fn unsafe_is_confined_to_one_file() {
    let patterns = [" {", " fn", " impl", " extern", " trait", "_code"].map(|rest| ["unsafe", rest]);
    let others = texts(&[".rs"]).into_iter().filter(|(path, _)| path != UNSAFE_FILE);
    let findings: Vec<_> = others.flat_map(|(path, text)| matches(&path, &text, &patterns)).collect();
    assert_none(&format!("`unsafe` is only allowed in {UNSAFE_FILE}"), &findings);
}

#[test]
fn every_file_opens_by_naming_its_subject() {
    let names_subject = |text: &str| {
        text.strip_prefix("//! ").is_some_and(|rest| !rest.starts_with("What ") && !rest.starts_with("Who "))
    };
    let offenders = texts(&[".rs"]).into_iter().filter(|(_, text)| !names_subject(text));
    let findings: Vec<_> = offenders.map(|(path, _)| path).collect();
    assert_none("a Rust file opens with `//!` and its subject, not \"What …\" or \"Who …\"", &findings);
}

#[test]
fn no_test_sleeps() {
    let patterns = [["thread", "::sleep"], ["time", "::sleep"], ["Thread", ".sleep"]];
    let java = texts(&[".java"]).into_iter().flat_map(|(path, text)| matches(&path, &text, &patterns));
    // In a simulation, sleeping only advances the simulated clock.
    let rust = texts(&[".rs"]).into_iter().filter(|(path, _)| !path.starts_with("broker/tests/it/sim/"));
    let rust = rust.flat_map(|(path, text)| matches(&path, split_tests(&path, &text).1, &patterns));
    assert_none("a test waits for a condition with a deadline", &java.chain(rust).collect::<Vec<_>>());
}

#[test]
fn no_placeholders_are_left() {
    let patterns = [["todo", "!("], ["unimplemented", "!("], ["dbg", "!("]];
    let files = texts(&[".rs"]).into_iter();
    let findings: Vec<_> = files.flat_map(|(path, text)| matches(&path, &text, &patterns)).collect();
    assert_none("no placeholders or debug output", &findings);
}

#[test]
fn no_file_is_too_long() {
    let sizes = texts(&[".rs", ".py", ".java"]).into_iter().map(|(path, text)| (path, text.lines().count()));
    let too_long = sizes.filter(|(_, count)| *count > LINES_MAX);
    let findings: Vec<_> = too_long.map(|(path, count)| format!("{path} has {count} lines")).collect();
    assert_none(&format!("a file has at most {LINES_MAX} lines; split it by subject"), &findings);
}

#[test]
fn no_file_names_a_machine_path_or_a_package_host() {
    let patterns = [
        ["/wo", "rk/"],
        ["/fa", "rm/"],
        ["/ro", "ot/"],
        ["crates", ".io"],
        ["pypi", ".org"],
        ["python", "hosted.org"],
        ["repo.maven.", "apache.org"],
        ["maven", ".org"],
        ["npmjs", ".org"],
        ["npmjs", ".com"],
        ["proxy.go", "lang.org"],
    ]
    .map(|pieces| pieces.concat());
    let mut findings = Vec::new();
    // Cargo writes the registry's address into its lock files.
    for (path, text) in texts(&[""]).iter().filter(|(path, _)| !path.ends_with("Cargo.lock")) {
        for (number, line) in lines(text) {
            let pattern = patterns.iter().find(|pattern| line.contains(*pattern)).cloned();
            findings.extend(
                pattern.or_else(|| home_directory(line)).map(|text| format!("{path}:{number}: {text}")),
            );
        }
    }
    assert_none("no machine-specific paths and no registry hosts", &findings);
}

/// A person's home directory in the line. RocketMQ's container user and the placeholder `me` do not count.
fn home_directory(line: &str) -> Option<String> {
    let prefix = ["/ho", "me/"].concat();
    let starts = line.match_indices(&prefix).map(|(start, _)| start);
    let mut users = starts.filter(|start| !line[..*start].ends_with(char::is_alphanumeric)).map(|start| {
        line[start + prefix.len()..].split(|c: char| !c.is_ascii_alphanumeric()).next().unwrap_or_default()
    });
    users.find(|user| !["", "rocketmq", "me"].contains(user)).map(|user| format!("{prefix}{user}"))
}
