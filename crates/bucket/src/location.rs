//! The URL of a bucket.

use std::fmt;

/// Leaves room for object names within S3's limit of 1,024 bytes.
const URL_BYTES_MAX: usize = 512;

/// A parsed URL. It displays without a trailing slash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// `s3://bucket/prefix`.
    S3 {
        /// The bucket's name.
        bucket: String,
        /// Empty, or starting with a slash.
        prefix: String,
    },
    /// `file:///directory`. The path is literal, without percent-encoding.
    Directory(String),
}

impl Location {
    /// What [`Self::parse`] accepts, for error messages.
    pub const SYNTAX: &str =
        "s3://bucket/prefix (of letters, digits and -_.=/, without credentials) or file:///directory";

    /// Returns `None` unless `url` has the [syntax](Self::SYNTAX).
    pub fn parse(url: &str) -> Option<Self> {
        let (scheme, rest) =
            url.trim_end_matches('/').split_once("://").filter(|_| url.len() <= URL_BYTES_MAX)?;
        let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        if path.split('/').skip(1).any(|segment| ["", ".", ".."].contains(&segment)) {
            return None;
        }
        let is_plain =
            |text: &str, others: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c));
        let is_bucket = host.starts_with(|c: char| c.is_ascii_alphanumeric()) && is_plain(host, "-_.");
        match scheme {
            "s3" if is_bucket && is_plain(path, "-_.=/") => {
                Some(Self::S3 { bucket: host.to_owned(), prefix: path.to_owned() })
            }
            "file" if host.is_empty() && !path.contains(char::is_control) => {
                Some(Self::Directory(path.to_owned()))
            }
            _ => None,
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::S3 { bucket, prefix } => write!(f, "s3://{bucket}{prefix}"),
            Self::Directory(path) => write!(f, "file://{path}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::*;

    #[test]
    fn a_url_names_only_a_place() {
        for url in ["s3://b", "s3://my.b-1/a/env=prod", "file:///mnt/共享 盘"] {
            assert_eq!(Location::parse(&format!("{url}/")).unwrap().to_string(), url);
        }
        for url in [
            "",
            "b/p",
            "s3://",
            "s3://..",
            "s3://key:secret@b",
            "s3://b/p?endpoint=x",
            "s3://b//p",
            "file://mnt/a",
            "file:///",
            "file:///a/../b",
            "https://b",
        ] {
            assert_eq!(Location::parse(url), None, "{url}");
        }
    }

    #[test]
    fn any_accepted_url_survives_a_round_trip() {
        let (mut rng, pieces) =
            (StdRng::seed_from_u64(1), ["s3://", "file://", "/", "/", "a", "a", ".", "桶", "\n", "@"]);
        let urls =
            (0..20_000).map(|n| (0..n % 8).map(|_| *pieces.choose(&mut rng).unwrap()).collect::<String>());
        let accepted: Vec<_> = urls.filter_map(|url| Location::parse(&url)).collect();
        assert!(accepted.len() > 100);
        for location in accepted {
            assert_eq!(Location::parse(&location.to_string()), Some(location));
        }
    }
}
