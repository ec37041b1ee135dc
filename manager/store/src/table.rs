//! The objects of one kind, by id and by name.

use super::indexes::Indexes;
use imbl::OrdMap;
use shoal_model::NodeId;
use shoal_model::secret::SecretKind;
use shoal_model::store::object::{ObjectKey, StoreObject};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Defines the secondary indexes of a kind of object: every lookup other than by id.
pub(crate) trait Indexed: StoreObject {
    /// The name that no other object of the kind may have.
    fn unique_name(&self) -> Option<Name<'_>> {
        None
    }

    fn add_to(&self, _indexes: &mut Indexes) {}

    /// Undoes [`Self::add_to`].
    fn remove_from(&self, _indexes: &mut Indexes) {}

    /// Whether both versions have the same entries in [`Indexes`]. This only saves work: `false` is
    /// always correct.
    fn indexed_like(&self, _before: &Self) -> bool {
        false
    }
}

/// A name, with the scope in which it is unique.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name<'a> {
    scope: Scope,
    pub(crate) text: &'a str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    Cluster,
    Node(NodeId),
    Kind(SecretKind),
}

impl<'a> Name<'a> {
    pub(crate) const fn in_cluster(text: &'a str) -> Self {
        Self { scope: Scope::Cluster, text }
    }

    pub(crate) const fn on_node(node: NodeId, text: &'a str) -> Self {
        Self { scope: Scope::Node(node), text }
    }

    pub(crate) const fn among(kind: SecretKind, text: &'a str) -> Self {
        Self { scope: Scope::Kind(kind), text }
    }

    fn to_key(self) -> (Scope, String) {
        (self.scope, self.text.to_owned())
    }
}

/// The objects of one kind. The maps are persistent, so a clone costs O(1).
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Table<T: Indexed> {
    objects: OrdMap<T::Id, Arc<T>>,
    /// The name index. It stores keys instead of typed ids, so that all kinds share one
    /// instantiation of the map type.
    names: OrdMap<(Scope, String), ObjectKey>,
}

impl<T: Indexed> Default for Table<T> {
    fn default() -> Self {
        Self { objects: OrdMap::new(), names: OrdMap::new() }
    }
}

impl<T: Indexed> Table<T> {
    pub(crate) fn get(&self, id: T::Id) -> Option<&Arc<T>> {
        self.objects.get(&id)
    }

    pub(crate) fn by_key(&self, key: ObjectKey) -> Option<&Arc<T>> {
        self.get(T::id_in(key)?)
    }

    pub(crate) fn by_name(&self, name: Name<'_>) -> Option<&Arc<T>> {
        self.by_key(*self.names.get(&name.to_key())?)
    }

    /// The objects whose names are scoped to `node`, by name.
    pub(crate) fn named_on(&self, node: NodeId) -> impl Iterator<Item = &Arc<T>> {
        self.names
            .range(Name::on_node(node, "").to_key()..)
            .take_while(move |((scope, _), _)| *scope == Scope::Node(node))
            .filter_map(|(_, key)| self.by_key(*key))
    }

    pub(crate) fn range(&self, ids: RangeInclusive<T::Id>) -> impl Iterator<Item = &Arc<T>> {
        self.objects.range(ids).map(|(_, object)| object)
    }

    pub(crate) fn values(&self) -> impl DoubleEndedIterator<Item = &Arc<T>> {
        self.objects.values()
    }

    pub(crate) fn into_values(self) -> impl Iterator<Item = Arc<T>> {
        self.objects.into_iter().map(|(_, object)| object)
    }

    pub(crate) fn len(&self) -> usize {
        self.objects.len()
    }

    /// Adds or replaces an object, and returns the replaced one. The caller has checked that its
    /// name is free.
    pub(crate) fn put(&mut self, object: &Arc<T>, indexes: &mut Indexes) -> Option<Arc<T>> {
        let replaced = self.objects.insert(object.id(), Arc::clone(object));
        if let Some(before) = &replaced {
            if object.unique_name() == before.unique_name() && object.indexed_like(before) {
                return replaced;
            }
            self.unindex(before, indexes);
        }
        if let Some(name) = object.unique_name() {
            self.names.insert(name.to_key(), object.key());
        }
        object.add_to(indexes);
        replaced
    }

    pub(crate) fn remove(&mut self, key: ObjectKey, indexes: &mut Indexes) -> Option<Arc<T>> {
        let object = self.objects.remove(&T::id_in(key)?)?;
        self.unindex(&object, indexes);
        Some(object)
    }

    fn unindex(&mut self, object: &T, indexes: &mut Indexes) {
        if let Some(name) = object.unique_name() {
            self.names.remove(&name.to_key());
        }
        object.remove_from(indexes);
    }
}
