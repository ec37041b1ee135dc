//! Queries to scripted nodes, on a paused clock.

use super::nodes::pipe;
use super::{Directory, Location, Nodes, OtherNodes, OwnNode, answer};
use crate::rpc::{Connector, Expect, TransportError};
use crate::stream::{RpcStream, StreamError};
use async_trait::async_trait;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use shoal_model::NodeId;
use shoal_model::rpc::query::NodeQuery;
use shoal_model::rpc::{ErrorCode, Method, RpcError};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The port at which the scripted node can't be reached. In these tests, a port's number chooses
/// how the node behaves.
const UNREACHABLE: u16 = 1;
const SLOW: u16 = 2;
const HOSTILE: u16 = 3;
const HONEST: u16 = 4;

const OWN: NodeId = NodeId::from_bits(1);
const OTHER: Option<NodeId> = Some(NodeId::from_bits(2));

/// A question whose answer is the number of the port that has answered.
struct Which<const IS_REPEATABLE: bool>;

impl<const IS_REPEATABLE: bool> NodeQuery for Which<IS_REPEATABLE> {
    const METHOD: Method = Method::NetCheck;
    const IS_REPEATABLE: bool = IS_REPEATABLE;
    type Request = ();
    type Frame = u16;
    type Answer = u16;

    fn deadline(&self) -> Duration {
        Duration::from_secs(3)
    }

    fn asks_down_node(&self) -> bool {
        false
    }

    fn request(&self) {}

    fn check(&self, port: u16) -> Result<u16, RpcError> {
        Ok(port)
    }
}

async fn serve(port: u16, stream: RpcStream) -> Result<(), StreamError> {
    let work = async move |()| match port {
        SLOW => {
            tokio::time::sleep(Duration::from_secs(60)).await;
            Ok(port)
        }
        HOSTILE => Err(RpcError::new(ErrorCode::Internal, "\x1b[2J".repeat(10_000))),
        _ => Ok(port),
    };
    answer::<Which<true>>(stream, work).await
}

/// A scripted cluster in which the other node has these ports, and this node responds slowly. The
/// lock is held during a dial.
struct Script(Vec<u16>, tokio::sync::Mutex<()>);

impl Directory for Script {
    fn locate(&self, _: NodeId, _: bool) -> Result<Location, RpcError> {
        let addrs = self.0.iter().map(|port| ([127, 0, 0, 1], *port).into()).collect();
        Ok(Location { addrs, expect: Expect::AnyNode })
    }
}

impl OwnNode for Script {
    fn serve(&self, _: Method, stream: RpcStream) -> BoxFuture<'_, Result<(), StreamError>> {
        Box::pin(serve(SLOW, stream))
    }
}

#[async_trait]
impl Connector for Script {
    async fn open(
        &self,
        addr: SocketAddr,
        _: Expect,
        _: Method,
    ) -> Result<RpcStream, TransportError> {
        let _dialling = self.1.lock().await;
        tokio::task::yield_now().await;
        if addr.port() == UNREACHABLE {
            return Err(TransportError::TimedOut { addr, limit: Duration::ZERO });
        }
        let [ours, theirs] = pipe();
        shoal_spawn::spawn(serve(addr.port(), theirs));
        Ok(ours)
    }
}

fn nodes(ports: &[u16]) -> Nodes {
    let script = Arc::new(Script(ports.to_vec(), tokio::sync::Mutex::default()));
    let others =
        OtherNodes { directory: script.clone(), calls: script.clone(), long_calls: script.clone() };
    Nodes { own_id: Some(OWN), own: script, others: Some(others), share: None }
}

#[tokio::test(start_paused = true)]
async fn a_question_goes_to_the_next_address_unless_it_was_sent_and_must_not_be_repeated() {
    assert_eq!(nodes(&[UNREACHABLE, HONEST]).ask(OTHER, &Which::<false>).await, Ok(HONEST));
    assert_eq!(nodes(&[SLOW, HONEST]).ask(OTHER, &Which::<true>).await, Ok(HONEST));
    let late = nodes(&[SLOW, HONEST]).ask(OTHER, &Which::<false>).await.unwrap_err();
    assert_eq!(late.message, "the node did not respond within 3 s");
}

#[tokio::test(start_paused = true)]
async fn the_beginning_of_a_stream_has_a_deadline() {
    let opened = nodes(&[UNREACHABLE, HONEST]).open_confirmed(OTHER, Which::<true>).await;
    assert_eq!(opened.unwrap().0, HONEST);
    assert!(nodes(&[SLOW]).open_confirmed(OTHER, Which::<true>).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn this_node_answers_without_a_manager_and_without_a_deadline() {
    let worker = Nodes { others: None, ..nodes(&[]) };
    assert_eq!(worker.ask(None, &Which::<true>).await, Ok(SLOW));
    assert_eq!(worker.open_confirmed(Some(OWN), Which::<true>).await.unwrap().0, SLOW);
    assert!(worker.ask(OTHER, &Which::<true>).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_nodes_error_is_final_and_bounded_and_can_not_drive_a_terminal() {
    let err = nodes(&[HOSTILE, HONEST]).ask(OTHER, &Which::<true>).await.unwrap_err();
    assert!(err.message.len() <= 1_024 && !err.message.contains('\x1b'));
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_pauses_during_its_dial_holds_up_no_other() {
    let nodes = nodes(&[HONEST]);
    let mut paused = Box::pin(nodes.open(OTHER, Which::<true>));
    assert!(paused.as_mut().now_or_never().is_none());
    assert_eq!(nodes.ask(OTHER, &Which::<true>).await, Ok(HONEST));
}
