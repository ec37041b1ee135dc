//! A persistent map with a secondary index, so that records can be found by a second key without a
//! full scan.

use crate::codec::ord_map;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

/// A record of an [`IndexedMap`].
pub trait Indexed: Clone {
    type Id: Ord + Copy + fmt::Debug;
    /// The secondary key. Several records may have the same one.
    type Key: Ord + Copy + fmt::Debug;

    fn id(&self) -> Self::Id;

    /// The secondary keys of this record.
    fn keys(&self) -> impl Iterator<Item = Self::Key>;
}

/// Records by their ids. It is read, compared and encoded as a plain map. It hands out no mutable
/// reference to a record, so its index can't become stale.
#[derive(Clone)]
pub struct IndexedMap<R: Indexed> {
    records: OrdMap<R::Id, R>,
    /// A stored id is never `None`. `None` is used only as the lower bound when searching for a
    /// key's entries.
    index: OrdSet<(R::Key, Option<R::Id>)>,
}

impl<R: Indexed> IndexedMap<R> {
    /// Adds a record, or replaces the one with its id.
    pub fn insert(&mut self, record: R) {
        let id = record.id();
        if !self.records.get(&id).is_some_and(|old| old.keys().eq(record.keys())) {
            self.remove(&id);
            for key in record.keys() {
                self.index.insert((key, Some(id)));
            }
        }
        self.records.insert(id, record);
    }

    /// Removes and returns the record with this id, if it exists.
    pub fn remove(&mut self, id: &R::Id) -> Option<R> {
        let record = self.records.remove(id)?;
        for key in record.keys() {
            self.index.remove(&(key, Some(*id)));
        }
        Some(record)
    }

    /// The records that have `key`, in the order of their ids.
    pub fn with_key(&self, key: R::Key) -> impl Iterator<Item = &R> {
        let first: (R::Key, Option<R::Id>) = (key, None);
        let entries = self.index.range(first..).take_while(move |entry| entry.0 == key);
        entries.filter_map(|entry| self.records.get(entry.1.as_ref()?))
    }

    /// The records that have at least one secondary key. A record appears once for each of its
    /// keys.
    pub fn with_any_key(&self) -> impl Iterator<Item = &R> {
        self.index.iter().filter_map(|entry| self.records.get(entry.1.as_ref()?))
    }
}

impl<R: Indexed> std::ops::Deref for IndexedMap<R> {
    type Target = OrdMap<R::Id, R>;

    fn deref(&self) -> &Self::Target {
        &self.records
    }
}

impl<R: Indexed> Default for IndexedMap<R> {
    fn default() -> Self {
        Self { records: OrdMap::new(), index: OrdSet::new() }
    }
}

impl<R: Indexed> FromIterator<R> for IndexedMap<R> {
    fn from_iter<I: IntoIterator<Item = R>>(records: I) -> Self {
        let mut map = Self::default();
        for record in records {
            map.insert(record);
        }
        map
    }
}

impl<R: Indexed + PartialEq> PartialEq for IndexedMap<R> {
    fn eq(&self, other: &Self) -> bool {
        self.records == other.records
    }
}

impl<R: Indexed + Eq> Eq for IndexedMap<R> {}

impl<R: Indexed + fmt::Debug> fmt::Debug for IndexedMap<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.records, f)
    }
}

impl<R> Serialize for IndexedMap<R>
where
    R: Indexed + Serialize,
    R::Id: Serialize,
{
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        ord_map::serialize(&self.records, serializer)
    }
}

impl<'de, R> Deserialize<'de> for IndexedMap<R>
where
    R: Indexed + Deserialize<'de>,
    R::Id: Deserialize<'de>,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let records: OrdMap<R::Id, R> = ord_map::deserialize(deserializer)?;
        let mut index = OrdSet::new();
        for (id, record) in &records {
            for key in record.keys() {
                index.insert((key, Some(*id)));
            }
        }
        Ok(Self { records, index })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    struct Record(u8, Vec<u8>);

    impl Indexed for Record {
        type Id = u8;
        type Key = u8;

        fn id(&self) -> u8 {
            self.0
        }

        fn keys(&self) -> impl Iterator<Item = u8> {
            self.1.iter().copied()
        }
    }

    fn ids(map: &IndexedMap<Record>, key: u8) -> Vec<u8> {
        map.with_key(key).map(Record::id).collect()
    }

    #[test]
    fn the_index_follows_every_change_and_comes_back_from_the_bytes() {
        let records = [Record(3, vec![7, 8]), Record(1, vec![7]), Record(2, Vec::new())];
        let mut map = IndexedMap::from_iter(records);
        assert_eq!([6, 7, 8].map(|key| ids(&map, key)), [vec![], vec![1, 3], vec![3]]);
        map.insert(Record(3, vec![6]));
        map.insert(Record(2, vec![7]));
        map.remove(&1);
        map.insert(Record(1, Vec::new()));
        let read: IndexedMap<Record> = codec::decode(&codec::encode(&map).unwrap()).unwrap();
        assert_eq!(read, map);
        for map in [map, read] {
            assert_eq!([6, 7, 8].map(|key| ids(&map, key)), [vec![3], vec![2], vec![]]);
            assert_eq!(map.with_any_key().count(), 2);
        }
    }
}
