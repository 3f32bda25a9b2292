//! Chooses the topics that lose their oldest messages when the disks are short of space.

use std::collections::BTreeSet;

/// The share of all stored bytes that the small topics may have between them.
const SMALL_PERCENT: u64 = 5;

/// A topic that has messages.
#[derive(Clone, Debug, Default)]
pub(super) struct Candidate {
    pub name: String,
    pub logged_bytes: u64,
    pub archived_bytes: u64,
    /// Its bytes in the newest stretch of the log.
    pub recent_bytes: u64,
    pub is_promised: bool,
    /// Whether it has used up its share of the headroom.
    pub is_refused: bool,
}

/// The retained log.
#[derive(Clone, Copy)]
pub(super) struct LogSize {
    pub bytes: u64,
    pub segment_bytes: u64,
    /// Whether it has a segment that may be deleted.
    pub can_shrink: bool,
}

/// Returns the largest topic without a promise, and those of nearly its size: archiving equals in turn would free nothing.
///
/// Promised topics and deleted messages cannot be cut. While they make up much of the log, they rank as one topic, so
/// that smaller ones do not pay for them.
pub(super) fn choose(topics: &[Candidate], log: LogSize) -> BTreeSet<String> {
    let (promised, mut others): (Vec<_>, Vec<_>) = topics.iter().partition(|topic| topic.is_promised);
    let logged = |topics: &[&Candidate]| topics.iter().map(|topic| topic.logged_bytes).sum::<u64>();
    let exempt = if log.can_shrink { log.bytes.saturating_sub(logged(&others)) } else { logged(&promised) };
    let rival = (4 * exempt > log.bytes)
        .then(|| exempt + promised.iter().map(|topic| topic.archived_bytes).sum::<u64>());

    spare_quiet(&mut others, topics.iter().map(size).sum::<u64>() / 4);
    others.retain(|topic| log.can_shrink || topic.archived_bytes > 0);
    let freeable = |topic: &&Candidate| if log.can_shrink { size(topic) } else { topic.archived_bytes };
    // Less than this would relieve no disk. Something else has filled it.
    if others.iter().map(freeable).sum::<u64>() < log.segment_bytes / 2 {
        return BTreeSet::new();
    }
    // A quiet topic can be refused too, once a flood has left nothing.
    let is_flooding = |topic: &Candidate| topic.is_refused && 2 * topic.logged_bytes > log.bytes;
    let largest = others.iter().map(|topic| size(topic)).chain(rival).max().unwrap_or(0);
    others.retain(|topic| 4 * size(topic) >= 3 * largest || is_flooding(topic));
    others.into_iter().map(|topic| topic.name.clone()).collect()
}

/// Returns the topics without a promise, except for the smallest ones. Together, those fit into the spare file.
pub(super) fn all_but_small(topics: &[Candidate], log: LogSize) -> BTreeSet<String> {
    spare_small(topics, log, |topic| topic.logged_bytes).into_iter().map(|topic| topic.name.clone()).collect()
}

/// Returns those of the `busiest` topics, which are sorted, that must make their own room beside a flood that cannot be
/// cut. A small topic never does, however busy it is.
pub(super) fn crowding(topics: &[Candidate], busiest: &[String], log: LogSize) -> BTreeSet<String> {
    let mut crowding = spare_small(topics, log, size);
    crowding.retain(|topic| busiest.binary_search(&topic.name).is_ok());
    // Less than this would relieve no disk.
    if crowding.iter().map(|topic| size(topic)).sum::<u64>() < log.segment_bytes / 2 {
        return BTreeSet::new();
    }
    crowding.into_iter().map(|topic| topic.name.clone()).collect()
}

/// The topics without a promise, except for the smallest by `bytes`, up to [`SMALL_PERCENT`] in all.
fn spare_small(topics: &[Candidate], log: LogSize, bytes: fn(&Candidate) -> u64) -> Vec<&Candidate> {
    let budget =
        (log.bytes + topics.iter().map(|topic| topic.archived_bytes).sum::<u64>()) * SMALL_PERCENT / 100;
    let mut others: Vec<_> = topics.iter().filter(|topic| !topic.is_promised).collect();
    others.sort_by_key(|topic| bytes(topic));
    let mut kept = 0;
    others.retain(|topic| {
        kept += bytes(topic);
        kept > budget
    });
    others
}

fn size(topic: &Candidate) -> u64 {
    topic.logged_bytes + topic.archived_bytes
}

/// Removes the topics that get little of the recent traffic for their size, smallest first, up to `budget`
/// bytes. A flood that is spread over many topics would otherwise make one of them the largest.
fn spare_quiet(topics: &mut Vec<&Candidate>, mut budget: u64) {
    let total: u64 = topics.iter().map(|topic| size(topic)).sum();
    let recent: u128 = topics.iter().map(|topic| u128::from(topic.recent_bytes)).sum();
    topics.sort_by_key(|topic| size(topic));
    topics.retain(|topic| {
        let is_quiet =
            2 * u128::from(topic.recent_bytes) * u128::from(total) < recent * u128::from(size(topic));
        let left = budget.checked_sub(size(topic)).filter(|_| is_quiet);
        budget = left.unwrap_or(budget);
        left.is_none()
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each topic is its name, its bytes in the log, and those in the archive. Capitals are promised. All are refused.
    fn victims(log_bytes: u64, topics: &[(char, u64, u64)]) -> String {
        let candidate = |&(name, logged_bytes, archived_bytes): &(char, _, _)| Candidate {
            name: name.into(),
            logged_bytes,
            archived_bytes,
            is_promised: name.is_uppercase(),
            is_refused: true,
            recent_bytes: logged_bytes / 4,
        };
        let log = LogSize { bytes: log_bytes, segment_bytes: 10, can_shrink: log_bytes > 20 };
        choose(&topics.iter().map(candidate).collect::<Vec<_>>(), log).into_iter().collect()
    }

    #[test]
    fn a_small_topic_is_not_cut_for_being_busy_beside_a_large_one() {
        let topics = [("archived", 1, 20), ("idle", 20, 0), ("large", 20, 0), ("small", 6, 1)].map(
            |(name, logged_bytes, archived_bytes)| Candidate {
                name: name.into(),
                logged_bytes,
                archived_bytes,
                ..Candidate::default()
            },
        );
        let log = LogSize { bytes: 200, segment_bytes: 10, can_shrink: true };
        let cut = crowding(&topics, &["archived", "large", "small"].map(String::from), log);
        assert_eq!(Vec::from_iter(cut), ["archived", "large"]);
    }

    #[test]
    fn only_what_fills_the_disk_is_cut() {
        assert_eq!(victims(100, &[('f', 60, 0), ('q', 35, 0)]), "f");
        assert_eq!(victims(100, &[('a', 48, 0), ('b', 45, 0), ('q', 1, 9)]), "ab");
        assert_eq!(
            victims(20, &[('P', 0, 200), ('f', 19, 0), ('q', 0, 12)]),
            "",
            "the flood is in the newest segments"
        );
        let wide: Vec<_> = ('a'..='h').map(|name| (name, 10, 0)).chain([('q', 0, 20)]).collect();
        assert_eq!(victims(80, &wide), "abcdefgh");
        assert_eq!(victims(100, &[('q', 20, 0)]), "", "the flooded topic was deleted");
        assert_eq!(victims(100, &[('P', 70, 0), ('q', 25, 0)]), "");
        assert_eq!(victims(20, &[('P', 19, 60), ('q', 0, 20)]), "");
        assert_eq!(victims(30, &[('P', 1, 70), ('f', 28, 0), ('q', 0, 6)]), "f");
        assert_eq!(victims(20, &[('f', 19, 0), ('q', 0, 2)]), "", "another program has filled the disk");
        assert_eq!(victims(20, &[('f', 19, 0), ('a', 0, 70), ('q', 0, 9)]), "a");
        assert_eq!(victims(30, &[('P', 10, 70), ('f', 19, 0), ('q', 0, 6)]), "f");
    }
}
