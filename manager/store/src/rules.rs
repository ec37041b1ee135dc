//! Creating, updating and removing objects: the steps common to all object kinds, and the extra
//! rules of each kind.
//!
//! The order of the checks decides which rejection an entry gets, so it must be the same in every
//! version.

use super::state::{State, Stored};
use super::transaction::Transaction;
use shoal_model::store::command::{ObjectKey, Rejection};
use shoal_model::{Author, Version};
use std::sync::Arc;

/// The validation rules specific to one kind of object. Keys, versions and unique names are checked
/// for every kind.
pub(crate) trait Rules: Stored {
    /// Returns why the object may not replace `before`, if an immutable field differs.
    fn forbidden_change(&self, _before: &Self) -> Option<&'static str> {
        None
    }

    /// Checks the object against the rest of the store. `before` is `None` for a new object.
    fn check(&self, _state: &State, _before: Option<&Self>) -> Result<(), Rejection> {
        Ok(())
    }

    /// Checks an update against the writes that the same command has already made in the
    /// transaction.
    fn check_update(
        &self,
        _transaction: &Transaction<'_>,
        _before: &Self,
    ) -> Result<(), Rejection> {
        Ok(())
    }

    /// The objects that are removed in the same entry when this object replaces `before`. Their own
    /// removal rules are not checked.
    fn ended_by_update(&self, _state: &State, _before: &Self) -> Vec<ObjectKey> {
        Vec::new()
    }

    /// Saves memory by replacing large parts of the object with shared references to equal values
    /// already in the store.
    fn share_memory(&mut self, _state: &State, _before: Option<&Self>) {}

    /// Assigns the next version number to the object, if its kind has numbered versions.
    fn number(&mut self, _state: &State, _before: Option<&Self>) {}

    /// Records the user who writes the object as its author, if its kind tracks authors.
    fn sign(&mut self, _author: &Arc<Author>, _before: Option<&Self>) {}

    /// Returns the reason why the object can't be removed now, if any.
    fn removal_obstacle(&self, _state: &State) -> Option<&'static str> {
        None
    }

    /// Clears the references of other objects to this one, just before it is removed.
    fn release(&self, _transaction: &mut Transaction<'_>) {}
}

impl Transaction<'_> {
    pub(crate) fn create<T: Rules>(&mut self, object: &T) -> Result<(), Rejection> {
        if T::table(self.state).get(object.id()).is_some() {
            return Err(Rejection::Exists(object.key()));
        }
        let object = checked_copy(self, object, None)?;
        self.insert(object);
        Ok(())
    }

    pub(crate) fn update<T: Rules>(&mut self, object: &T) -> Result<(), Rejection> {
        let key = object.key();
        let before: &T = T::table(self.state).get(object.id()).ok_or(Rejection::NotFound(key))?;
        check_version(key, object.meta().version, before.meta().version)?;
        if let Some(reason) = object.forbidden_change(before) {
            return Err(invalid(key, reason));
        }
        let mut object = checked_copy(self, object, Some(before))?;
        object.check_update(self, before)?;
        *object.meta_mut() = *before.meta();
        let ended = object.ended_by_update(self.state, before);
        self.replace(object);
        for key in ended {
            self.delete(key);
        }
        Ok(())
    }

    pub(crate) fn remove<T: Rules>(
        &mut self,
        key: ObjectKey,
        version: Option<Version>,
    ) -> Result<(), Rejection> {
        let object = Arc::clone(T::table(self.state).by_key(key).ok_or(Rejection::NotFound(key))?);
        if let Some(expected) = version {
            check_version(key, expected, object.meta().version)?;
        }
        if let Some(reason) = object.removal_obstacle(self.state) {
            return Err(invalid(key, reason));
        }
        object.release(self);
        self.delete(key);
        Ok(())
    }
}

fn checked_copy<T: Rules>(
    transaction: &Transaction<'_>,
    object: &T,
    before: Option<&T>,
) -> Result<T, Rejection> {
    let state: &State = transaction.state;
    if let Some(name) = object.unique_name()
        && let Some(holder) = T::table(state).by_name(name)
        && holder.id() != object.id()
    {
        return Err(Rejection::NameTaken {
            kind: T::KIND.to_owned(),
            name: name.text.to_owned(),
            holder: holder.key().id_text(),
        });
    }
    object.check(state, before)?;
    let mut object = object.clone();
    object.share_memory(state, before);
    object.number(state, before);
    if let Some(author) = &transaction.author {
        object.sign(author, before);
    }
    Ok(object)
}

pub(crate) fn check_version(
    key: ObjectKey,
    expected: Version,
    found: Version,
) -> Result<(), Rejection> {
    if expected == found {
        return Ok(());
    }
    Err(Rejection::Stale { key, expected, found })
}

pub(crate) fn invalid(key: ObjectKey, reason: impl ToString) -> Rejection {
    Rejection::Invalid { key, reason: reason.to_string() }
}

pub(crate) fn within<E>(
    key: ObjectKey,
    bytes: Result<usize, E>,
    bytes_max: usize,
) -> Result<(), Rejection> {
    match bytes {
        Ok(bytes) if bytes <= bytes_max => Ok(()),
        Ok(bytes) => {
            Err(invalid(key, format!("its spec is {bytes} bytes; at most {bytes_max} are allowed")))
        }
        Err(_) => Err(invalid(key, "its spec can't be encoded")),
    }
}
