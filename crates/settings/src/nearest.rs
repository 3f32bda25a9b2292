//! Spelling suggestions for unknown property names.

use strsim::{damerau_levenshtein, normalized_damerau_levenshtein};

/// Below this similarity (0 to 1), a suggestion would be misleading.
const SIMILARITY_MIN: f64 = 0.6;

/// The known name that is most similar to `key`, if any is close. Case and word order are ignored, so
/// `enableAcl` matches `aclEnable`.
pub(crate) fn nearest<'a>(key: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    known
        .map(|name| (similarity(key, name), name))
        .filter(|(similarity, _)| *similarity >= SIMILARITY_MIN)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, name)| name)
}

/// Whether `key` differs from `name` only in case, in punctuation and in at most two letters.
pub fn is_typo_of(key: &str, name: &str) -> bool {
    let letters = |text: &str| -> String {
        text.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect()
    };
    damerau_levenshtein(&letters(key), &letters(name)) <= 2
}

/// Whether `key` is `name` with its words reordered or abbreviated, or with one word left out or added:
/// `enableAuth` is `authenticationEnabled`, and `tls.mode` is `tls.server.mode`.
pub(crate) fn is_rewording_of(key: &str, name: &str) -> bool {
    let words = |text: &str| -> Vec<String> {
        sorted_words(text).split(' ').map(|word| word.replace(|c: char| !c.is_alphanumeric(), "")).collect()
    };
    let (key, name) = (words(key), words(name));
    let (fewer, more) = if key.len() <= name.len() { (key, name) } else { (name, key) };
    let matches = |a: &String, b: &String| {
        a == b || (a.len().min(b.len()) >= 4 && (a.starts_with(b) || b.starts_with(a)))
    };
    fewer.len() >= 2
        && more.len() <= fewer.len() + 1
        && fewer.iter().all(|a| more.iter().any(|b| matches(a, b)))
}

fn similarity(a: &str, b: &str) -> f64 {
    let plain = normalized_damerau_levenshtein(&a.to_lowercase(), &b.to_lowercase());
    plain.max(normalized_damerau_levenshtein(&sorted_words(a), &sorted_words(b)))
}

/// `storePathRootDir` becomes `dir path root store`.
fn sorted_words(name: &str) -> String {
    let mut words: Vec<String> = Vec::new();
    for (before, c) in " ".chars().chain(name.chars()).zip(name.chars()) {
        if words.is_empty() || (c.is_uppercase() && before.is_lowercase()) || !c.is_alphanumeric() {
            words.push(String::new());
        }
        words.last_mut().expect("one was pushed").extend(c.to_lowercase());
    }
    words.sort();
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_the_closest_known_name() {
        let known = ["listenPort", "storePathRootDir", "aclEnable", "flushDiskType", "enableDLegerCommitLog"];
        for (key, expected) in [
            ("listenport", Some("listenPort")),
            ("lisenPort", Some("listenPort")),
            ("storeRootPathDir", Some("storePathRootDir")),
            ("enableAcl", Some("aclEnable")),
            ("flushDisktyp", Some("flushDiskType")),
            ("enableDledgerCommitLog", Some("enableDLegerCommitLog")),
            ("color", None),
            ("", None),
        ] {
            assert_eq!(nearest(key, known.into_iter()), expected, "for {key:?}");
        }
    }
}
