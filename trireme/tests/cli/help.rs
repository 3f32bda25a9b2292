//! The examples in every `--help`: they can be copied at any terminal width, and none of them is dangerous.

use std::process::Command;

use crate::TRIREME;

/// Wide enough that nothing wraps.
const UNWRAPPED: u32 = 10_000;

fn help(command: &[String], columns: u32) -> String {
    let output = Command::new(TRIREME)
        .args(command)
        .arg("--help")
        .env("COLUMNS", columns.to_string())
        .output()
        .unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// The subcommands that a help text lists. Only they are indented by two spaces and followed by a
/// description.
fn subcommands(help: &str) -> Vec<String> {
    let rows = help.lines().take_while(|line| *line != "Options:").filter_map(|line| line.strip_prefix("  "));
    let names = rows.filter_map(|row| row.split_once("  ")).map(|(name, _)| name);
    names.filter(|name| name.starts_with(char::is_lowercase) && *name != "help").map(str::to_owned).collect()
}

/// The commands in a help text, each with its continuation lines and its final newline.
fn examples(help: &str) -> Vec<String> {
    let mut examples: Vec<String> = Vec::new();
    for line in help.lines() {
        match examples.last_mut() {
            Some(example) if example.ends_with("\\\n") => example.extend([line, "\n"]),
            _ if line.starts_with("  trireme ") => examples.push(format!("{line}\n")),
            _ => {}
        }
    }
    examples
}

#[test]
#[ignore = "slow"]
fn every_example_survives_wrapping() {
    let (mut pending, mut checked) = (vec![Vec::new()], Vec::new());
    while let Some(command) = pending.pop() {
        let unwrapped = help(&command, UNWRAPPED);
        pending
            .extend(subcommands(&unwrapped).into_iter().map(|name| [command.clone(), vec![name]].concat()));
        let examples = examples(&unwrapped);
        for columns in [20, 100] {
            let wrapped = help(&command, columns);
            for example in &examples {
                assert!(
                    wrapped.contains(example.trim_end()),
                    "{columns} columns break\n{example}in\n{wrapped}"
                );
            }
        }
        for line in help(&command, 80).lines().filter(|line| !line.starts_with("Usage:")) {
            assert!(line.chars().count() <= 80, "a line in the help of {command:?} is too wide: {line}");
        }
        checked.extend(examples);
    }
    for example in &checked {
        let has_description = example.lines().any(|line| line.trim().contains("  "));
        assert!(!has_description, "a description would be copied as arguments: {example}");
        assert!(!example.contains("pkill") && !example.contains("killall"), "kills by name: {example}");
        if example.contains("chaos attach") {
            assert!(example.contains("attach --dry-run"), "a partial copy would kill nodes: {example}");
        }
    }
    for command in ["up", "broker", "admin health", "bench", "chaos attach"] {
        let prefix = format!("  trireme {command}");
        assert!(
            checked.iter().any(|example| example.starts_with(&prefix)),
            "no example of {command} was found"
        );
    }
}
