//! Typed access to properties. The reader collects errors instead of stopping at the first one.

use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use crate::nearest::{is_rewording_of, is_typo_of};
use crate::notice::has_comment;
use crate::properties::{matches_pattern, suggest};
use crate::{Entry, Notice, Place, Properties, SettingError, SettingErrors, is_host_name};

/// Property names that get special treatment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Vocabulary {
    /// Alternative spellings, each with its canonical name.
    pub aliases: &'static [(&'static str, &'static str)],
    /// Properties that are accepted but have no effect. A pattern may contain one `*`.
    pub without_effect: &'static [&'static str],
    /// Security settings, for which a misspelling is an error rather than a warning. A pattern may contain
    /// one `*`.
    pub security: &'static [&'static str],
}

/// The effective value of one property.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveValue {
    /// The property name.
    pub name: &'static str,
    /// The value as it would appear in a file; empty if unset.
    pub value: String,
    /// Where it was set, or `None` for the default.
    pub place: Option<Place>,
}

/// Formats the value as a line of a property file.
impl fmt::Display for EffectiveValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.value.replace('\\', "\\\\").replace('\n', "\\n").replace('\r', "\\r");
        write!(f, "{}={value}", self.name)
    }
}

/// The result of reading a valid configuration.
#[derive(Clone, Debug)]
pub struct Values {
    /// Every property that was read, in order.
    pub effective: Vec<EffectiveValue>,
    /// Warnings and notes for the operator.
    pub notices: Vec<Notice>,
}

/// Reads typed values from [`Properties`].
///
/// A getter that finds an invalid value records the error and returns the default, so that reading continues
/// and finds the remaining errors. [`Reader::finish`] returns them all.
pub struct Reader {
    pub(crate) properties: Properties,
    pub(crate) home: PathBuf,
    vocabulary: Vocabulary,
    effective: Vec<EffectiveValue>,
    notices: Vec<Notice>,
    errors: Vec<SettingError>,
}

impl Reader {
    /// Resolves aliases to their canonical names. `home` is the expansion of `~` in paths.
    pub fn new(mut properties: Properties, vocabulary: Vocabulary, home: &Path) -> Self {
        let mut notices = Vec::new();
        for (alias, name) in vocabulary.aliases {
            notices.extend(properties.rename(alias, name).into_iter().map(|entry| Notice::Alias {
                key: entry.key,
                name: (*name).to_owned(),
                place: entry.place,
            }));
        }
        let home = home.to_owned();
        Self { properties, home, vocabulary, effective: Vec::new(), notices, errors: Vec::new() }
    }

    /// Reads a string. Reports a trailing comment, placeholders and quotes, which become part of the value.
    pub fn text(&mut self, name: &'static str, default: &str) -> String {
        match self.properties.get(name) {
            Some(entry @ Entry { key, value, place }) if entry.is_from_file() && has_comment(value) => {
                self.notices.push(Notice::Commented { key: key.clone(), place: place.clone() });
            }
            _ => self.warn_about_syntax(name),
        }
        self.verbatim(name, default)
    }

    /// Like [`Reader::text`], for a value that may contain any character.
    pub(crate) fn secret_text(&mut self, name: &'static str) -> String {
        self.warn_about_syntax(name);
        self.verbatim(name, "")
    }

    fn warn_about_syntax(&mut self, name: &str) {
        let written = self.raw_value(name).unwrap_or_default();
        let is_quoted =
            written.starts_with(['"', '\'', '“', '‘']) && written.ends_with(['"', '\'', '”', '’']);
        if has_comment(written) {
            self.warn_about(name, "includes the comment after it; a comment needs a line of its own");
        } else if written.contains("${") {
            self.warn_about(name, "contains a ${...} placeholder, which is not expanded");
        } else if is_quoted {
            self.warn_about(name, "includes the quotes around it");
        } else if written.starts_with('=') {
            self.warn_about(name, "starts with a second =");
        }
    }

    pub(crate) fn verbatim(&mut self, name: &'static str, default: &str) -> String {
        self.parsed(name, default.to_owned(), "", |text| Some(text.to_owned()), Clone::clone)
    }

    /// Reads a string. Returns `None` if the property is unset or empty.
    pub fn optional_text(&mut self, name: &'static str) -> Option<String> {
        Some(self.text(name, "")).filter(|text| !text.is_empty())
    }

    /// Reads a boolean as Java does: `true` in any case is true, and anything else is false. Warns about a
    /// value that is neither `true` nor `false`.
    pub fn bool(&mut self, name: &'static str, default: bool) -> bool {
        let value = self.parsed(
            name,
            default,
            "",
            |text| Some(text.eq_ignore_ascii_case("true")),
            ToString::to_string,
        );
        if let Some(Entry { value: written, place, .. }) = self.properties.get(name)
            && !value
            && !written.eq_ignore_ascii_case("false")
        {
            let (key, value, place) = (name.to_owned(), written.clone(), place.clone());
            self.notices.push(Notice::InvalidBoolean { key, value, place });
        }
        value
    }

    /// Reads a boolean that must be `true` or `false`, in any case. Use it where a typo must not silently
    /// mean false.
    pub fn strict_bool(&mut self, name: &'static str, default: bool) -> bool {
        let parse = |text: &str| match text {
            _ if text.eq_ignore_ascii_case("true") => Some(true),
            _ if text.eq_ignore_ascii_case("false") => Some(false),
            _ => None,
        };
        self.parsed(name, default, "true or false", parse, ToString::to_string)
    }

    /// Reads a switch that must not be turned off by accident. It is false only if the value is explicitly
    /// `false`, `no`, `off` or `0`; any other value except `true` is rejected.
    pub fn safety_switch(&mut self, name: &'static str, default: bool) -> bool {
        let word = self.raw_value(name).and_then(|text| text.split('#').next()).unwrap_or_default().trim();
        if ["false", "no", "off", "0"].iter().any(|off| word.eq_ignore_ascii_case(off)) {
            self.bool(name, default)
        } else {
            self.strict_bool(name, default)
        }
    }

    /// Reads an integer in `range`. `unit` appears in the error message, as in
    /// `an integer from 1 to 10 (ms)`.
    pub fn integer(
        &mut self,
        name: &'static str,
        default: u64,
        range: RangeInclusive<u64>,
        unit: &str,
    ) -> u64 {
        let unit_suffix = if unit.is_empty() { String::new() } else { format!(" ({unit})") };
        let allowed = format!("an integer from {} to {}{unit_suffix}", range.start(), range.end());
        let parse = |text: &str| text.parse().ok().filter(|number| range.contains(number));
        self.parsed(name, default, &allowed, parse, ToString::to_string)
    }

    /// Like [`Reader::integer`], but clamps an out-of-range number with a warning. Use it where RocketMQ
    /// accepts any value and clamping is harmless.
    pub fn bounded_integer(
        &mut self,
        name: &'static str,
        default: u64,
        range: RangeInclusive<u64>,
        unit: &str,
    ) -> u64 {
        let number = self.properties.get(name).and_then(|entry| entry.value.parse::<u64>().ok());
        let Some(number) = number.filter(|number| !range.contains(number)) else {
            return self.integer(name, default, range, unit);
        };
        let effective_value = number.clamp(*range.start(), *range.end());
        self.adjust(name, effective_value.to_string(), format!("{} to {}", range.start(), range.end()));
        effective_value
    }

    /// Records `effective_value` in place of the written value, with a warning. The property must not have
    /// been read yet.
    pub fn adjust(&mut self, name: &'static str, effective_value: String, allowed: String) {
        let Some(entry) = self.properties.get(name) else { return };
        let (key, value, place) = (entry.key.clone(), entry.value.clone(), entry.place.clone());
        self.effective.push(EffectiveValue {
            name,
            value: effective_value.clone(),
            place: Some(place.clone()),
        });
        self.notices.push(Notice::Adjusted { key, value, place, effective: effective_value, allowed });
    }

    /// Reads one of a fixed set of case-sensitive words, and returns its associated value.
    pub fn one_of<T: Clone + PartialEq>(
        &mut self,
        name: &'static str,
        default: &T,
        words: &[(&str, T)],
    ) -> T {
        let allowed: Vec<_> = words.iter().map(|(word, _)| *word).collect();
        self.parsed(
            name,
            default.clone(),
            &allowed.join(" or "),
            |text| words.iter().find(|(word, _)| *word == text).map(|(_, value)| value.clone()),
            |value| {
                words
                    .iter()
                    .find(|(_, candidate)| candidate == value)
                    .map_or_else(String::new, |(word, _)| (*word).to_owned())
            },
        )
    }

    /// Reads an IP address to listen on.
    pub fn ip(&mut self, name: &'static str, default: IpAddr) -> IpAddr {
        self.parsed(
            name,
            default,
            "an IP address of this machine",
            |text| text.parse().ok(),
            ToString::to_string,
        )
    }

    /// Reads a list. Items are trimmed, and empty ones are dropped.
    pub fn list(&mut self, name: &'static str, separator: char) -> Vec<String> {
        let parse = |text: &str| {
            let parts = text.split(separator).map(str::trim).filter(|part| !part.is_empty());
            Some(parts.map(str::to_owned).collect::<Vec<_>>())
        };
        self.parsed(name, Vec::new(), "", parse, |parts| parts.join(&separator.to_string()))
    }

    /// Reads a list of host names, separated by semicolons or commas.
    pub fn host_names(&mut self, name: &'static str) -> Vec<String> {
        let parse = |text: &str| {
            let names = text.split([';', ',']).map(str::trim).filter(|name| !name.is_empty());
            names.map(|name| is_host_name(name).then(|| name.to_owned())).collect::<Option<Vec<_>>>()
        };
        let allowed = "host names separated by ; or commas, without ports or wildcards";
        self.parsed(name, Vec::new(), allowed, parse, |names| names.join(";"))
    }

    /// Reads a value of any type. `parse` returns `None` for invalid text, `allowed` describes the valid
    /// values, and `write` formats a value for the listing.
    pub fn parsed<T>(
        &mut self,
        name: &'static str,
        default: T,
        allowed: &str,
        parse: impl FnOnce(&str) -> Option<T>,
        write: impl FnOnce(&T) -> String,
    ) -> T {
        debug_assert!(self.effective.iter().all(|value| value.name != name), "{name} is read twice");
        let entry = self.properties.get(name);
        let parsed = entry.map(|entry| parse(&entry.value));
        if let (Some(entry), Some(None)) = (entry, &parsed) {
            self.errors.push(SettingError::Value {
                key: name.to_owned(),
                value: entry.value.clone(),
                place: entry.place.clone(),
                allowed: allowed.to_owned(),
            });
        }
        let value = parsed.flatten().unwrap_or(default);
        let place = entry.map(|entry| entry.place.clone());
        self.effective.push(EffectiveValue { name, value: write(&value), place });
        value
    }

    /// The raw value, if the property is set.
    pub fn raw_value(&self, name: &str) -> Option<&str> {
        self.properties.get(name).map(|entry| entry.value.as_str())
    }

    /// Whether the property has a non-empty value, valid or not.
    pub fn is_set(&self, name: &str) -> bool {
        self.properties.get(name).is_some_and(|entry| !entry.value.is_empty())
    }

    /// Replaces the listed value of a property with one that was derived from other properties.
    ///
    /// # Panics
    /// If the property has not been read.
    pub fn derive(&mut self, name: &'static str, value: impl Into<String>) {
        let known = self.effective.iter_mut().find(|known| known.name == name);
        known.unwrap_or_else(|| panic!("{name} is derived before it is read")).value = value.into();
    }

    /// Rejects a value that parsed but is invalid. `allowed` describes the valid values.
    pub fn reject_value(&mut self, name: &str, allowed: impl Into<String>) {
        if let Some(entry) = self.properties.get(name) {
            self.errors.push(SettingError::Value {
                key: name.to_owned(),
                value: entry.value.clone(),
                place: entry.place.clone(),
                allowed: allowed.into(),
            });
        } else {
            self.reject(&[name], format!("{name}: expected {}", allowed.into()));
        }
    }

    /// Rejects a combination of values. The error quotes those of `names` that are set.
    pub fn reject(&mut self, names: &[&str], reason: impl Into<String>) {
        let set = names.iter().filter_map(|name| self.properties.get(name));
        let set = set.map(|entry| (entry.key.clone(), entry.value.clone(), entry.place.clone())).collect();
        self.errors.push(SettingError::Conflict { set, reason: reason.into() });
    }

    /// Rejects a property for `reason` if it is set, whatever its value.
    pub fn refuse(&mut self, name: &'static str, reason: String) {
        if self.properties.get(name).is_some() {
            self.reject(&[name], reason);
        }
    }

    /// Notes that a property has no effect, if it is set. The property must already have been read.
    pub fn note_no_effect(&mut self, name: &str) {
        if let Some(Entry { key, place, .. }) = self.properties.get(name) {
            self.notices.push(Notice::NoEffect { key: key.clone(), place: place.clone() });
        }
    }

    /// Adds a warning.
    pub fn warn(&mut self, text: impl Into<String>) {
        self.notices.push(Notice::Warning(text.into()));
    }

    /// Adds a warning about the value of `name`, if it is set. The value is not quoted, since it may be a
    /// secret.
    pub fn warn_about(&mut self, name: &str, problem: &str) {
        if let Some(Entry { place, .. }) = self.properties.get(name) {
            self.notices.push(Notice::Warning(format!("{place}: the value of {name} {problem}")));
        }
    }

    /// The unset security setting that an entry with an unknown name was meant to turn on. The name may have a prefix, as
    /// in a Spring application.
    fn misspelled(&self, entry: &Entry) -> Option<&'static str> {
        let line = format!("{}={}", entry.key, entry.value);
        let line = line.strip_prefix("export=").unwrap_or(&line);
        // Text from a web page or an input method may have a full-width separator or a no-break space.
        let (key, value) = line.split_once(['=', '＝', '：', '\u{a0}', '\u{3000}'])?;
        let is_commented_out = key.starts_with([';', '/']);
        if is_commented_out || value.is_empty() || value.eq_ignore_ascii_case("false") {
            return None;
        }
        let suffixes = || key.rmatch_indices('.').take(5).map(|(dot, _)| &key[dot + 1..]).chain([key]);
        let is_intended =
            |name: &&str| suffixes().any(|key| is_typo_of(key, name) || is_rewording_of(key, name));
        let name = self.unset_security_settings().find(is_intended)?;
        // A path must not end up as a secret.
        let is_its_file = |other: &&str| value.starts_with('/') && other.strip_suffix("File") == Some(name);
        Some(self.unset_security_settings().find(is_its_file).unwrap_or(name))
    }

    /// The unset property that became part of this entry, because it is on the same line or the line before it ends
    /// in a backslash.
    fn swallowed(&self, entry: &Entry) -> Option<&'static str> {
        let is_assigned = |rest: &str| rest.trim_start().starts_with('=');
        let mut unset = self.effective.iter().map(|known| known.name).filter(|name| !self.is_set(name));
        unset.find(|name| entry.value.split_once(name).is_some_and(|(_, rest)| is_assigned(rest)))
    }

    fn unset_security_settings(&self) -> impl Iterator<Item = &'static str> {
        let is_security =
            |name: &&str| self.vocabulary.security.iter().any(|pattern| matches_pattern(pattern, name));
        self.effective.iter().map(|known| known.name).filter(is_security).filter(|name| !self.is_set(name))
    }

    /// Finishes reading. Any property that was never read is reported as unknown or as having no effect.
    ///
    /// # Errors
    /// All errors that were recorded.
    pub fn finish(mut self) -> Result<Values, SettingErrors> {
        let mut seen: Vec<&Entry> = Vec::new();
        for entry in self.properties.entries() {
            let earlier = seen.iter().rev().find(|seen| seen.key == entry.key);
            if let Some(notice) = earlier.and_then(|earlier| repeated(earlier, entry)) {
                self.notices.push(notice);
            }
            let is_new = earlier.is_none();
            let misspelled = self.misspelled(entry);
            seen.push(entry);
            if let Some(name) =
                self.swallowed(entry).filter(|_| entry.key != "export" || misspelled.is_none())
            {
                self.errors.push(SettingError::Swallowed { name, place: entry.place.clone() });
            }
            if !is_new || self.effective.iter().any(|known| known.name == entry.key) {
                continue;
            }
            let (key, place) = (entry.key.clone(), entry.place.clone());
            if self.vocabulary.without_effect.iter().any(|pattern| matches_pattern(pattern, &key)) {
                self.notices.push(Notice::NoEffect { key, place });
            } else if let Some(name) = misspelled {
                self.errors.push(SettingError::Misspelled { name, place });
            } else {
                let nearest = suggest(&key, self.effective.iter().map(|known| known.name)).map(str::to_owned);
                self.notices.push(Notice::Unknown { key, place, nearest });
            }
        }
        if self.errors.is_empty() {
            Ok(Values { effective: self.effective, notices: self.notices })
        } else {
            Err(SettingErrors { errors: self.errors, notices: self.notices })
        }
    }
}

/// Setting a property twice in one file is probably a mistake. Overriding a file on the command line is not.
fn repeated(earlier: &Entry, later: &Entry) -> Option<Notice> {
    match (&earlier.place, &later.place) {
        (Place::Line { file: one, .. }, Place::Line { file: other, .. }) if one == other => {
            Some(Notice::Repeated {
                key: later.key.clone(),
                earlier: earlier.place.clone(),
                place: later.place.clone(),
            })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VOCABULARY: Vocabulary = Vocabulary {
        aliases: &[("enableDLedgerCommitLog", "enableDLegerCommitLog")],
        without_effect: &["*ThreadPoolNums", "forceRegister"],
        security: &[],
    };

    fn reader(text: &str) -> Reader {
        Reader::new(Properties::parse(text.as_bytes(), "b.conf").unwrap(), VOCABULARY, Path::new("/h"))
    }

    #[test]
    fn values_are_typed_and_defaults_hold_where_nothing_is_set() {
        let mut reader = reader("port=80\non=TRUE\noff=0\nmode=SYNC\nlist = a; ;b\nname=x\nnothing=");
        assert_eq!(reader.integer("port", 1, 1..=65535, ""), 80);
        assert_eq!(reader.integer("other", 9, 0..=10, "ms"), 9);
        assert!(reader.bool("on", false));
        assert!(!reader.bool("off", true));
        assert!(reader.bool("unset", true));
        assert_eq!(reader.one_of("mode", &2, &[("SYNC", 1), ("ASYNC", 2)]), 1);
        assert_eq!(reader.list("list", ';'), ["a", "b"]);
        assert_eq!(reader.text("name", "y"), "x");
        assert_eq!(reader.optional_text("nothing"), None);
        let values = reader.finish().unwrap();
        let effective: Vec<_> = values.effective.iter().map(ToString::to_string).collect();
        let expected = "port=80 other=9 on=true off=false unset=true mode=SYNC list=a;b name=x nothing=";
        assert_eq!(effective.join(" "), expected);
        assert_eq!(values.effective[0].place.as_ref().unwrap().to_string(), "b.conf line 1");
        assert_eq!(values.effective[1].place, None);
        assert_eq!(
            values.notices.iter().map(ToString::to_string).collect::<Vec<_>>(),
            [r#"b.conf line 3: off = "0" is treated as false, as in RocketMQ; use true or false"#]
        );
    }

    #[test]
    fn a_property_inside_another_value_is_an_error() {
        for text in ["dir=/data\\\nport=80", "dir=/data port = 80", "export port=80"] {
            let mut reader = reader(text);
            reader.text("dir", "");
            reader.integer("port", 1, 1..=65535, "");
            let error = reader.finish().unwrap_err().to_string();
            assert!(error.contains("line 1: this value contains the setting port"), "{error}");
        }
    }

    #[test]
    fn a_path_with_the_syntax_of_another_format_is_reported_with_its_line() {
        for (text, is_error) in [
            ("dir=/data ; SSD", true),
            ("dir=%HOME%/a", true),
            ("dir=/a\u{200b}", true),
            ("dir==/a", false),
            ("dir=“/a”", false),
        ] {
            let mut reader = reader(text);
            reader.optional_path("dir");
            let finished = reader.finish();
            assert_eq!(finished.is_err(), is_error, "{text}");
            let report =
                finished.map_or_else(|error| error.to_string(), |values| values.notices[0].to_string());
            assert!(report.contains("b.conf line 1"), "{report}");
        }
    }

    #[test]
    fn every_invalid_value_is_reported_with_its_location() {
        let mut reader = reader("port=99999\n\nperiod=soon\nmode=sync\nsize=-1");
        assert_eq!(reader.integer("port", 10911, 1..=65535, ""), 10911);
        reader.integer("period", 30_000, 10_000..=60_000, "ms");
        reader.one_of("mode", &1, &[("SYNC_FLUSH", 1), ("ASYNC_FLUSH", 2)]);
        reader.integer("size", 5, 0..=9, "bytes");
        reader.reject(&["mode", "absent", "port"], "choose one of the two");
        let errors = reader.finish().unwrap_err();
        let expected = [
            r#"b.conf line 1: invalid value "99999" for port; expected an integer from 1 to 65535"#,
            r#"b.conf line 3: invalid value "soon" for period; expected an integer from 10000 to 60000 (ms)"#,
            r#"b.conf line 4: invalid value "sync" for mode; expected SYNC_FLUSH or ASYNC_FLUSH"#,
            r#"b.conf line 5: invalid value "-1" for size; expected an integer from 0 to 9 (bytes)"#,
            r#"b.conf line 4: mode = "sync" with b.conf line 1: port = "99999": choose one of the two"#,
        ];
        assert_eq!(errors.to_string(), expected.join("\n"));
    }

    #[test]
    fn unread_properties_are_reported_once_with_a_suggestion() {
        let mut reader = reader(
            "lisenPort=1\nsendMessageThreadPoolNums=16\nforceRegister=true\nzzz=1\nzzz=2\n\
             enableDLedgerCommitLog=true\nlistenPort=3",
        );
        reader.properties.set_pair("listenPort=4").unwrap();
        assert_eq!(reader.integer("listenPort", 10911, 1..=65535, ""), 4);
        assert!(reader.bool("enableDLegerCommitLog", false));
        let values = reader.finish().unwrap();
        let expected = [
            (false, "b.conf line 6: enableDLedgerCommitLog is treated as enableDLegerCommitLog"),
            (true, "b.conf line 1: unknown property lisenPort is ignored; did you mean listenPort?"),
            (false, "b.conf line 2: sendMessageThreadPoolNums is accepted but has no effect"),
            (false, "b.conf line 3: forceRegister is accepted but has no effect"),
            (true, "b.conf line 4: unknown property zzz is ignored"),
            (true, "b.conf line 5: zzz is set again, overriding b.conf line 4"),
        ];
        let notices: Vec<_> =
            values.notices.iter().map(|notice| (notice.is_warning(), notice.to_string())).collect();
        let notices: Vec<_> = notices.iter().map(|(is_warning, text)| (*is_warning, text.as_str())).collect();
        assert_eq!(notices, expected);
    }
}
