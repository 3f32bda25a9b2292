//! The mistakes in a configuration that keep a server from starting, because it would run with other values than were meant.
//!
//! Other unknown names are only warnings, since they may belong to RocketMQ or to a later version.

use anyhow::ensure;
use settings::{Notice, is_typo_of};

/// RocketMQ's properties that look like typos of ours, up to 5.5.0.
const LOOKALIKES: [&str; 4] =
    ["haListenPort", "isEnableBatchPush", "mapedFileSizeCommitLog", "mapedFileSizeConsumeQueue"];

/// What a file in the style of YAML would nest its security settings under.
const SECURITY_HEADINGS: [&str; 7] =
    ["acl", "auth", "authentication", "authorization", "security", "ssl", "tls"];

/// Fails with all mistakes, or else [summarizes](settings::summarize) the notices.
pub(crate) fn check(notices: &[Notice]) -> anyhow::Result<Vec<Notice>> {
    let mistakes: Vec<_> = notices.iter().filter_map(describe).collect();
    ensure!(mistakes.is_empty(), "{}", mistakes.join("\n"));
    Ok(settings::summarize(notices))
}

fn describe(notice: &Notice) -> Option<String> {
    match notice {
        Notice::Commented { .. } => {
            Some(format!("{notice}. If it names a directory that has been used, rename that too"))
        }
        // That is also what becomes of UTF-8 lines that were appended to a file in UTF-16.
        Notice::Unknown { key, place, .. } if !key.is_ascii() && !key.starts_with([';', '/']) => {
            Some(format!(
                "{place}: {key:?} is not a property name; write NAME=VALUE with an ASCII =, and save the whole file as UTF-8"
            ))
        }
        Notice::Unknown { key, place, .. }
            if SECURITY_HEADINGS.contains(&key.to_ascii_lowercase().as_str()) =>
        {
            Some(format!(
                "{place}: properties cannot be nested under {key}; write each as NAME=VALUE, with its full name"
            ))
        }
        Notice::Unknown { key, place, nearest: Some(name) }
            if is_typo_of(key, name)
                && !key.starts_with([';', '/'])
                && !LOOKALIKES.contains(&key.as_str()) =>
        {
            Some(format!("{place}: unknown property {key}; did you mean {name}?"))
        }
        _ => None,
    }
}
