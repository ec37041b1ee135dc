//! Which step comes next, from the store and the membership.

use super::rejoin::replacement;
use super::{RETRY_PERIOD, RoleManager, Step, raise_step, steps};
use crate::ca_server::new_node;
use crate::context::Context;
use crate::testing::{Applied, CountingIds, LocalConsensus, ManualClock};
use shoal_model::cluster::level::{self, BASELINE, HOLD_LABEL};
use shoal_model::cluster::node::{ManagerStatus, NodeDescription, NodeState};
use shoal_model::store::command::{Command, Object, Outcome, StoreAction};
use shoal_model::{Availability, Node, NodeId, NodeRole, RaftNodeId, Timestamp};
use shoal_model::{ServiceId, ServiceSpec, testing};
use shoal_rules::Failure;
use shoal_store::consensus::{Consensus as _, Member, ProposeError};
use shoal_store::{State, Store, role_now};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

const ADDR: SocketAddr =
    SocketAddr::V4(std::net::SocketAddrV4::new(std::net::Ipv4Addr::LOCALHOST, 2377));

/// Builds a state with nodes 1, 2…, one per letter. The letter is the requested role (`m` or `w`),
/// in upper case if the node has a Raft id.
fn state(nodes: &str) -> State {
    let actions = nodes
        .chars()
        .zip(1_u64..)
        .map(|(letter, number)| StoreAction::Create(Object::Node(Box::new(node(letter, number)))));
    let command = Command { time: Timestamp(1), author: None, actions: actions.collect() };
    let mut state = State::new();
    state.apply(1, &command);
    state
}

fn node(letter: char, number: u64) -> Node {
    let role = if letter.eq_ignore_ascii_case(&'m') { NodeRole::Manager } else { NodeRole::Worker };
    let id = NodeId::from_bits(number.into());
    let mut node = new_node(id, [0; 32], role, Availability::Active);
    node.manager = letter
        .is_ascii_uppercase()
        .then_some(ManagerStatus { raft_id: RaftNodeId(number), addr: ADDR });
    node
}

/// Builds Raft members 1, 2…, one per letter: `v` for a voter, `d` for an unreachable voter, `l`
/// for a learner, and `-` for no member.
fn members(text: &str) -> Vec<Member> {
    text.chars()
        .zip(1_u64..)
        .filter(|(letter, _)| *letter != '-')
        .map(|(letter, number)| Member {
            raft_id: RaftNodeId(number),
            node_id: NodeId::from_bits(number.into()),
            addr: ADDR,
            key: Some([0; 32]),
            voter: letter != 'l',
            leader: number == 1,
            reachable: letter != 'd',
        })
        .collect()
}

fn check(nodes: &str, raft: &str, expected: &str) {
    assert_eq!(next_steps(&state(nodes), &members(raft)), expected, "{nodes} {raft}");
}

fn next_steps(state: &State, members: &[Member]) -> String {
    let found: Vec<_> = steps(state, members, NodeId::from_bits(1))
        .iter()
        .map(|step| match step {
            Step::Add { raft_id, .. } => format!("add {raft_id}"),
            Step::HandOver => "hand over".to_owned(),
            Step::Remove { raft_id, .. } => format!("remove {raft_id}"),
            Step::Forget { node_id, .. } => format!("forget {}", node_id.bits()),
            Step::Wait { node_id, .. } => format!("wait {}", node_id.bits()),
            Step::Raise(level) => format!("raise {level}"),
            Step::Rotate(_) => "rotate".to_owned(),
        })
        .collect();
    found.join(", ")
}

#[test]
fn each_pass_takes_the_next_step() {
    check("MMM", "vvv", "");
    check("Mm", "v-", "");
    check("MM", "v-", "add 2");
    check("MM", "vl", "add 2");
    check("MWM", "vvv", "remove 2");
    check("MWM", "v-v", "forget 2");
    check("WMM", "vvv", "hand over");
    check("W", "v", "wait 1");
    check("MWM", "vvd", "wait 2");
    check("MMW", "vvd", "remove 3");
    check("MWW", "vvv", "remove 2");
    check("M", "vv", "remove 2");
}

/// A cluster whose managers ask for new Raft ids.
struct Healing {
    state: State,
    members: Vec<Member>,
    now: Timestamp,
}

impl Healing {
    fn new(nodes: &str, raft: &str, level: u32) -> Self {
        let mut it = Self { state: state(nodes), members: members(raft), now: Timestamp(1) };
        let cluster =
            shoal_model::Cluster { last_raft_id: 9, ..testing::cluster(Default::default()) };
        let cluster = StoreAction::Create(Object::Cluster(Box::new(cluster)));
        assert!(it.apply(vec![cluster, StoreAction::RaiseFeatureLevel(level)]));
        it
    }

    fn apply(&mut self, actions: Vec<StoreAction>) -> bool {
        let command = Command { time: self.now, author: None, actions };
        let index = self.state.version().0 + 1;
        matches!(self.state.apply(index, &command).0, Outcome::Applied { .. })
    }

    fn node(&self, number: u128) -> &Node {
        self.state.node(NodeId::from_bits(number)).unwrap()
    }

    fn raft_id(&self, number: u128) -> RaftNodeId {
        self.node(number).manager.as_ref().unwrap().raft_id
    }

    fn plan(&self, number: u128, old: RaftNodeId) -> Result<Vec<StoreAction>, Failure> {
        replacement(&self.state, &self.members, (NodeId::from_bits(number), old), self.now)
    }

    fn refusal(&self, number: u128) -> String {
        self.plan(number, self.raft_id(number)).unwrap_err().error.message
    }

    fn replace(&mut self, number: u128) {
        assert!(self.apply(self.plan(number, self.raft_id(number)).unwrap()));
    }

    /// The node's present id becomes a voter in the place of its former one.
    fn catch_up(&mut self, number: u128) {
        self.members[number as usize - 1].raft_id = self.raft_id(number);
    }
}

#[test]
fn a_replaced_member_leaves_before_its_successor_joins() {
    let mut it = Healing::new("MWM", "vvd", level::FEATURE_LEVEL);
    it.replace(3);
    assert_eq!(it.plan(3, RaftNodeId(3)), Ok(Vec::new()), "a repeated request changes nothing");
    assert_eq!(next_steps(&it.state, &it.members), "remove 3");
    assert_eq!(next_steps(&it.state, &members("vv-")), "add 10, remove 2");
}

#[test]
fn one_manager_heals_at_a_time_unless_it_takes_too_long() {
    let mut it = Healing::new("MMMMM", "vvvdd", level::V0_2);
    let racing = it.plan(5, RaftNodeId(5)).unwrap();
    it.replace(4);
    assert!(!it.apply(racing));
    assert!(it.refusal(5).contains("must be replaced first"));
    it.catch_up(4);
    it.replace(5);
    assert!(it.refusal(4).contains("must be replaced first"));
    it.now = Timestamp::from_unix(Duration::from_secs(601));
    it.replace(4);
}

#[test]
fn a_disk_gets_three_new_logs_in_a_day_and_an_id_without_a_vote_does_not_count() {
    let mut it = Healing::new("MMM", "vvd", level::V0_2);
    for _ in 0..3 {
        it.replace(3);
        it.replace(3);
        it.catch_up(3);
    }
    assert!(it.refusal(3).contains("disk should be replaced"));
    it.now = Timestamp::from_unix(Duration::from_secs(25 * 3_600));
    it.replace(3);
    assert_eq!(it.node(3).logs_replaced_at, [it.now]);
}

#[test]
fn no_log_is_replaced_while_an_older_manager_may_lead_or_during_a_demotion() {
    assert!(Healing::new("MMM", "vvd", BASELINE).refusal(3).contains("needs feature level"));
    assert!(Healing::new("MMW", "vvd", level::V0_2).refusal(3).contains("being demoted"));
}

#[tokio::test(start_paused = true)]
async fn a_failed_step_is_retried_while_other_objects_keep_changing() {
    let store = Store::new();
    let clock = Arc::new(ManualClock::default());
    let consensus = Arc::new(LocalConsensus::new(store.clone(), clock.clone()));
    let create = async |object| consensus.propose(vec![StoreAction::Create(object)]).await.unwrap();
    create(Object::Node(Box::new(node('M', 1)))).await;
    create(Object::Node(Box::new(node('W', 2)))).await;
    consensus.fail_next(ProposeError::NotLeader { leader: None }, Applied::No);
    let ids = Arc::new(CountingIds::default());
    let context = Context::new(store.clone(), consensus.clone(), clock, ids);
    let roles = RoleManager::new(context, NodeId::from_bits(1));
    let busy = async {
        for number in 1..=10 {
            tokio::time::sleep(RETRY_PERIOD / 3).await;
            let spec = ServiceSpec { name: format!("s{number}"), ..ServiceSpec::default() };
            let service = testing::service(ServiceId::from_bits(number), spec);
            create(Object::Service(Box::new(service))).await;
        }
    };
    tokio::select! {
        () = roles.run() => {}
        () = busy => {}
    }
    assert_eq!(store.view().node(NodeId::from_bits(2)).unwrap().manager, None);
}

#[test]
fn a_manager_stays_one_until_it_is_out_of_raft() {
    assert_eq!(role_now(&node('m', 1)), NodeRole::Manager);
    assert_eq!(role_now(&node('W', 1)), NodeRole::Manager);
    assert_eq!(role_now(&node('w', 1)), NodeRole::Worker);
}

#[test]
fn the_level_rises_with_the_last_node_unless_it_is_held() {
    const NEXT: u32 = BASELINE + 1;
    let at = |letter, number, feature_level_max| {
        let hostname = format!("host{number}");
        let description = NodeDescription { hostname, feature_level_max, ..Default::default() };
        Node { description: Some(description), ..node(letter, number) }
    };
    let check = |worker: Node, rises: bool, advice: &str| {
        let nodes = [at('M', 1, NEXT), worker];
        let warning = level::warning(&nodes.each_ref(), BASELINE).unwrap_or_default();
        assert!(warning.ends_with(advice) && warning.is_empty() == advice.is_empty(), "{warning}");
        let actions = nodes.map(|node| StoreAction::Create(Object::Node(Box::new(node)))).to_vec();
        let mut state = State::new();
        state.apply(1, &Command { time: Timestamp(1), author: None, actions });
        assert_eq!(raise_step(&state, NEXT), rises.then_some(Step::Raise(NEXT)));
    };
    check(at('w', 2, BASELINE), false, "upgrade or remove `host2`");
    check(at('w', 2, NEXT + 1), true, "upgrade or remove `host1`");
    let mut held = at('w', 2, NEXT);
    held.spec.labels.insert(HOLD_LABEL.to_owned(), String::new());
    check(held, false, "--label-rm shoal.hold-feature-level host2`");
    let mut joining = node('w', 2);
    check(joining.clone(), false, "");
    joining.status.state = NodeState::Down;
    check(joining, true, "");
}
