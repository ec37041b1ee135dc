//! Tests of the volume feed with the real loops, over in-memory streams.

use crate::context::Context;
use crate::loops::volume_stream::serve;
use crate::testing::{CountingIds, LocalConsensus, ManualClock};
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::volume::feed::{Held, Progress, VolumeOrders, VolumeReport};
use shoal_model::volume::{DataSource, Step};
use shoal_model::{NodeId, OperationId, Timestamp, Volume, VolumeId, testing};
use shoal_store::Store;
use shoal_store::consensus::Consensus as _;
use shoal_transport::RpcStream;
use std::sync::Arc;
use std::time::Duration;

const VOLUME: VolumeId = VolumeId::from_bits(7);
const MOVE: OperationId = OperationId::from_bits(8);
const HOLDER: NodeId = NodeId::from_bits(1);
const TARGET: NodeId = NodeId::from_bits(2);
const STRANGER: NodeId = NodeId::from_bits(3);

#[tokio::test(start_paused = true)]
async fn a_node_hears_of_its_own_volumes_and_is_believed_about_its_own_part() {
    let context = leader().await;
    let [mut holder, mut target, mut stranger] =
        [HOLDER, TARGET, STRANGER].map(|id| open(&context, id));
    assert_eq!(orders(&mut stranger).await.volumes, []);
    assert_eq!(orders(&mut holder).await.volumes.len(), 1);
    let staged = VolumeReport { operation: Some((MOVE, Progress::Staged)), ..report(1 << 30) };
    let failed = VolumeReport {
        operation: Some((MOVE, Progress::Failed("x".to_owned()))),
        ..report(1 << 30)
    };
    let before = context.store.view().version();
    tell(&mut stranger, failed.clone()).await;
    tell(&mut target, VolumeReport { epoch: 2, ..failed }).await;
    tell(&mut holder, VolumeReport { held: None, ..staged.clone() }).await;
    assert_eq!(context.store.view().version(), before);
    tell(&mut target, staged).await;
    let status = stored(&context).status;
    assert_eq!((status.size_bytes, status.operation.unwrap().step), (None, Step::Finishing));
    let reason = format!("\x1b[2J{}", "x".repeat(100_000));
    tell(
        &mut holder,
        VolumeReport { operation: Some((MOVE, Progress::Failed(reason))), ..report(1) },
    )
    .await;
    let error = stored(&context).status.last_operation.unwrap().error.unwrap();
    assert!(error.len() < 2_000 && !error.contains('\x1b'));
    while !orders(&mut target).await.volumes.is_empty() {}
}

#[tokio::test(start_paused = true)]
async fn small_changes_are_not_written_and_a_flood_is_held_to_the_budget() {
    let context = leader().await;
    let mut holder = open(&context, HOLDER);
    let version = || context.store.view().version().0;
    tell(&mut holder, report(1 << 30)).await;
    let before = version();
    tell(&mut holder, report((1 << 30) + (1 << 20))).await;
    assert_eq!(version(), before);
    for round in 0..4_000 {
        holder.send(&vec![report((round % 2) << 30)]).await.unwrap();
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    tell(&mut holder, report(1 << 40)).await;
    assert!((1_000..2_500).contains(&(version() - before)), "{}", version() - before);
    assert_eq!(stored(&context).status.size_bytes, Some(1 << 40));
}

#[tokio::test(start_paused = true)]
async fn a_manager_that_leads_no_more_ends_its_feeds_and_opens_none() {
    let context = leader().await;
    let mut holder = open(&context, HOLDER);
    orders(&mut holder).await;
    context.cancel.cancel();
    assert!(!matches!(holder.recv::<VolumeOrders>().await, Ok(Some(_))));
    rest().await;
    let refusal = open(&context, HOLDER).recv::<Result<(), RpcError>>().await.unwrap().unwrap();
    assert_eq!(refusal.unwrap_err().code, ErrorCode::NotLeader);
}

/// A leader with three nodes, and a volume whose move has just begun.
async fn leader() -> Context {
    let store = Store::new();
    let clock = Arc::new(ManualClock::new(Timestamp(1)));
    let consensus = Arc::new(LocalConsensus::new(store.clone(), clock.clone()));
    let mut volume =
        Volume { materialized: true, ..Volume::new(VOLUME, "data".to_owned(), HOLDER) };
    volume.status.operation = Some(shoal_rules::data::volumes::changes::operation(
        MOVE,
        DataSource::Holder,
        TARGET,
        Timestamp(1),
    ));
    let nodes =
        [HOLDER, TARGET, STRANGER].map(|id| Object::Node(Box::new(testing::ready_node(id))));
    let objects = nodes.into_iter().chain([Object::Volume(Box::new(volume))]);
    consensus.propose(objects.map(StoreAction::Create).collect()).await.unwrap();
    let context = Context::new(store, consensus, clock, Arc::new(CountingIds::default()));
    drop(shoal_spawn::spawn(crate::loops::run_all(context.clone())));
    rest().await;
    context
}

fn open(context: &Context, node_id: NodeId) -> RpcStream {
    let (near, far) = tokio::io::duplex(1 << 20);
    let [near, far] = [near, far].map(|end| {
        let (read, write) = tokio::io::split(end);
        RpcStream::new(Box::new(read), Box::new(write))
    });
    let context = context.clone();
    drop(shoal_spawn::spawn(async move { drop(serve(&context, node_id, far).await) }));
    near
}

async fn orders(stream: &mut RpcStream) -> VolumeOrders {
    tokio::time::timeout(Duration::from_secs(5), stream.recv()).await.unwrap().unwrap().unwrap()
}

async fn tell(stream: &mut RpcStream, report: VolumeReport) {
    stream.send(&vec![report]).await.unwrap();
    rest().await;
}

/// Waits until all other tokio tasks are idle, because only then does the paused clock advance.
async fn rest() {
    tokio::time::sleep(Duration::from_millis(500)).await;
}

fn report(size_bytes: u64) -> VolumeReport {
    let held = Some(Held { size_bytes: Some(size_bytes), ..Held::default() });
    VolumeReport {
        volume_id: VOLUME,
        epoch: 1,
        held,
        copy_age: None,
        copy_epoch: None,
        copy_problem: None,
        operation: None,
        former: Vec::new(),
        copy_snapshots: Vec::new(),
        restore_test: None,
        shortage: None,
        missing_bind: None,
        is_copy_damaged: false,
        copy_serial: None,
        newer_copy: None,
        images: Vec::new(),
        image_problem: None,
    }
}

fn stored(context: &Context) -> Volume {
    Volume::clone(context.store.view().volume(VOLUME).unwrap())
}
