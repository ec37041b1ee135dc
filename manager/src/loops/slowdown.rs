//! Slows heartbeats down as the cluster grows, so that the leader gets about a thousand a second at
//! most.
//!
//! The slowdown factor is stored, because a new leader must apply the timeouts that the old leader
//! has sent to the nodes.

use crate::runner::Reconciler;
use shoal_model::Cluster;
use shoal_model::cluster::SLOWDOWN_MAX;
use shoal_model::store::command::{Object, StoreAction};
use shoal_rules::{IdSource, Moment, Pass};
use shoal_store::{Change, State};
use std::time::Duration;

/// A cluster with up to this many nodes uses its configured times. Beyond that, the times double
/// whenever the node count doubles.
const NODES_AT_FULL_RATE: usize = 500;

/// The leader's loop that sets [`Cluster::slowdown`].
#[derive(Debug, Default)]
pub(crate) struct SlowdownLoop {
    /// When this leader last changed the factor.
    changed_at: Duration,
}

fn slowdown_for(nodes: usize) -> u32 {
    let factor = nodes.div_ceil(NODES_AT_FULL_RATE).next_power_of_two();
    u32::try_from(factor).map_or(SLOWDOWN_MAX, |it| it.min(SLOWDOWN_MAX))
}

impl Reconciler for SlowdownLoop {
    const NAME: &'static str = "slowdown";

    fn reset(&mut self, _: &State) {}

    fn note(&mut self, _: &Change, _: &State) {}

    fn plan(&mut self, state: &State, now: Moment, _: &dyn IdSource) -> Pass {
        let mut pass = Pass::default();
        let Some(cluster) = state.cluster() else { return pass };
        // Nodes that have never connected, or have been gone for long, must not slow down the
        // heartbeats of a small cluster.
        let present = state.slowdown();
        let nodes = state.nodes_present_len();
        let mut next = slowdown_for(nodes);
        if next <= present {
            // The margin of a tenth keeps the factor from flapping when a few nodes come and go.
            if slowdown_for(nodes + nodes / 10) >= present {
                return pass;
            }
            // A node learns the new period with its next heartbeat. Until then it keeps its old
            // period, which is within the new node timeout if the factor is halved once, but not if
            // it is halved twice.
            let due = self.changed_at + cluster.heartbeats().down_limit * 2;
            if now.elapsed < due {
                pass.wake_after(due - now.elapsed);
                return pass;
            }
            next = present / 2;
        }
        self.changed_at = now.elapsed;
        let mut cluster = Cluster::clone(cluster);
        cluster.set_slowdown(next, now.wall);
        pass.actions.push(StoreAction::Update(Object::Cluster(Box::new(cluster))));
        pass
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::store::command::{Command, ObjectKey};
    use shoal_model::{Node, NodeId, Timestamp, testing};

    struct NoIds;

    impl IdSource for NoIds {
        fn bits(&self) -> u128 {
            unreachable!("the loop makes no objects")
        }
    }

    #[derive(Default)]
    struct Fixture {
        state: State,
        slowdown: SlowdownLoop,
    }

    impl Fixture {
        fn apply(&mut self, action: StoreAction) {
            let command = Command { time: Timestamp(1), author: None, actions: vec![action] };
            self.state.apply(self.state.version().0 + 1, &command);
        }

        /// The factor after a pass at second `at`, with that many nodes.
        fn settle(&mut self, nodes: usize, at: u32) -> u32 {
            let id = |number: usize| NodeId::from_bits(number as u128 + 1);
            for number in self.state.nodes_len()..nodes {
                let node =
                    Node { description: Some(Default::default()), ..testing::node(id(number)) };
                self.apply(StoreAction::Create(Object::Node(Box::new(node))));
            }
            for number in nodes..self.state.nodes_len() {
                self.apply(StoreAction::Remove { key: ObjectKey::Node(id(number)), version: None });
            }
            assert_eq!(self.state.nodes_len(), nodes);
            let wall = Timestamp::from_seconds(at.into());
            let elapsed = Duration::from_secs(at.into());
            let pass =
                self.slowdown.plan(&self.state, Moment { wall, elapsed, since_jump: None }, &NoIds);
            pass.actions.into_iter().for_each(|action| self.apply(action));
            self.state.slowdown()
        }
    }

    #[test]
    fn heartbeats_slow_down_at_once_and_speed_up_step_by_step() {
        let mut fixture = Fixture::default();
        fixture.apply(StoreAction::Create(Object::Cluster(Box::new(testing::cluster(
            Default::default(),
        )))));
        for (nodes, at, slowdown) in [
            (500, 0, 1),
            (501, 1, 2),
            (480, 100, 2),
            (1_001, 101, 4),
            (5, 102, 4),
            (5, 125, 2),
            (5, 126, 2),
            (5, 137, 1),
        ] {
            assert_eq!(fixture.settle(nodes, at), slowdown, "{nodes} nodes at {at} s");
        }
        // A node that was cut off at 124 s still uses the earlier fence timeout of 60 s.
        let fence = |at| {
            fixture.state.cluster().unwrap().longest_fence_timeout(Timestamp::from_seconds(at))
        };
        assert_eq!([fence(184).as_secs(), fence(300).as_secs()], [60, 15]);
        assert_eq!(slowdown_for(100_000), SLOWDOWN_MAX);
        for number in 5..600 {
            let never_came =
                Node { description: None, ..testing::node(NodeId::from_bits(number + 1)) };
            fixture.apply(StoreAction::Create(Object::Node(Box::new(never_came))));
        }
        assert_eq!(fixture.settle(600, 400), 1);
    }
}
