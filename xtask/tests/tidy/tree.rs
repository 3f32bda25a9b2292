//! Access to the repository's files.

use std::path::{Path, PathBuf};
use std::process::Command;

pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

/// Tracked and new files, relative to the root. Outside a git checkout, everything but build output.
fn paths() -> Vec<String> {
    let args = ["ls-files", "-z", "--cached", "--others", "--exclude-standard"];
    match Command::new("git").args(args).current_dir(root()).output() {
        Ok(output) if output.status.success() => {
            let paths = String::from_utf8(output.stdout).unwrap();
            // A deleted file stays listed until the deletion is staged.
            paths.split('\0').filter(|path| root().join(path).is_file()).map(str::to_owned).collect()
        }
        _ => {
            let mut paths = Vec::new();
            walk(&root(), &mut paths);
            paths
        }
    }
}

fn walk(dir: &Path, paths: &mut Vec<String>) {
    const SKIPPED: &[&str] = &["target", ".git", ".cache", "trireme-data", "__pycache__"];
    for entry in std::fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let path = entry.path();
        if path.is_dir() && !SKIPPED.contains(&entry.file_name().to_str().unwrap()) {
            walk(&path, paths);
        } else if path.is_file() {
            paths.push(path.strip_prefix(root()).unwrap().to_str().unwrap().to_owned());
        }
    }
}

/// The contents of a text file, or `None` if it is missing or binary.
pub fn read(path: &str) -> Option<String> {
    std::fs::read_to_string(root().join(path)).ok()
}

/// The path and contents of every text file whose name ends with one of `suffixes`.
pub fn texts(suffixes: &[&str]) -> Vec<(String, String)> {
    let paths = paths().into_iter().filter(|path| suffixes.iter().any(|suffix| path.ends_with(suffix)));
    paths.filter_map(|path| read(&path).map(|text| (path, text))).collect()
}

/// The lines of a text, numbered from 1.
pub fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(text.lines())
}

/// The lines that are not comments.
pub fn code_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    lines(text).filter(|(_, line)| !line.trim_start().starts_with("//"))
}

/// Splits a Rust file into its product code and its test code.
pub fn split_tests<'a>(path: &str, text: &'a str) -> (&'a str, &'a str) {
    let is_test_file = path.contains("/tests/") || path.ends_with("/tests.rs");
    text.split_at(if is_test_file { 0 } else { text.find("#[cfg(test)]\nmod ").unwrap_or(text.len()) })
}

#[track_caller]
pub fn assert_none(rule: &str, findings: &[String]) {
    assert!(findings.is_empty(), "{rule}:\n  {}\n", findings.join("\n  "));
}
