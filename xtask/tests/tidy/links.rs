//! Relative links in Markdown pages.

use std::path::{Component, Path, PathBuf};

use crate::tree::{assert_none, root, texts};

/// The anchor that GitHub generates for a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().to_lowercase().replace(' ', "-");
    kept.chars().filter(|c| c.is_alphanumeric() || ['-', '_'].contains(c)).collect()
}

fn has_anchor(page: &str, wanted: &str) -> bool {
    let headings = page.lines().filter_map(|line| line.strip_prefix('#'));
    headings.map(|heading| anchor(heading.trim_start_matches('#'))).any(|anchor| anchor == wanted)
}

/// Resolves the `..` components of a path.
fn normalize(path: &Path) -> PathBuf {
    path.components().fold(PathBuf::new(), |mut result, part| {
        if part == Component::ParentDir {
            result.pop();
        } else {
            result.push(part);
        }
        result
    })
}

#[test]
fn relative_links_resolve() {
    let pages = texts(&[".md"]);
    let mut findings = Vec::new();
    for (name, text) in &pages {
        for link in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            if link.contains("://") {
                continue;
            }
            let (file, wanted) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() {
                PathBuf::from(name)
            } else {
                normalize(&Path::new(name).parent().unwrap().join(file))
            };
            let page = pages.iter().find(|(other, _)| Path::new(other) == target);
            let exists = match page {
                Some((_, page)) => wanted.is_empty() || has_anchor(page, wanted),
                None => wanted.is_empty() && root().join(&target).exists(),
            };
            if !exists {
                findings.push(format!("{name}: {link}"));
            }
        }
    }
    assert_none("a link must name an existing file and heading", &findings);
}

#[test]
fn anchors_match_github() {
    assert_eq!(anchor(" What does not, yet"), "what-does-not-yet");
    assert_eq!(anchor("RocketMQ's own mqadmin"), "rocketmqs-own-mqadmin");
}
