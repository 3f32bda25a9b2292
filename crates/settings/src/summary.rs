//! Condenses notices for output: a file that RocketMQ wrote back has hundreds of names that do nothing here.

use crate::Notice;
use crate::nearest::is_typo_of;

/// Up to this many names are reported individually, with their locations.
const DETAILED_MAX: usize = 5;

/// Merges all unknown names into one warning, and long lists of names that have no effect into one note.
pub fn summarize(notices: &[Notice]) -> Vec<Notice> {
    let (mut unknown, mut without_effect, mut summary) = (Vec::new(), Vec::new(), Vec::new());
    for notice in notices {
        match notice {
            Notice::Unknown { key, nearest, .. } => unknown.push((notice, key.as_str(), nearest.as_deref())),
            Notice::NoEffect { key, .. } => without_effect.push((notice, key.as_str())),
            _ => summary.push(notice.clone()),
        }
    }
    if without_effect.len() > DETAILED_MAX {
        let names: Vec<_> = without_effect.iter().map(|(_, key)| *key).collect();
        let text =
            format!("{} properties are accepted and have no effect: {}", names.len(), names.join(", "));
        summary.push(Notice::Note(text));
    } else {
        summary.extend(without_effect.into_iter().map(|(notice, _)| notice.clone()));
    }
    // In a long list only likely typos get a suggestion, and they come first.
    let is_short = unknown.len() <= DETAILED_MAX;
    let (detailed, rest): (Vec<_>, Vec<_>) = unknown
        .into_iter()
        .partition(|(_, key, nearest)| is_short || nearest.is_some_and(|name| is_typo_of(key, name)));
    let mut parts: Vec<_> = detailed.iter().map(|(notice, ..)| notice.to_string()).collect();
    if !rest.is_empty() {
        let names: Vec<_> = rest.iter().map(|(_, key, _)| *key).collect();
        parts.push(format!("{} unknown properties are ignored: {}", names.len(), names.join(", ")));
    }
    if !parts.is_empty() {
        summary.push(Notice::Warning(parts.join(" | ")));
    }
    summary
}
