//! Applying entries: each one atomically, with the same result on every manager.

use super::change::Change;
use super::state::State;
use super::transaction::Transaction;
use shoal_model::store::command::{Command, Object, ObjectKey, Outcome, Rejection, StoreAction};
use shoal_model::{Node, Version};

impl State {
    /// Applies one command. If the command is rejected, only [`State::version`] changes.
    pub fn apply(&mut self, index: u64, command: &Command) -> (Outcome, Vec<Change>) {
        let mut changes = Vec::new();
        let outcome = self.apply_beside(index, command, &mut changes);
        (outcome, changes)
    }

    /// Like [`State::apply`], but appends to `changes`, which collects the changes of several
    /// commands.
    pub(crate) fn apply_beside(
        &mut self,
        index: u64,
        command: &Command,
        changes: &mut Vec<Change>,
    ) -> Outcome {
        let version = Version(index);
        let feature_level = self.feature_level;
        let had_records = self.records_stacks();
        let mut transaction = Transaction::new(self, version, command);
        let result = command.actions.iter().try_for_each(|action| transaction.perform(action));
        let outcome = match result {
            Ok(()) => {
                transaction.commit(changes);
                Outcome::Applied { version }
            }
            Err(rejection) => {
                transaction.undo();
                self.feature_level = feature_level;
                Outcome::Rejected(rejection)
            }
        };
        if !had_records && self.records_stacks() {
            self.record_all_stacks();
        }
        self.version = version;
        outcome
    }
}

impl Transaction<'_> {
    fn perform(&mut self, action: &StoreAction) -> Result<(), Rejection> {
        match action {
            StoreAction::Create(object) => self.create_any(object),
            StoreAction::Update(object) => self.update_any(object),
            StoreAction::Remove { key, version } => self.remove_any(*key, *version),
            StoreAction::Assign { task_id, version, node_id, new_volumes, endpoints } => {
                self.assign(*task_id, *version, *node_id, new_volumes, endpoints)
            }
            StoreAction::SetDesired { task_id, desired } => self.set_desired(*task_id, *desired),
            StoreAction::GiveUp { task_id } => self.give_up(*task_id),
            StoreAction::SetTaskStatus { task_id, status } => {
                self.set_task_status(*task_id, status);
                Ok(())
            }
            StoreAction::SetNodeStatus { node_id, status, description } => {
                self.set_node_status(*node_id, status, description.as_deref());
                Ok(())
            }
            StoreAction::SetNodeRole { node_id, role, manager } => {
                self.set_node_role(*node_id, *role, manager.as_ref())
            }
            StoreAction::SetNodeHold { node_id, until } => {
                self.change(*node_id, |node: &mut Node| node.hold_until = *until);
                Ok(())
            }
            StoreAction::SetVolumesMaterialized { node_id, names } => {
                self.set_volumes_materialized(*node_id, names);
                Ok(())
            }
            StoreAction::SetNodeMesh { node_id, mesh } => self.set_node_mesh(*node_id, *mesh),
            StoreAction::UseJoinToken { role } => self.use_join_token(*role),
            StoreAction::RaiseFeatureLevel(level) => {
                self.state.feature_level = self.state.feature_level.max(*level);
                Ok(())
            }
        }
    }
}

macro_rules! dispatch {
    ($($kind:ident $(($($field:ident: $id:ty),+))? = $type:ty, $one:ident, $all:ident;)*) => {
        impl Transaction<'_> {
            fn create_any(&mut self, object: &Object) -> Result<(), Rejection> {
                match object {
                    $(Object::$kind(object) => self.create::<$type>(object),)*
                }
            }

            fn update_any(&mut self, object: &Object) -> Result<(), Rejection> {
                match object {
                    $(Object::$kind(object) => self.update::<$type>(object),)*
                }
            }

            fn remove_any(&mut self, key: ObjectKey, version: Option<Version>) -> Result<(), Rejection> {
                match key {
                    $(ObjectKey::$kind { .. } => self.remove::<$type>(key, version),)*
                }
            }
        }
    };
}

shoal_model::with_object_kinds!(dispatch);
