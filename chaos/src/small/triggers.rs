//! Detects the conditions that trigger a schedule's events.

use super::contact::Reign;
use super::schedule::Trigger;
use crate::engine::Container;
use crate::world::World;
use shoal_model::{NodeState, TaskId, TaskState};
use shoal_rules::task::in_rotation;
use shoal_store::State;
use std::collections::BTreeSet;

/// A trigger that holds, with its node and its task.
type Fact = (Trigger, Option<u64>, Option<TaskId>);

#[derive(Debug, Default)]
pub(super) struct Triggers {
    facts: BTreeSet<Fact>,
    reign: Option<Reign>,
}

impl Triggers {
    /// Returns what has happened since the last call, each with the node that it is about.
    pub(super) fn news(
        &mut self,
        world: &World,
        state: &State,
        running: &[(u64, Container)],
        reign: Option<Reign>,
    ) -> Vec<(Trigger, Option<u64>)> {
        let mut facts = BTreeSet::new();
        for (node, container) in running {
            let task = state.task(container.task_id);
            let holding = [
                (Trigger::TaskStarted, true),
                (Trigger::TaskReady, task.is_some_and(|task| in_rotation(state, task))),
                (Trigger::TaskUnwanted, task.is_none_or(|task| task.desired > TaskState::Running)),
                (Trigger::TaskSignalled, container.execution.is_some_and(|it| it.is_signalled())),
            ];
            let holding = holding.into_iter().filter(|(_, holds)| *holds);
            facts.extend(holding.map(|(it, _)| (it, Some(*node), Some(container.task_id))));
        }
        let mut news = Vec::new();
        for (number, _) in world.machines() {
            let Some(node) = world.node_id(number).and_then(|id| state.node(id)) else { continue };
            let down = (Trigger::NodeDown, Some(number), None);
            match (node.status.state, self.facts.contains(&down)) {
                (NodeState::Ready, true) => news.push((Trigger::NodeReady, Some(number))),
                (NodeState::Down, _) | (_, true) => drop(facts.insert(down)),
                (_, false) => {}
            }
        }
        news.extend(facts.difference(&self.facts).map(|(trigger, node, _)| (*trigger, *node)));
        self.facts = facts;
        if reign.is_some() && std::mem::replace(&mut self.reign, reign) != reign {
            news.push((Trigger::LeaderChanged, None));
        }
        news
    }
}
