//! The times that the backup commands read, and their output.

use std::io::{self, Write as _};

use admin::progress::bytes;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::{Value, json};
use store::backup::{Chain, Manifest};

/// Parses a point in a backup, in milliseconds since the epoch.
pub(super) fn parse_time(text: &str) -> anyhow::Result<u64> {
    Ok(admin::time::parse_precise(text, platform::Platform::os().clock.wall_ms() as i64)? as u64)
}

/// Like [`time`], to the millisecond.
pub(super) fn exact_time(ms: u64) -> String {
    admin::time::format_with_offset(i64::try_from(ms).unwrap_or(i64::MAX))
}

/// A time in the local zone, to the second, in a form that `restore --at` accepts.
pub(crate) fn time(ms: u64) -> String {
    match i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()) {
        Some(time) => time.to_zoned(TimeZone::system()).strftime("%Y-%m-%d %H:%M:%S %:z").to_string(),
        None => format!("{ms} ms after 1970"),
    }
}

/// Prints `json` on one line, or else `lines`. File names and a node's words may contain anything, so control
/// characters are replaced. A closed pipe does not stop a backup.
pub(crate) fn print(is_json: bool, json: &Value, lines: &[String]) {
    let printable = |line: &String| line.replace(char::is_control, "?");
    let text =
        if is_json { json.to_string() } else { lines.iter().map(printable).collect::<Vec<_>>().join("\n") };
    let _ = writeln!(io::stdout().lock(), "{text}");
}

/// The times that a chain can be restored to. The start is rounded up, so that both ends are valid for `--at`.
pub(super) fn time_range(chain: &Chain<'_>) -> String {
    match chain.start_ms().zip(chain.end_ms()) {
        Some((start_ms, end_ms)) => {
            let start_ms = start_ms.saturating_add(999) / 1_000 * 1_000;
            format!("from {} to {}", time(start_ms.min(end_ms)), time(end_ms))
        }
        None => "without any messages".to_owned(),
    }
}

/// One line for each chain and each gap.
pub(super) fn chain_lines(manifest: &Manifest) -> Vec<String> {
    let (chains, mut lines) = (manifest.chains(), Vec::new());
    for (at, chain) in chains.iter().enumerate() {
        let (first, last) = (chain.first().log_index, chain.last().log_index);
        if let Some(previous) = chains[..at].last() {
            let missing = previous.last().log_index + 1;
            lines.push(format!("gap      no restore can end at entries {missing} to {}", first - 1));
        }
        let (range, size) = (time_range(chain), bytes(chain.bytes()));
        lines.push(format!("chain {:<2} {range}, entries {first} to {last}, {size}", at + 1));
    }
    if let Some((first, last)) = tail_gap(manifest) {
        lines.push(format!(
            "gap      entries {first} to {last} are incomplete; a restore to the end salvages them"
        ));
    } else if chains.is_empty() {
        lines.push("nothing can be restored".to_owned());
    }
    lines
}

/// The first and the last log index after the last chain, if the backup has any such entries.
fn tail_gap(manifest: &Manifest) -> Option<(u64, u64)> {
    let first = manifest.chains().last().map_or(manifest.pruned_below, |chain| chain.last().log_index + 1);
    Some((first, manifest.tail().last()?.last.log_index))
}

/// A backup's group, size, chains and gaps.
pub(super) fn manifest_json(manifest: &Manifest) -> Value {
    let chains = manifest.chains();
    let chain = |chain: &Chain<'_>| {
        json!({
            "fromMs": chain.start_ms(),
            "toMs": chain.end_ms(),
            "firstIndex": chain.first().log_index,
            "lastIndex": chain.last().log_index,
            "bytes": chain.bytes(),
        })
    };
    let gap = |(before, after): (&Chain<'_>, &Chain<'_>)| {
        json!({
            "fromMs": before.end_ms(),
            "toMs": after.start_ms(),
            "firstIndex": before.last().log_index + 1,
            "lastIndex": after.first().log_index - 1,
        })
    };
    let tail = tail_gap(manifest).map(|(first, last)| {
        json!({"fromMs": chains.last().and_then(Chain::end_ms), "toMs": null, "firstIndex": first, "lastIndex": last})
    });
    json!({
        "group": manifest.group.broker_name,
        "groupId": format!("{:032x}", manifest.group.id),
        "segmentBytes": manifest.group.segment_bytes,
        "featureLevel": manifest.group.feature_level,
        "bytes": manifest.bytes(),
        "chains": chains.iter().map(chain).collect::<Vec<_>>(),
        "gaps": chains.iter().zip(chains.iter().skip(1)).map(gap).chain(tail).collect::<Vec<_>>(),
    })
}
