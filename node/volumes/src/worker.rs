//! All jobs for one epoch of one volume.

use crate::context::{Context, CopyReport};
use crate::holdings::Holdings;
use crate::orders::{expects, has_copy, staging};
use crate::restore_test::RestoreTester;
use crate::{copies, former, holder, moving, target};
use futures_util::FutureExt as _;
use shoal_agent::EngineRuntime;
use shoal_model::OperationId;
use shoal_model::primitives::error::chain;
use shoal_model::rpc::Method;
use shoal_model::volume::DataSource;
use shoal_model::volume::feed::VolumeOrder;
use shoal_transport::RpcStream;
use tokio::sync::{Mutex, mpsc};

/// The streams that the primary node has opened to this node.
pub(crate) struct Inbox {
    pub(crate) files: Mutex<mpsc::Receiver<RpcStream>>,
    pub(crate) snapshots: Mutex<mpsc::Receiver<RpcStream>>,
}

/// Runs all jobs for the volume, until its order ends.
pub(crate) async fn run(
    context: Context,
    inbox: Inbox,
    holdings: Holdings,
    restore_tester: RestoreTester,
    runtime: EngineRuntime,
) {
    let (context, inbox, own) = (&context, &inbox, context.node_id);
    let is_holder = context.volume().node_id == own;
    let data = async {
        if context.volume().status.doubt.is_some() {
            // The cluster's record of this volume may be wrong, so the data is not marked, opened,
            // copied or removed.
            context.note_looked_at_data();
            if is_holder {
                context.insist(|| copies::report_sent(context).boxed()).await;
            }
        } else if context.volume().status.is_discarded {
            // The volume was discarded, so only the removal of its data remains to be reported.
            context.note_looked_at_data();
            former::tend(context).boxed().await;
        } else if is_holder {
            holder::activate(context).await;
            tokio::join!(holder::hold(context, &holdings).boxed(), former::tend(context).boxed());
        } else {
            former::tend(context).boxed().await;
        }
    };
    let staged = |order: &VolumeOrder| {
        // If the primary node converts its own data, it receives no stream from another node, so
        // that operation is left out here.
        let operation = staging(order, own)
            .filter(|operation| !is_holder || operation.source != DataSource::Holder);
        operation.map(|operation| (operation.id, operation.source.clone()))
    };
    let copied = |order: &VolumeOrder| Some(has_copy(order, own));
    let sent = |order: &VolumeOrder| expects(order, own, Method::VolumeSnapshot).then_some(());
    let verified =
        |order: &VolumeOrder| order.restore_test.as_ref().map(|restore_test| restore_test.id);
    let bound =
        |order: &VolumeOrder| has_copy(order, own).then(|| order.volume.status.binds.clone());
    let images =
        |order: &VolumeOrder| has_copy(order, own).then(|| order.volume.status.images.clone());
    tokio::join!(
        data,
        context.follow(images, |images| copies::fetch_images(context, &runtime, images).boxed()),
        context.follow(bound, |paths| copies::watch_binds(context, paths).boxed()),
        context.follow(verified, |_| restore_tester.test_restore(context).boxed()),
        context.follow(sent, |()| receive_snapshots(context, inbox).boxed()),
        context.follow(copied, |has_copy| keep_copy(context, has_copy).boxed()),
        context.follow(staged, |(id, source)| stage(context, inbox, id, source).boxed()),
    );
}

async fn keep_copy(context: &Context, has_copy: bool) {
    if has_copy {
        match copies::keep(context).await {}
    }
    context.report_copy(CopyReport::default());
    if context.volume().node_id != context.node_id {
        context.report(|report| report.shortage = None);
    }
}

async fn stage(context: &Context, inbox: &Inbox, operation: OperationId, source: DataSource) {
    if source == DataSource::Holder {
        moving::receive(context, operation, &mut *inbox.files.lock().await).await;
    } else {
        target::stage(context, operation, source).await;
    }
}

/// Receives on one stream at a time. The primary node opens a new one only after it has abandoned
/// the old one.
async fn receive_snapshots(context: &Context, inbox: &Inbox) {
    let mut streams = inbox.snapshots.lock().await;
    let mut next = streams.recv().await;
    while let Some(stream) = next {
        let receiving = async {
            if let Err(err) = copies::receive(context, stream).await {
                let volume = context.volume().name;
                tracing::debug!(volume, err = chain(&err), "a stream of snapshots ended");
            }
            std::future::pending().await
        };
        next = tokio::select! {
            next = streams.recv() => next,
            next = receiving => next,
        };
    }
}
