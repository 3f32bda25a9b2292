//! The objects that make up each file. A log file consists of *pieces*, which are named after their ranges. Any other file is
//! one object of its own name.
//!
//! A piece's name determines its contents, so pieces may overlap, and a late or repeated upload does no harm.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use store::backup::FileKind;

use super::objects::WRITER_DIR;

/// The fewest pieces that are merged.
const FAN_IN: usize = 8;
/// A merge multiplies the size of each of its pieces by at least this, so a byte is rewritten only a few times.
const GROWTH_MIN: u64 = 4;
const MERGED_BYTES_MAX: u64 = 32 << 20;
/// No segment is larger.
const LOG_FILE_BYTES_MAX: u64 = 2 << 30;

/// An object's name, and its range in its file.
pub(super) type Piece<'a> = (&'a String, Range<u64>);

/// By file, and then by object.
#[derive(Default)]
pub(super) struct Catalog(BTreeMap<String, BTreeMap<String, Range<u64>>>);

/// The end comes first, so that a listing which has passed the sources of a merge still finds the result.
pub(super) fn piece_name(file: &str, range: &Range<u64>) -> String {
    format!("{file}.{:010}-{}", range.end, range.start)
}

/// The inverse of [`piece_name`].
pub(super) fn parse_name(name: &str) -> Option<(&str, Range<u64>)> {
    let (file, suffix) = name.rsplit_once('.').filter(|_| FileKind::of(name) == FileKind::Log)?;
    let (end, start) = suffix.split_once('-')?;
    let range = start.parse().ok()?..end.parse().ok()?;
    (!range.is_empty() && range.end <= LOG_FILE_BYTES_MAX && piece_name(file, &range) == name)
        .then_some((file, range))
}

fn prefix_of(dir: &str) -> String {
    if dir.is_empty() { String::new() } else { format!("{dir}/") }
}

impl Catalog {
    /// Replaces everything below `dir`.
    pub fn load(&mut self, dir: &str, listing: Vec<(String, u64)>) {
        let prefix = prefix_of(dir);
        self.0.retain(|file, _| !file.starts_with(&prefix));
        for (name, bytes) in
            listing.into_iter().filter(|(name, _)| name.split('/').next() != Some(WRITER_DIR))
        {
            self.insert(name, bytes);
        }
    }

    /// A truncated piece covers less than its name says, but none covers more.
    pub fn insert(&mut self, name: String, bytes: u64) {
        let (file, named) = parse_name(&name).unwrap_or((&name, 0..bytes));
        self.0
            .entry(file.to_owned())
            .or_default()
            .insert(name, named.start..named.end.min(named.start.saturating_add(bytes)));
    }

    pub fn remove(&mut self, name: &str) {
        let file = parse_name(name).map_or(name, |(file, _)| file);
        if self.0.get_mut(file).is_some_and(|objects| objects.remove(name).is_some() && objects.is_empty()) {
            self.0.remove(file);
        }
    }

    pub fn has_file(&self, file: &str) -> bool {
        self.0.contains_key(file)
    }

    /// The files at any depth below `dir`, relative to it.
    pub fn below(&self, dir: &str) -> impl Iterator<Item = &str> {
        let prefix = prefix_of(dir);
        self.0.range(prefix.clone()..).map_while(move |(file, _)| file.strip_prefix(&prefix))
    }

    pub fn pieces(&self, file: &str) -> impl Iterator<Item = Piece<'_>> + use<'_> {
        self.0.get(file).into_iter().flatten().map(|(name, range)| (name, range.clone()))
    }

    pub fn len(&self, file: &str) -> u64 {
        self.pieces(file).map(|(_, range)| range.end).max().unwrap_or(0)
    }

    /// The pieces that a reader needs, in order, and those that lie within another.
    pub fn split(&self, file: &str) -> (Vec<Piece<'_>>, Vec<Piece<'_>>) {
        let (mut pieces, mut end) = (self.pieces(file).collect::<Vec<_>>(), 0);
        pieces.sort_by_key(|(_, range)| (range.start, Reverse(range.end)));
        pieces.into_iter().partition(|(_, range)| {
            let is_needed = range.end > end;
            end = end.max(range.end);
            is_needed
        })
    }

    pub fn bytes_before_hole(&self, file: &str) -> u64 {
        self.split(file).0.iter().fold(0, |end, (_, range)| if range.start <= end { range.end } else { end })
    }

    /// Where the piece with the `new` bytes should start, if it is to replace the small ones before it.
    pub fn merge_start(&self, file: &str, new: &Range<u64>) -> Option<u64> {
        let (mut start, mut largest, mut best) = (new.start, new.end - new.start, None);
        for ((_, range), count) in self.split(file).0.into_iter().rev().zip(2..) {
            if range.end < start || range.end > new.start || new.end - range.start > MERGED_BYTES_MAX {
                break;
            }
            (start, largest) = (range.start, largest.max(range.end - range.start));
            if count >= FAN_IN && new.end - start >= GROWTH_MIN * largest {
                best = Some(start);
            }
        }
        best
    }
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::*;

    #[test]
    fn many_small_pieces_become_few_at_a_bounded_cost() {
        let (mut catalog, mut rng, mut written) = (Catalog::default(), StdRng::seed_from_u64(1), 0);
        for _ in 0..10_000 {
            let new = catalog.len("log/0")..catalog.len("log/0") + (1 << rng.random_range(5..14));
            let range = catalog.merge_start("log/0", &new).unwrap_or(new.start)..new.end;
            written += range.end - range.start;
            catalog.insert(piece_name("log/0", &range), range.end - range.start);
            for name in catalog.split("log/0").1.into_iter().map(|(name, _)| name.clone()).collect::<Vec<_>>()
            {
                catalog.remove(&name);
            }
            assert!(catalog.pieces("log/0").count() < 80);
        }
        assert!(written < 8 * catalog.bytes_before_hole("log/0"));
    }

    #[test]
    fn any_listing_has_pieces_within_a_segment() {
        let (mut catalog, mut rng) = (Catalog::default(), StdRng::seed_from_u64(1));
        let words = ["0", "0000000009", "5", "-", "-", ".", "+", "18446744073709551615", "桶"];
        for _ in 0..20_000 {
            let suffix: String = (0..3).map(|_| *words.choose(&mut rng).unwrap()).collect();
            catalog.insert(format!("log/0.{suffix}"), u64::MAX);
        }
        assert_eq!(catalog.pieces("log/0").map(|(_, range)| range).collect::<Vec<_>>(), [0..9, 5..9]);
    }
}
