//! The writes of one entry, recorded so that they can be reported or undone.

use super::change::{Change, Entity};
use super::state::{State, Stored};
use shoal_model::store::command::{Command, ObjectKey};
use shoal_model::{Author, Meta, Timestamp, Version};
use std::sync::Arc;

/// An entry that is being applied. It changes the state in place, so that consecutive entries copy
/// each part of the state that they touch only once.
pub(crate) struct Transaction<'a> {
    pub(crate) state: &'a mut State,
    version: Version,
    pub(crate) time: Timestamp,
    pub(crate) author: Option<Arc<Author>>,
    /// The prior value of every touched object. An object that was touched several times appears
    /// several times.
    touched: Vec<(ObjectKey, Option<Entity>)>,
}

impl<'a> Transaction<'a> {
    pub(crate) fn new(state: &'a mut State, version: Version, command: &Command) -> Self {
        let time = command.time;
        let author = command.author.clone();
        Self { state, version, time, author, touched: Vec::new() }
    }

    /// Writes a new object.
    pub(crate) fn insert<T: Stored>(&mut self, mut object: T) {
        object.meta_mut().created_at = self.time;
        self.replace(object);
    }

    /// Writes a changed copy of a stored object.
    pub(crate) fn replace<T: Stored>(&mut self, mut object: T) {
        *object.meta_mut() =
            Meta { version: self.version, updated_at: self.time, ..*object.meta() };
        let key = object.key();
        let mut entity = object.into_entity();
        self.state.keep_stack(&mut entity);
        let before = self.state.put(entity);
        self.touched.push((key, before));
    }

    /// Changes an object in place. Does nothing if the object does not exist or the change has no
    /// effect.
    pub(crate) fn change<T: Stored>(&mut self, id: T::Id, change: impl FnOnce(&mut T)) {
        let Some(before) = T::table(self.state).get(id) else {
            return;
        };
        let mut object = T::clone(before);
        change(&mut object);
        if object != **before {
            self.replace(object);
        }
    }

    /// Whether this command has touched the object. Versions can't show that, because all commands
    /// of an entry share one version.
    pub(crate) fn has_touched(&self, key: ObjectKey) -> bool {
        self.touched.iter().any(|(touched, _)| *touched == key)
    }

    pub(crate) fn delete(&mut self, key: ObjectKey) {
        let before = self.state.delete(key);
        self.touched.push((key, before));
    }

    pub(crate) fn commit(mut self, changes: &mut Vec<Change>) {
        let originals = self.originals().into_iter().map(|(key, before)| Change {
            key,
            before,
            after: self.state.get(key),
            author: self.author.clone(),
        });
        changes
            .extend(originals.filter(|change| change.before.is_some() || change.after.is_some()));
    }

    /// Restores every touched object. All of them are deleted before any is restored. Otherwise, if
    /// a name moved from object A to object B, deleting B could free the name after A has got it
    /// back.
    pub(crate) fn undo(mut self) {
        let originals = self.originals();
        for (key, _) in &originals {
            self.state.delete(*key);
        }
        for original in originals.into_iter().filter_map(|(_, original)| original) {
            self.state.put(original);
        }
    }

    /// Every object that was touched, as it was before the entry, by key.
    fn originals(&mut self) -> Vec<(ObjectKey, Option<Entity>)> {
        let mut touched = std::mem::take(&mut self.touched);
        // The sort is stable and `dedup_by_key` keeps the first item of each key, which is the
        // original.
        touched.sort_by_key(|(key, _)| *key);
        touched.dedup_by_key(|(key, _)| *key);
        touched
    }
}
