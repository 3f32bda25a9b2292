//! RocketMQ settings from outside the property file: `-D` options in the environment, and `tls.config.file`.
//!
//! TLS settings from these sources are honored, because ignoring them would leave ports unprotected. In order
//! of precedence: `--set`, the property file, `tls.config.file`, `-D` options.

use std::path::Path;

use anyhow::{Context, bail, ensure};
use platform::Disk;
use settings::{Entry, Notice, Place, Properties, Reader, Vocabulary};

use crate::property_file;

/// The variables from which RocketMQ's scripts and the JVM read options. Later ones win.
const JAVA_OPTION_VARS: [&str; 5] =
    ["JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "JAVA_OPT", "JAVA_OPT_EXT", "_JAVA_OPTIONS"];
/// The option that names `rmq-proxy.json`.
pub(crate) const PROXY_FILE: &str = "com.rocketmq.proxy.configPath";
const TLS_FILE: &str = "tls.config.file";
/// RocketMQ reads this file if `tls.config.file` is not set.
const DEFAULT_TLS_FILE: &str = "/etc/rocketmq/tls.properties";
/// Values that only `--set` may override with a weaker one.
const STRICT_VALUES: [(&str, &str); 5] = [
    ("tls.server.mode", "enforcing"),
    ("tls.server.need.client.auth", "require"),
    ("tls.server.authClient", "true"),
    ("tls.client.authServer", "true"),
    ("tls.enable", "true"),
];

/// Adds the TLS settings from the environment and from `tls.config.file` to `properties`. Returns warnings
/// about the options that are ignored.
///
/// # Errors
/// If `tls.config.file` cannot be read, or one source weakens a setting that another requires.
pub(crate) fn merge(
    disk: &dyn Disk,
    properties: &mut Properties,
    home: &Path,
) -> anyhow::Result<Vec<Notice>> {
    let options = from_environment(disk)?;
    let (tls_options, others): (Vec<_>, Vec<_>) = options.entries().iter().partition(|entry| is_tls(entry));
    let mut ignored: Vec<_> =
        others.into_iter().filter(|entry| deserves_warning(entry)).map(describe).collect();
    let mut notices = Vec::new();

    let mut combined = properties.clone();
    add_fallbacks(&mut combined, tls_options.iter().copied());
    if let Some(path) = Reader::new(combined, Vocabulary::default(), home).optional_path(TLS_FILE) {
        let file = property_file::read(disk, Some(&path)).context(TLS_FILE)?;
        let (settings, others): (Vec<_>, Vec<_>) = file.entries().iter().partition(|entry| is_tls(entry));
        if settings.is_empty() && !others.is_empty() {
            bail!("{TLS_FILE}: {} sets no tls.* property", path.display());
        }
        ignored.extend(others.into_iter().map(describe));
        add_fallbacks(properties, settings);
    } else if disk.exists(Path::new(DEFAULT_TLS_FILE)) {
        notices.push(Notice::Warning(format!("{DEFAULT_TLS_FILE} is not read unless {TLS_FILE} names it")));
    }
    add_fallbacks(properties, tls_options);
    check_not_weakened(properties)?;

    // With -Dtls.server.mode=enforcing, RocketMQ's broker also speaks TLS to its name servers.
    if let Some(mode) = options.get("tls.server.mode").filter(|mode| mode.value == "enforcing")
        && properties.get(&mode.key).is_some_and(|effective| effective.value == mode.value)
    {
        properties.set_fallback("tls.enable", "true", mode.place.clone());
    }
    if !ignored.is_empty() {
        let text = format!(
            "ignoring these options; set their equivalents in the property file: {}",
            ignored.join(", ")
        );
        notices.push(Notice::Warning(text));
    }
    Ok(notices)
}

/// The value of a `-D` option. [`merge`] reports the variables that cannot be read.
pub(crate) fn value(disk: &dyn Disk, name: &str) -> Option<String> {
    from_environment(disk).ok()?.get(name).map(|entry| entry.value.clone())
}

fn from_environment(disk: &dyn Disk) -> anyhow::Result<Properties> {
    let mut options = Properties::new();
    for variable in JAVA_OPTION_VARS {
        let text = std::env::var_os(variable).unwrap_or_default().to_string_lossy().into_owned();
        let mut tls_count = 0;
        for word in shlex::split(&text).with_context(|| format!("{variable} has an unmatched quote"))? {
            match argument_file(&word) {
                Some(path) => add_file(disk, path, &mut options).context(variable)?,
                None => tls_count += add_word(&word, &Place::Environment(variable), &mut options)?,
            }
        }
        // The shell's rules may hide an option that would have protected a port.
        ensure!(
            tls_count >= text.matches("Dtls.").count(),
            "{variable} has a TLS option that would be ignored; remove any #"
        );
    }
    Ok(options)
}

fn argument_file(word: &str) -> Option<&str> {
    word.strip_prefix('@').or_else(|| word.strip_prefix("-XX:VMOptionsFile="))
}

fn add_file(disk: &dyn Disk, path: &str, options: &mut Properties) -> anyhow::Result<()> {
    let bytes = property_file::read_bytes(disk, Path::new(path))?;
    for (line, text) in (1..).zip(platform::decode_text(&bytes).replace("\r\n", "\n").split(['\n', '\r'])) {
        let place = Place::Line { file: path.into(), line };
        let words = shlex::split(text.trim_end().trim_end_matches('\\'));
        for word in words.with_context(|| format!("{place}: unmatched quote"))? {
            platform::check_decoded(&word).with_context(|| place.to_string())?;
            ensure!(argument_file(&word).is_none(), "{place}: an argument file cannot name another");
            add_word(&word, &place, options)?;
        }
    }
    Ok(())
}

/// Adds the `-D` options in one word, and returns how many are about TLS. It has several if a Compose file has left
/// quotes around the whole list.
fn add_word(word: &str, place: &Place, options: &mut Properties) -> anyhow::Result<usize> {
    let mut tls_count = 0;
    for option in format!(" {word}").split(" -").filter_map(|option| option.strip_prefix('D')) {
        let (key, value) = option.split_once('=').unwrap_or((option, ""));
        ensure!(!key.is_empty(), "{place}: a -D without a name; remove the space after it");
        options.set(key, value, place.clone());
        tls_count += usize::from(key.starts_with("tls."));
    }
    ensure!(
        tls_count >= word.matches("Dtls.").count() && !word.starts_with("tls."),
        "{place}: a TLS option would be ignored; put a plain space and -D before each"
    );
    Ok(tls_count)
}

fn is_tls(entry: &Entry) -> bool {
    entry.key.trim_start_matches("-D").to_ascii_lowercase().starts_with("tls.")
}

/// Options that RocketMQ honors, and security settings that a user might expect it to honor.
fn deserves_warning(entry: &Entry) -> bool {
    let names = [
        "user.home",
        "user.timezone",
        "authenticationEnabled",
        "authorizationEnabled",
        "aclEnable",
        "accessMode",
    ];
    (entry.key.contains("rocketmq") && entry.key != PROXY_FILE) || names.contains(&entry.key.as_str())
}

fn describe(entry: &Entry) -> String {
    format!("{} ({})", entry.key, entry.place)
}

/// Adds `entries` at the lowest precedence, keeping their relative order.
fn add_fallbacks<'a>(
    properties: &mut Properties,
    entries: impl IntoIterator<Item = &'a Entry, IntoIter: DoubleEndedIterator>,
) {
    for entry in entries.into_iter().rev() {
        properties.set_fallback(&entry.key, &entry.value, entry.place.clone());
    }
}

fn check_not_weakened(properties: &Properties) -> anyhow::Result<()> {
    for (name, strict) in STRICT_VALUES {
        let is_strict = |entry: &Entry| entry.key == name && entry.value.eq_ignore_ascii_case(strict);
        let Some(weak) = properties.get(name).filter(|entry| !is_strict(entry)) else { continue };
        let overrides = |entry: &Entry| match (&entry.place, &weak.place) {
            (_, Place::CommandLine) => false,
            (Place::Line { file, .. }, Place::Line { file: other, .. }) => file != other,
            _ => true,
        };
        if let Some(overridden) =
            properties.entries().iter().find(|entry| is_strict(entry) && overrides(entry))
        {
            bail!(
                "{name} is {strict:?} in {} but {:?} in {}; remove one of them",
                overridden.place,
                weak.value,
                weak.place
            );
        }
    }
    Ok(())
}
