//! The changes that an entry made, for watchers.

use shoal_model::store::command::{Object, ObjectKey};
use shoal_model::store::object::StoreObject;
use shoal_model::{Author, Meta, Node, Task, Volume};
use std::sync::Arc;

macro_rules! entities {
    ($($kind:ident $(($($field:ident: $id:ty),+))? = $type:ty, $one:ident, $all:ident;)*) => {
        /// A stored object of any kind, shared with the state that it came from.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum Entity {
            $($kind(Arc<$type>),)*
        }

        impl Entity {
            /// Returns the object's kind and id.
            pub fn key(&self) -> ObjectKey {
                match self {
                    $(Self::$kind(object) => StoreObject::key(&**object),)*
                }
            }

            /// Returns the object's version and timestamps.
            pub fn meta(&self) -> &Meta {
                match self {
                    $(Self::$kind(object) => object.meta(),)*
                }
            }

            /// A copy as an [`Object`], as entries and snapshots carry it.
            pub fn to_object(&self) -> Object {
                match self {
                    $(Self::$kind(object) => Object::$kind(Box::new(<$type>::clone(object))),)*
                }
            }
        }

        impl From<Object> for Entity {
            fn from(object: Object) -> Self {
                match object {
                    $(Object::$kind(object) => Self::$kind(Arc::from(object)),)*
                }
            }
        }
    };
}

shoal_model::with_object_kinds!(entities);

impl Entity {
    /// The task, if it is one.
    pub fn as_task(&self) -> Option<&Arc<Task>> {
        if let Self::Task(task) = self { Some(task) } else { None }
    }

    /// The volume, if it is one.
    pub fn as_volume(&self) -> Option<&Arc<Volume>> {
        if let Self::Volume(volume) = self { Some(volume) } else { None }
    }

    /// The node, if it is one.
    pub fn as_node(&self) -> Option<&Arc<Node>> {
        if let Self::Node(node) = self { Some(node) } else { None }
    }
}

/// Kind of a [`Change`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeKind {
    /// The object is new.
    Created,
    /// The object existed before the change.
    Updated,
    /// The object no longer exists.
    Removed,
}

/// One object before and after an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub key: ObjectKey,
    /// `None` if the object is new.
    pub before: Option<Entity>,
    /// `None` if the object was deleted.
    pub after: Option<Entity>,
    /// The user who asked for the change. `None` if the cluster acted automatically.
    pub author: Option<Arc<Author>>,
}

impl Change {
    /// Created, updated or removed.
    pub const fn kind(&self) -> ChangeKind {
        match (&self.before, &self.after) {
            (None, _) => ChangeKind::Created,
            (Some(_), Some(_)) => ChangeKind::Updated,
            (Some(_), None) => ChangeKind::Removed,
        }
    }

    /// Returns the object after the change, or before it if the object was deleted.
    pub fn newest(&self) -> Option<&Entity> {
        self.after.as_ref().or(self.before.as_ref())
    }
}
