//! Tests of the key index, mostly against a list as the model.

use std::sync::Arc;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;
use crate::sim::SimDisk;
use crate::testing;

/// Every key ever put: key, offset, time.
type Model = Vec<(u32, u64, u64)>;

fn query(model: &Model, key: u32, max: usize, start_ms: u64, end_ms: u64) -> Vec<CommitlogOffset> {
    let is_match = |(k, _, time): &&(u32, u64, u64)| *k == key && (start_ms..=end_ms).contains(time);
    model.iter().rev().filter(is_match).map(|(_, offset, _)| CommitlogOffset(*offset)).take(max).collect()
}

fn check(index: &KeyIndex, model: &Model, rng: &mut StdRng) {
    for _ in 0..20 {
        let key = rng.random_range(0..400);
        let end = model.last().map_or(10, |(_, _, time)| *time);
        let (a, b) = (rng.random_range(0..=end), rng.random_range(0..=end));
        for (begin, end) in [(0, u64::MAX), (a.min(b), a.max(b))] {
            for max in [1, 64, 100_000] {
                let found = index.query("T", &key.to_string(), max, begin, end).unwrap();
                assert_eq!(
                    found,
                    query(model, key, max, begin, end),
                    "key {key}, {begin}..={end}, at most {max}"
                );
            }
        }
    }
}

#[test]
fn index_matches_the_model_across_restarts_and_truncations() {
    let mut rng = StdRng::seed_from_u64(testing::seed(5));
    let mut disk = SimDisk::new();
    let mut index = KeyIndex::open(Arc::new(disk.clone()), "/i").unwrap();
    let mut model = Model::new();
    let (mut offset, mut time) = (0, 1_000);
    for round in 0..12 {
        for _ in 0..rng.random_range(1_000..40_000) {
            offset += 100;
            time += rng.random_range(0..3);
            let first = rng.random_range(0..400);
            for key in [first, first + 1] {
                index.put("T", &key.to_string(), CommitlogOffset(offset), time);
                model.push((key, offset, time));
            }
        }
        assert_eq!(
            index.last_update(),
            LastUpdate { store_timestamp_ms: time, offset: CommitlogOffset(offset) }
        );
        check(&index, &model, &mut rng);
        if round % 2 == 0 {
            index.flush().unwrap();
        }
        if round % 3 == 2 {
            // Like a restart from a checkpoint: flush, then drop the later keys.
            index.flush().unwrap();
            let cut = model[rng.random_range(model.len() / 10 * 9..model.len())].1;
            disk = disk.crash(round);
            index = KeyIndex::open(Arc::new(disk.clone()), "/i").unwrap();
            check(&index, &model, &mut rng);
            index.truncate_to(CommitlogOffset(cut)).unwrap();
            model.retain(|(_, offset, _)| *offset < cut);
            offset = cut - 100;
            index.flush().unwrap();
            disk = disk.crash(round);
            index = KeyIndex::open(Arc::new(disk.clone()), "/i").unwrap();
            check(&index, &model, &mut rng);
        }
    }
    assert!(disk.list(std::path::Path::new("/i")).unwrap().len() > 3);
}

#[test]
fn a_full_disk_does_not_prevent_a_truncation() {
    // Within a full run, within the partial one, and beyond the last key.
    for end in [50, 120, 200] {
        let disk = SimDisk::new();
        let open = |disk: &SimDisk| KeyIndex::open_with(Arc::new(disk.clone()), "/i".into(), 100).unwrap();
        let keys = |index: &KeyIndex| index.query("T", "k", usize::MAX, 0, u64::MAX).unwrap().len() as u64;
        let index = open(&disk);
        for n in 0..150 {
            index.put("T", "k", CommitlogOffset(n), n);
            index.advance_covered(CommitlogOffset(n + 1));
        }
        index.flush().unwrap();
        disk.set_capacity(Some(0));
        let index = open(&disk);
        index.truncate_to(CommitlogOffset(end)).unwrap();
        assert_eq!(keys(&index), end.min(150));
        let crashed = open(&disk.crash(end));
        assert!(keys(&crashed) <= end && keys(&crashed) == crashed.covered().0);
    }
}

#[test]
fn a_crash_before_a_flush_keeps_all_that_was_flushed() {
    for seed in 0..30 {
        let disk = SimDisk::new();
        let index = KeyIndex::open(Arc::new(disk.clone()), "/i").unwrap();
        let put = |n: u64| index.put("T", &(n % 10).to_string(), CommitlogOffset(n), n);
        (0..1_000).for_each(put);
        index.flush().unwrap();
        (1_000..RUN_ENTRIES as u64 + 500).for_each(put); // replaces the flushed part by a full run
        let index = KeyIndex::open(Arc::new(disk.crash(seed)), "/i").unwrap();
        index.truncate_to(CommitlogOffset(1_000)).unwrap();
        assert_eq!(index.query("T", "3", usize::MAX, 0, u64::MAX).unwrap().len(), 100, "seed {seed}");
    }
}

#[test]
fn after_a_crash_all_keys_below_the_covered_end_are_there() {
    const RUN: u64 = 100;
    let open =
        |disk: &SimDisk| KeyIndex::open_with(Arc::new(disk.clone()), "/i".into(), RUN as usize).unwrap();
    let disk = SimDisk::new();
    let index = open(&disk);
    for n in 1..=12 * RUN {
        index.put("T", &(n % 10).to_string(), CommitlogOffset(n), n);
        index.advance_covered(CommitlogOffset(n + 1));
        if n % RUN == 7 {
            index.write_out().unwrap();
        }
        if n == 3 * RUN + 50 {
            index.flush().unwrap();
        }
    }
    let mut ends = std::collections::BTreeSet::new();
    for seed in 0..1000 {
        let index = open(&disk.crash(seed));
        let covered = index.covered().0;
        assert!(covered > 3 * RUN + 50, "flushed keys survive");
        let expected = (1..covered).filter(|n| n % 10 == 3).count();
        let found = index.query("T", "3", usize::MAX, 0, u64::MAX).unwrap();
        assert_eq!(
            found.iter().filter(|offset| offset.0 < covered).count(),
            expected,
            "seed {seed}: {covered}"
        );
        ends.insert(covered);
    }
    assert!(ends.len() > 4, "{ends:?}");
}

#[test]
fn trim_drops_whole_runs_and_clear_drops_everything() {
    let disk = SimDisk::new();
    let index = KeyIndex::open(Arc::new(disk.clone()), "/i").unwrap();
    for n in 0..3 * RUN_ENTRIES as u64 {
        index.put("T", &(n % 10).to_string(), CommitlogOffset(n), n);
    }
    let trim = |end: usize| {
        index.trim_below(CommitlogOffset(end as u64 + 7)).unwrap();
        let found = index.query("T", "3", usize::MAX, 0, u64::MAX).unwrap();
        assert!(found.iter().all(|offset| offset.0 >= end as u64));
        let left = (end as u64..3 * RUN_ENTRIES as u64).filter(|n| n % 10 == 3).count();
        assert_eq!(found.len(), left);
    };
    trim(RUN_ENTRIES); // from memory
    assert_eq!(index.backlog().bytes, (RUN_ENTRIES * ENTRY_BYTES) as u64);
    index.write_out().unwrap();
    assert_eq!(index.backlog(), Backlog::default());
    trim(2 * RUN_ENTRIES);
    assert_eq!(index.query("other", "3", 9, 0, u64::MAX).unwrap(), []);
    index.clear().unwrap();
    assert_eq!(index.query("T", "3", 9, 0, u64::MAX).unwrap(), []);
    assert_eq!(index.last_update(), LastUpdate::default());
}

#[test]
fn a_message_with_the_same_key_twice_is_found_once() {
    let index = KeyIndex::open(Arc::new(SimDisk::new()), "/i").unwrap();
    for offset in [5, 5, 9] {
        index.put("T", "k", CommitlogOffset(offset), 1);
    }
    assert_eq!(index.query("T", "k", 9, 0, 9).unwrap(), [CommitlogOffset(9), CommitlogOffset(5)]);
}

#[test]
fn a_search_of_many_topics_finds_every_match_or_reports_its_cut() {
    let index = KeyIndex::open_with(Arc::new(SimDisk::new()), "/i".into(), 1_000).unwrap();
    let topics: Vec<_> = (0..50).map(|n| format!("topic-{n}")).collect();
    for n in 0..5_500_u64 {
        index.put(&topics[n as usize % 50], &format!("key-{:03}", n % 101), CommitlogOffset(n), n);
        if n == 3_500 {
            index.write_out().unwrap(); // leaves three runs in files, and the rest in memory
        }
    }
    for count in [1, 7, 50] {
        let terms = || topics[..count].iter().map(|topic| (topic.as_str(), "key-007"));
        let one_by_one = terms().flat_map(|(topic, key)| index.query(topic, key, 999, 0, u64::MAX).unwrap());
        let mut offsets: Vec<_> = one_by_one.collect();
        offsets.sort_unstable_by_key(|offset| std::cmp::Reverse(*offset));
        assert!(!offsets.is_empty());
        let all = index.search(terms(), 999, || true).unwrap();
        assert_eq!(all, Candidates { offsets: offsets.clone(), cut_at: None });
        for cut in [index.search(terms(), offsets.len() - 1, || true), index.search(terms(), 999, || false)] {
            let Candidates { offsets: found, cut_at } = cut.unwrap();
            let above = offsets.iter().copied().filter(|offset| *offset >= cut_at.unwrap());
            assert_eq!(found, above.collect::<Vec<_>>());
        }
    }
}

#[test]
fn light_queues_match_the_model_across_restarts_and_damage_is_an_error() {
    let (mut rng, disk) = (StdRng::seed_from_u64(testing::seed(7)), Arc::new(SimDisk::new()));
    let open = || KeyIndex::open_with(Arc::<SimDisk>::clone(&disk), "/index".into(), 1_500).unwrap();
    let find = |index: &KeyIndex, name: &str, mut range: Range<CommitlogOffset>| {
        let mut offsets = Vec::new();
        while !range.is_empty() {
            let found = index.find_light(NameHash::of(name), range.clone())?;
            offsets.extend(found.offsets);
            range.start = found.end;
        }
        io::Result::Ok(offsets)
    };
    let (mut index, mut model) = (open(), Vec::new());
    for at in 1..4_000 {
        let (name, offsets) = (rng.random_range(0..50).to_string(), light::format_offsets(&[at, at]));
        let text = format!("INNER_MULTI_DISPATCH\u{1}all,{name}\u{2}INNER_MULTI_QUEUE_OFFSET\u{1}{offsets}");
        let unit = testing::unit("T", 0, b"", &text, 0);
        index.put_message(&protocol::message::parse(&unit).unwrap(), CommitlogOffset(at));
        model.push((name.clone(), CommitlogOffset(at)));
        if at % 1_300 == 0 {
            index.flush().unwrap();
            index = open();
            assert_eq!(index.last_update().store_timestamp_ms >> 63, 0);
        }
        for name in ["all", &name].into_iter().filter(|_| at % 40 == 0) {
            let from = rng.random_range(0..at);
            let range = CommitlogOffset(from)..CommitlogOffset(rng.random_range(from..at + 2));
            let expected =
                model.iter().filter(|(other, at)| (name == "all" || name == other) && range.contains(at));
            assert_eq!(
                find(&index, name, range.clone()).unwrap(),
                expected.map(|(_, at)| *at).collect::<Vec<_>>()
            );
        }
    }
    let path = index.state.lock().runs[0].path().to_owned();
    (500..1_500).step_by(100).for_each(|entry| disk.corrupt(&path, entry * ENTRY_BYTES));
    assert!(find(&index, "all", CommitlogOffset(0)..CommitlogOffset(1_000)).is_err());
}

#[test]
fn a_list_of_keys_hashes_like_each_key_by_itself() {
    let stored =
        testing::unit("T", 0, b"", "UNIQ_KEY\u{1}u v\u{2}KEYS\u{1} a  订单 😀 order-123456789 \u{2}", 0);
    let hashes: Vec<_> = hashes_of("T", &protocol::message::parse(&stored).unwrap()).collect();
    assert_eq!(hashes, ["u v", "a", "订单", "😀", "order-123456789"].map(|key| hash("T", key)));
}
