//! `trireme chaos list`, `show` and `new`, and the loading of scenarios by name or path.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum as _;
use harness::files;
use platform::{Disk, OsDisk};

use crate::runner;
use crate::scenario::{BUILTIN_SCENARIOS, Backend, ClientPath, Flush, Scenario, TEMPLATE};

pub(super) fn list() {
    let mut group = "";
    for shipped in BUILTIN_SCENARIOS {
        if shipped.category != group {
            group = shipped.category;
            outln!("{group}");
        }
        match Scenario::parse(shipped.text, shipped.name) {
            Ok(scenario) => {
                outln!("  {} (about {} s)", shipped.name, runner::estimated_secs(&scenario));
                outln!("      {}", scenario.about);
                for need in scenario.needs() {
                    outln!("      needs {need}");
                }
            }
            Err(error) => outln!("  {}: {error}", shipped.name),
        }
    }
    outln!(
        "\nRun a scenario with `trireme chaos run NAME`. Those that use only the `log` workload and process \
         faults also work with `trireme chaos attach NAME`."
    );
}

pub(super) fn show(name: &str) -> Result<()> {
    outln!("{}", builtin_text(name).with_context(|| unknown_name(name))?.trim_end());
    Ok(())
}

/// Writes `NAME.toml` from the commented template.
pub(super) fn new(name: &str) -> Result<()> {
    let path = PathBuf::from(name).with_extension("toml");
    ensure!(!OsDisk.exists(&path), "{} already exists", path.display());
    let stem = path.file_stem().and_then(|stem| stem.to_str()).context("the scenario name is empty")?;
    files::write(&path, &TEMPLATE.replace("my-scenario", stem))?;
    outln!(
        "wrote {}; edit it, then run: trireme chaos run {}",
        path.display(),
        platform::shell_quote(&path.to_string_lossy())
    );
    Ok(())
}

/// Loads a built-in scenario or a file, and returns it with its text.
pub(super) fn read(name: &str) -> Result<(Scenario, String)> {
    let text = match builtin_text(name) {
        Some(text) => text.to_owned(),
        None => files::read(name.as_ref()).with_context(|| {
            format!("{name} is neither a built-in scenario (see `trireme chaos list`) nor a readable file")
        })?,
    };
    for (line, content) in (1..).zip(text.lines()) {
        let code = content.split('#').next().unwrap_or_default();
        platform::check_decoded(code).with_context(|| format!("{name} line {line}"))?;
    }
    Ok((Scenario::parse(&text, name)?, text))
}

/// Applies command-line overrides to a scenario. The returned text includes them, so that a replay uses them
/// too.
pub(super) fn with_overrides(
    text: &str,
    name: &str,
    backend: Option<Backend>,
    flush: Option<Flush>,
    clients: Option<ClientPath>,
) -> Result<(Scenario, String)> {
    let mut tables: toml::Table = text.parse()?;
    let cluster = tables.entry("cluster").or_insert_with(|| toml::Table::new().into());
    let cluster = cluster.as_table_mut().context("`cluster` is not a table")?;
    let settings = [
        ("backend", backend.and_then(|backend| backend.to_possible_value())),
        ("flush", flush.and_then(|flush| flush.to_possible_value())),
        ("clients", clients.and_then(|clients| clients.to_possible_value())),
    ];
    for (key, value) in settings {
        if let Some(value) = value {
            cluster.insert(key.to_owned(), value.get_name().into());
        }
    }
    let text = toml::to_string(&tables)?;
    Ok((Scenario::parse(&text, name)?, text))
}

fn builtin_text(name: &str) -> Option<&'static str> {
    BUILTIN_SCENARIOS.iter().find(|shipped| shipped.name == name).map(|shipped| shipped.text)
}

fn unknown_name(name: &str) -> String {
    let names: Vec<_> = BUILTIN_SCENARIOS.iter().map(|shipped| shipped.name).collect();
    format!("there is no built-in scenario {name}; the built-in scenarios are {}", names.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_for_an_unknown_name_lists_the_known_ones() {
        let error = show("kill-everybody").unwrap_err().to_string();
        assert!(error.contains("kill-everybody") && error.contains("kill-leader-every-15s"), "{error}");
    }

    #[test]
    fn overrides_are_written_into_the_scenario_text() {
        // Nodes that join have no network namespace.
        for shipped in BUILTIN_SCENARIOS.iter().filter(|shipped| shipped.category != "members") {
            let (backend, flush) = (Some(Backend::Netns), Some(Flush::Async));
            let overridden = with_overrides(shipped.text, shipped.name, backend, flush, None);
            if ["reset-links", "slow-link"].contains(&shipped.name) {
                assert!(format!("{:#}", overridden.unwrap_err()).contains("needs cluster.backend"));
                continue;
            }
            let (scenario, text) = overridden.unwrap();
            assert!(scenario.needs().contains(&harness::Capability::Hosts), "{text}");
            let cluster = Scenario::parse(&text, "again").unwrap().cluster;
            assert_eq!((cluster.backend, cluster.flush), (Backend::Netns, Flush::Async));
        }
    }

    #[test]
    fn the_client_path_can_be_overridden() {
        let text = builtin_text("pause-leader").unwrap();
        let (_, text) = with_overrides(text, "pause-leader", None, None, Some(ClientPath::Proxy)).unwrap();
        assert_eq!(Scenario::parse(&text, "again").unwrap().cluster.clients, ClientPath::Proxy);
    }

    #[test]
    fn the_template_is_a_valid_scenario() {
        Scenario::parse(TEMPLATE, "my-scenario.toml").unwrap();
    }
}
