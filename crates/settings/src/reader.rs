//! The typed side: asks for one name after the other, and gathers what is wrong instead of stopping at it.

use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use crate::nearest::{is_rewording_of, is_typo_of};
use crate::notice::has_comment;
use crate::properties::{matches_pattern, suggest};
use crate::{Entry, Notice, Place, Properties, SettingError, SettingErrors};

/// Names that are known without being asked for.
#[derive(Clone, Copy, Debug, Default)]
pub struct Vocabulary {
    /// Other spellings, each with the name it is taken for.
    pub aliases: &'static [(&'static str, &'static str)],
    /// Accepted and without effect. A pattern may hold one `*`.
    pub without_effect: &'static [&'static str],
    /// Security settings: a misspelling of one is refused, not ignored. A pattern may hold one `*`.
    pub security: &'static [&'static str],
}

/// One value in force.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveValue {
    /// The name asked for.
    pub name: &'static str,
    /// As a file would have it; empty where unset.
    pub value: String,
    /// Where it was set; `None` is the default.
    pub place: Option<Place>,
}

/// A line of a property file that sets this value.
impl fmt::Display for EffectiveValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.value.replace('\\', "\\\\").replace('\n', "\\n").replace('\r', "\\r");
        write!(f, "{}={value}", self.name)
    }
}

/// What a reader leaves behind when nothing was refused.
#[derive(Clone, Debug)]
pub struct Values {
    /// Every name asked for, in that order.
    pub effective: Vec<EffectiveValue>,
    /// What the operator should know.
    pub notices: Vec<Notice>,
}

/// Reads known names out of [`Properties`].
///
/// Each getter returns a usable value even where the written one is refused (then the default), so that reading
/// goes on and finds the other errors; [`Reader::finish`] tells all of them.
pub struct Reader {
    pub(crate) properties: Properties,
    pub(crate) home: PathBuf,
    vocabulary: Vocabulary,
    effective: Vec<EffectiveValue>,
    notices: Vec<Notice>,
    errors: Vec<SettingError>,
}

impl Reader {
    /// Takes aliases for the names they stand for. `home` is what `~` means in paths.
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

    /// Any text; `default` where the name is not set. Warns about comments, placeholders and quotes, which
    /// count as part of the value.
    pub fn text(&mut self, name: &'static str, default: &str) -> String {
        let written = self.raw_value(name).unwrap_or_default();
        let is_quoted =
            ['"', '\''].iter().any(|quote| written.starts_with(*quote) && written.ends_with(*quote));
        if has_comment(written) {
            self.warn_about(name, "includes the comment behind it; a comment needs a line of its own");
        } else if written.contains("${") {
            self.warn_about(name, "contains a ${...} placeholder, which is not expanded");
        } else if is_quoted {
            self.warn_about(name, "includes the quotes around it");
        }
        self.verbatim(name, default)
    }

    pub(crate) fn verbatim(&mut self, name: &'static str, default: &str) -> String {
        self.parsed(name, default.to_owned(), "", |text| Some(text.to_owned()), Clone::clone)
    }

    /// Any text; `None` where the name is not set, or set to nothing.
    pub fn optional_text(&mut self, name: &'static str) -> Option<String> {
        Some(self.text(name, "")).filter(|text| !text.is_empty())
    }

    /// Java's rule: `true` in any case is true, all else is false. What is neither earns a notice.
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

    /// `true` or `false` in any case, and nothing else: for what is too grave to be taken for false by a slip.
    pub fn strict_bool(&mut self, name: &'static str, default: bool) -> bool {
        let parse = |text: &str| match text {
            _ if text.eq_ignore_ascii_case("true") => Some(true),
            _ if text.eq_ignore_ascii_case("false") => Some(false),
            _ => None,
        };
        self.parsed(name, default, "true or false", parse, ToString::to_string)
    }

    /// A switch that must not be turned off by accident. It is false only if the value clearly says so (`false`, `no`,
    /// `off`, `0`); any other value except `true` is refused.
    pub fn safety_switch(&mut self, name: &'static str, default: bool) -> bool {
        let word = self.raw_value(name).and_then(|text| text.split('#').next()).unwrap_or_default().trim();
        if ["false", "no", "off", "0"].iter().any(|off| word.eq_ignore_ascii_case(off)) {
            self.bool(name, default)
        } else {
            self.strict_bool(name, default)
        }
    }

    /// A whole number of `range`; `unit` stands in the message, as in `a whole number of ms from 1 to 10`.
    pub fn integer(
        &mut self,
        name: &'static str,
        default: u64,
        range: RangeInclusive<u64>,
        unit: &str,
    ) -> u64 {
        let unit_suffix = if unit.is_empty() { String::new() } else { format!(" of {unit}") };
        let allowed = format!("a whole number{unit_suffix} from {} to {}", range.start(), range.end());
        let parse = |text: &str| text.parse().ok().filter(|number| range.contains(number));
        self.parsed(name, default, &allowed, parse, ToString::to_string)
    }

    /// As [`Reader::integer`], but a number beyond the range is taken for its nearest bound, with a warning: right for what other
    /// programs take as it is, where the bound does no harm.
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

    /// Takes `taken` for what is written, with a warning. The name must not have been asked for.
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

    /// As [`Reader::integer`]; `None` where the name is not set, or set to nothing.
    pub fn optional_integer(
        &mut self,
        name: &'static str,
        range: RangeInclusive<u64>,
        unit: &str,
    ) -> Option<u64> {
        let unit_suffix = if unit.is_empty() { String::new() } else { format!(" of {unit}") };
        let allowed = format!("a whole number{unit_suffix} from {} to {}", range.start(), range.end());
        let parse = |text: &str| match text {
            "" => Some(None),
            _ => text.parse().ok().filter(|number| range.contains(number)).map(Some),
        };
        self.parsed(name, None, &allowed, parse, |value| {
            value.map_or_else(String::new, |value| value.to_string())
        })
    }

    /// One of a few words (case counts), each with what it means.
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

    /// An IP address that this machine may listen on.
    pub fn ip(&mut self, name: &'static str, default: IpAddr) -> IpAddr {
        self.parsed(
            name,
            default,
            "an IP address of this machine",
            |text| text.parse().ok(),
            ToString::to_string,
        )
    }

    /// Texts between `separator`, trimmed, empty ones left out.
    pub fn list(&mut self, name: &'static str, separator: char) -> Vec<String> {
        let parse = |text: &str| {
            let parts = text.split(separator).map(str::trim).filter(|part| !part.is_empty());
            Some(parts.map(str::to_owned).collect::<Vec<_>>())
        };
        self.parsed(name, Vec::new(), "", parse, |parts| parts.join(&separator.to_string()))
    }

    /// Anything: `parse` returns `None` for what is not `allowed`, `write` is how a file would have it.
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

    /// What stands in the file, if the name is set.
    pub fn raw_value(&self, name: &str) -> Option<&str> {
        self.properties.get(name).map(|entry| entry.value.as_str())
    }

    /// Whether the name is set to anything, well or badly.
    pub fn is_set(&self, name: &str) -> bool {
        self.properties.get(name).is_some_and(|entry| !entry.value.is_empty())
    }

    /// Replaces the value in force of a name already asked for by one that follows from others, for the listing.
    ///
    /// # Panics
    /// If the name was not asked for.
    pub fn derive(&mut self, name: &'static str, value: impl Into<String>) {
        let known = self.effective.iter_mut().find(|known| known.name == name);
        known.unwrap_or_else(|| panic!("{name} is derived before it is read")).value = value.into();
    }

    /// Refuses a value that parsed: `allowed` says what it may be.
    pub fn reject_value(&mut self, name: &str, allowed: impl Into<String>) {
        if let Some(entry) = self.properties.get(name) {
            self.errors.push(SettingError::Value {
                key: name.to_owned(),
                value: entry.value.clone(),
                place: entry.place.clone(),
                allowed: allowed.into(),
            });
        } else {
            self.reject(&[name], format!("{name}: allowed is {}", allowed.into()));
        }
    }

    /// Refuses values that cannot stand together; those of `names` that are set are quoted.
    pub fn reject(&mut self, names: &[&str], reason: impl Into<String>) {
        let set = names.iter().filter_map(|name| self.properties.get(name));
        let set = set.map(|entry| (entry.key.clone(), entry.value.clone(), entry.place.clone())).collect();
        self.errors.push(SettingError::Conflict { set, why: reason.into() });
    }

    /// Says that a name already asked for changes nothing here, where it is set.
    pub fn note_no_effect(&mut self, name: &str) {
        if let Some(Entry { key, place, .. }) = self.properties.get(name) {
            self.notices.push(Notice::NoEffect { key: key.clone(), place: place.clone() });
        }
    }

    /// Adds a warning.
    pub fn warn(&mut self, text: impl Into<String>) {
        self.notices.push(Notice::Warning(text.into()));
    }

    /// Adds a warning about the value of `name`, if it is set. The value is not quoted, since it may be a secret.
    pub fn warn_about(&mut self, name: &str, problem: &str) {
        if let Some(Entry { place, .. }) = self.properties.get(name) {
            self.notices.push(Notice::Warning(format!("{place}: the value of {name} {problem}")));
        }
    }

    /// The unset security setting that an entry with an unknown name was meant to turn on.
    fn misspelled(&self, entry: &Entry) -> Option<&'static str> {
        let line = format!("{}={}", entry.key, entry.value);
        let line = line.strip_prefix("export=").unwrap_or(&line);
        // Text from a web page or an input method may have a full-width separator or a no-break space.
        let (key, value) = line.split_once(['=', '＝', '：', '\u{a0}', '\u{3000}'])?;
        let is_commented_out = key.starts_with([';', '/']);
        if is_commented_out || value.is_empty() || value.eq_ignore_ascii_case("false") {
            return None;
        }
        let is_intended = |name: &&str| is_typo_of(key, name) || is_rewording_of(key, name);
        self.unset_security_settings().find(is_intended)
    }

    /// The security setting whose line became part of this entry, because the line before it ends in a backslash.
    fn swallowed(&self, entry: &Entry) -> Option<&'static str> {
        let is_assigned = |rest: &str| rest.trim_start().starts_with('=');
        self.unset_security_settings()
            .find(|name| entry.value.split_once(name).is_some_and(|(_, rest)| is_assigned(rest)))
    }

    fn unset_security_settings(&self) -> impl Iterator<Item = &'static str> {
        let is_security =
            |name: &&str| self.vocabulary.security.iter().any(|pattern| matches_pattern(pattern, name));
        self.effective.iter().map(|known| known.name).filter(is_security).filter(|name| !self.is_set(name))
    }

    /// Ends the reading: what was never asked for is unknown, or without effect.
    ///
    /// # Errors
    /// Every refusal there was.
    pub fn finish(mut self) -> Result<Values, SettingErrors> {
        let mut seen: Vec<&Entry> = Vec::new();
        for entry in self.properties.entries() {
            let earlier = seen.iter().rev().find(|seen| seen.key == entry.key);
            if let Some(notice) = earlier.and_then(|earlier| repeated(earlier, entry)) {
                self.notices.push(notice);
            }
            let is_new = earlier.is_none();
            seen.push(entry);
            if let Some(name) = self.swallowed(entry).filter(|_| entry.key != "export") {
                self.errors.push(SettingError::Swallowed { name, place: entry.place.clone() });
            }
            if !is_new || self.effective.iter().any(|known| known.name == entry.key) {
                continue;
            }
            let (key, place) = (entry.key.clone(), entry.place.clone());
            if self.vocabulary.without_effect.iter().any(|pattern| matches_pattern(pattern, &key)) {
                self.notices.push(Notice::NoEffect { key, place });
            } else if let Some(name) = self.misspelled(entry) {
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

/// Twice in one file is probably a slip; a file overruled by the command line is not.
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
        let mut reader =
            reader("port=80\non=TRUE\noff=0\nmode=SYNC\nlist = a; ;b\nname=x\nmaybe=7\nnothing=\nnone=");
        assert_eq!(reader.integer("port", 1, 1..=65535, ""), 80);
        assert_eq!(reader.integer("other", 9, 0..=10, "ms"), 9);
        assert_eq!(reader.optional_integer("maybe", 0..=10, ""), Some(7));
        assert_eq!(reader.optional_integer("never", 0..=10, ""), None);
        assert_eq!(reader.optional_integer("none", 0..=10, ""), None);
        assert!(reader.bool("on", false));
        assert!(!reader.bool("off", true));
        assert!(reader.bool("unset", true));
        assert_eq!(reader.one_of("mode", &2, &[("SYNC", 1), ("ASYNC", 2)]), 1);
        assert_eq!(reader.list("list", ';'), ["a", "b"]);
        assert_eq!(reader.text("name", "y"), "x");
        assert_eq!(reader.optional_text("nothing"), None);
        let values = reader.finish().unwrap();
        let effective: Vec<_> = values.effective.iter().map(ToString::to_string).collect();
        let expected = "port=80 other=9 maybe=7 never= none= on=true off=false unset=true mode=SYNC list=a;b name=x nothing=";
        assert_eq!(effective.join(" "), expected);
        assert_eq!(values.effective[0].place.as_ref().unwrap().to_string(), "b.conf line 1");
        assert_eq!(values.effective[1].place, None);
        assert_eq!(
            values.notices.iter().map(ToString::to_string).collect::<Vec<_>>(),
            [r#"b.conf line 3: off = "0" counts as false, as in RocketMQ; write true or false"#]
        );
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
            r#"b.conf line 1: port = "99999" is refused; allowed is a whole number from 1 to 65535"#,
            r#"b.conf line 3: period = "soon" is refused; allowed is a whole number of ms from 10000 to 60000"#,
            r#"b.conf line 4: mode = "sync" is refused; allowed is SYNC_FLUSH or ASYNC_FLUSH"#,
            r#"b.conf line 5: size = "-1" is refused; allowed is a whole number of bytes from 0 to 9"#,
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
            (false, "b.conf line 6: enableDLedgerCommitLog is taken for enableDLegerCommitLog"),
            (
                true,
                "b.conf line 1: lisenPort is no known property and does nothing; did you mean listenPort?",
            ),
            (false, "b.conf line 2: sendMessageThreadPoolNums is accepted and has no effect here"),
            (false, "b.conf line 3: forceRegister is accepted and has no effect here"),
            (true, "b.conf line 4: zzz is no known property and does nothing"),
            (true, "b.conf line 5: zzz is set again; the value of b.conf line 4 does not count"),
        ];
        let notices: Vec<_> =
            values.notices.iter().map(|notice| (notice.is_warning(), notice.to_string())).collect();
        let notices: Vec<_> = notices.iter().map(|(is_warning, text)| (*is_warning, text.as_str())).collect();
        assert_eq!(notices, expected);
    }
}
