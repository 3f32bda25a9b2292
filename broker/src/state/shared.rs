//! Tables that can be copied in no time: the copy and the original share what neither has changed.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A large table. A change after a copy was taken copies only what it touches, however many rows there are: entries are applied on
/// the raft thread, which has no time for more. It is written as a `BTreeMap` is.
pub(super) type Table<K, V> = imbl::OrdMap<K, V>;

/// Drops the rows that `keep` is false of.
pub(super) fn retain<K: Ord + Clone, V: Clone>(table: &mut Table<K, V>, keep: impl Fn(&K, &V) -> bool) {
    let removed: Vec<K> =
        table.iter().filter(|(key, row)| !keep(key, row)).map(|(key, _)| key.clone()).collect();
    for key in &removed {
        table.remove(key);
    }
}

/// A small table, or one row of a large one. What a checkpoint holds on to while it is written, and `apply` goes on changing. The first change after a copy was
/// taken copies all of it; none does while no copy is there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shared<T>(Arc<T>);

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: Clone> DerefMut for Shared<T> {
    fn deref_mut(&mut self) -> &mut T {
        Arc::make_mut(&mut self.0)
    }
}

impl<T: Serialize> Serialize for Shared<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Shared<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(deserializer).map(|table| Self(Arc::new(table)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clone_is_unaffected_by_later_writes() {
        let mut table = Shared(Arc::new(vec![1]));
        let copy = table.clone();
        assert!(Arc::ptr_eq(&table.0, &copy.0));
        table.push(2);
        assert_eq!((&*table, &*copy), (&vec![1, 2], &vec![1]));
    }

    #[test]
    fn table_serializes_like_a_btree_map() {
        let rows = || (0..100).map(|n| (format!("row {n}"), n));
        let (large, small): (Table<String, i32>, std::collections::BTreeMap<_, _>) =
            (rows().collect(), rows().collect());
        assert_eq!(serde_json::to_string(&large).unwrap(), serde_json::to_string(&small).unwrap());
        let mut even = large.clone();
        retain(&mut even, |_, n| n % 2 == 0);
        assert_eq!((even.len(), large.len()), (50, 100));
    }
}
