//! A map keyed by task id that uses little memory while it has few tasks. Most services have only a
//! few tasks, and there may be very many services.

use shoal_model::TaskId;
use std::collections::BTreeMap;

/// Maximum number of tasks in a sorted list; more are kept in a tree.
const LISTED_MAX: usize = 32;

#[derive(Debug, Clone)]
pub(crate) enum TaskMap<T> {
    /// Sorted by id.
    List(Vec<(TaskId, T)>),
    Tree(BTreeMap<TaskId, T>),
}

impl<T> Default for TaskMap<T> {
    fn default() -> Self {
        Self::List(Vec::new())
    }
}

impl<T> TaskMap<T> {
    pub(crate) fn get(&self, id: TaskId) -> Option<&T> {
        match self {
            Self::List(list) => {
                let place = list.binary_search_by_key(&id, |(id, _)| *id).ok()?;
                Some(&list[place].1)
            }
            Self::Tree(tree) => tree.get(&id),
        }
    }

    /// Adds a task or replaces its value.
    pub(crate) fn insert(&mut self, id: TaskId, value: T) {
        let list = match self {
            Self::List(list) => list,
            Self::Tree(tree) => {
                tree.insert(id, value);
                return;
            }
        };
        match list.binary_search_by_key(&id, |(id, _)| *id) {
            Ok(place) => list[place].1 = value,
            Err(_) if list.len() == LISTED_MAX => {
                let listed = std::mem::take(list).into_iter();
                *self = Self::Tree(listed.chain([(id, value)]).collect());
            }
            Err(place) => {
                if list.is_empty() {
                    // Without this, the first insertion would allocate space for four entries.
                    list.reserve_exact(1);
                }
                list.insert(place, (id, value));
            }
        }
    }

    pub(crate) fn remove(&mut self, id: TaskId) -> Option<T> {
        match self {
            Self::List(list) => {
                let place = list.binary_search_by_key(&id, |(id, _)| *id).ok()?;
                Some(list.remove(place).1)
            }
            Self::Tree(tree) => tree.remove(&id),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Self::List(list) => list.is_empty(),
            Self::Tree(tree) => tree.is_empty(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn behaves_as_a_tree(steps in proptest::collection::vec((0u128..60, any::<bool>()), 0..300)) {
            let mut map = TaskMap::default();
            let mut tree = BTreeMap::new();
            for (step, (number, insert)) in steps.into_iter().enumerate() {
                let id = TaskId::from_bits(number);
                if insert {
                    map.insert(id, step);
                    tree.insert(id, step);
                } else {
                    prop_assert_eq!(map.remove(id), tree.remove(&id));
                }
                prop_assert_eq!(map.get(id), tree.get(&id));
                prop_assert_eq!(map.is_empty(), tree.is_empty());
            }
            for number in 0..60 {
                let id = TaskId::from_bits(number);
                prop_assert_eq!(map.get(id), tree.get(&id));
            }
        }
    }
}
