//! Reads users or rules from every broker group of a cluster. Each group keeps its own, so they can differ.

use std::collections::{BTreeMap, BTreeSet};

use crate::context::{Context, Target};
use crate::terminal::{one_line, print_error};

/// Returns each distinct item that `read_at` finds, and warns of those that only some groups have in that form.
pub(super) async fn read<T: PartialEq>(
    context: &Context,
    target: &Target,
    name_of: fn(&T) -> Option<&String>,
    read_at: impl AsyncFn(&str) -> anyhow::Result<Vec<T>>,
) -> anyhow::Result<Vec<T>> {
    let leaders = context.leaders(target).await?;
    // Each name's versions, and the leaders that have each.
    let mut found: BTreeMap<String, Vec<(T, BTreeSet<&str>)>> = BTreeMap::new();
    for addr in &leaders {
        let items = read_at(addr).await?;
        if leaders.len() == 1 {
            return Ok(items);
        }
        for item in items {
            let versions = found.entry(name_of(&item).cloned().unwrap_or_default()).or_default();
            match versions.iter_mut().find(|(known, _)| *known == item) {
                Some((_, holders)) => drop(holders.insert(addr)),
                None => versions.push((item, [addr.as_str()].into())),
            }
        }
    }
    for (name, versions) in &found {
        let absent = leaders.iter().filter(|addr| versions.iter().all(|(_, at)| !at.contains(addr.as_str())));
        let present = versions.iter().zip(1..).map(|((_, holders), number)| {
            format!("version {number} on {}", holders.iter().copied().collect::<Vec<_>>().join(", "))
        });
        let places: Vec<_> = present.chain(absent.map(|addr| format!("missing on {addr}"))).collect();
        if places.len() > 1 {
            print_error(&one_line(&format!(
                "warning: the broker groups differ in {name}: {}",
                places.join("; ")
            )));
        }
    }
    Ok(found.into_values().flatten().map(|(item, _)| item).collect())
}
