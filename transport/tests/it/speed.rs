//! Many calls, and large frames. The times are only printed.

use crate::fixture::{DEADLINE, Manager, ask, client, loopback};
use shoal_model::NodeRole;
use shoal_model::rpc::Method;
use shoal_transport::{Connector, Endpoint, EndpointOptions, Expect, IdentityHandle, call};
use std::time::Instant;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_calls_are_answered_one_by_one_and_together() {
    const CALLS: u32 = 500;
    const TOGETHER: u32 = 64;
    let manager = Manager::start();
    let caller = client(Some(manager.cluster.identity(20, NodeRole::Manager)));
    let one = || async {
        let answer: u64 =
            call(&caller, manager.addr, Expect::AnyManager, Method::Control, &1u64, DEADLINE)
                .await
                .unwrap();
        assert_eq!(answer, 41);
    };
    one().await;
    let started = Instant::now();
    for _ in 0..CALLS {
        one().await;
    }
    let each = started.elapsed() / CALLS;
    let started = Instant::now();
    for _ in 0..CALLS / TOGETHER {
        futures_util::future::join_all((0..TOGETHER).map(|_| one())).await;
    }
    let together = started.elapsed() / (CALLS / TOGETHER * TOGETHER);
    println!("one by one {each:?}, {TOGETHER} together {together:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_frame_arrives_whole() {
    let manager = Manager::start();
    let caller = client(Some(manager.cluster.identity(20, NodeRole::Manager)));
    let mut stream = caller.open(manager.addr, Expect::AnyManager, Method::Session).await.unwrap();
    let large = "shoal ".repeat(2 << 20);
    let started = Instant::now();
    stream.send(&large).await.unwrap();
    assert_eq!(stream.recv::<String>().await.unwrap().unwrap(), large);
    println!("12 MiB there and back in {:?}", started.elapsed());
}

#[tokio::test]
async fn an_unread_answer_holds_up_no_other_question() {
    let manager = Manager::start();
    let identity = IdentityHandle::new(Some(manager.cluster.identity(20, NodeRole::Manager)));
    let mut options = EndpointOptions::outgoing();
    options.manager.window_bytes = 64 << 10;
    let caller = Endpoint::bind(loopback(), identity, options).unwrap().for_questions();
    let mut unread = caller.open(manager.addr, Expect::AnyManager, Method::Session).await.unwrap();
    unread.send(&"x".repeat(100_000)).await.unwrap();
    for _ in 0..100 {
        ask(&caller, manager.addr, Method::Control).await.unwrap();
    }
}
