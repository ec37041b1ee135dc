//! Runs the builder for a job.

use super::export::Export;
use super::job::Job;
use super::progress::{Display, ranges};
use super::session::Session;
use crate::error::ApiError;
use crate::state::Api;
use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use shoal_build::{Build, BuildError, BuildOptions, Built, Context, ContextSource};
use shoal_dockerfile::Finding;
use shoal_transport::grpc::{Channel, Result};
use shoal_tree::budget::Budget;
use std::sync::Arc;
use tokio::sync::mpsc;

/// The job's session; `None` if its client has named none.
pub(crate) async fn session(api: &Api, job: &Arc<Job>) -> Result<Option<Session>> {
    if job.order.session.is_empty() {
        return Ok(None);
    }
    let channel = job.unless_cancelled(api.buildkit.sessions.wait_for(&job.order.session)).await?;
    Ok(Some(Session { channel: Channel::clone(&channel), job: Arc::clone(job) }))
}

/// Adds what the job's session and exports decide.
pub(crate) fn complete(
    options: &mut BuildOptions,
    job: &Job,
    session: Option<Session>,
) -> Result<()> {
    let exports = Export::all(&job.order)?;
    let names = Export::local_names(&exports);
    options.form = Export::form(&exports)?;
    options.attest.has_files = exports.iter().any(Export::takes_files);
    options.unlisted = names.is_none();
    options.names = names.unwrap_or_default();
    options.budget = Budget::until(job.cancel.clone());
    options.client = session.map(|session| Arc::new(session) as _);
    Ok(())
}

/// Receives and reads the Dockerfile of a job that came by gRPC.
pub(crate) async fn receive(
    api: &Api,
    job: &Arc<Job>,
    (source, mut options): (ContextSource, BuildOptions),
) -> Result<(Build, Display)> {
    complete(&mut options, job, session(api, job).await?)?;
    prepare(job, Box::pin(async { Ok((api.builder.receive(source, &options).await?, options)) }))
        .await
}

/// Waits for a Dockerfile, and reads it.
pub(crate) async fn prepare(
    job: &Arc<Job>,
    receiving: BoxFuture<'_, Result<(Context, BuildOptions), BuildError>>,
) -> Result<(Build, Display)> {
    let received = async { Ok(receiving.await.map_err(ApiError::from)?) };
    let (context, options) = job.unless_cancelled(received).await?;
    let mut display =
        Display::new(job, context.dockerfile_name.clone(), context.dockerfile.clone());
    let build = Build::new(context, options).await.map_err(|err| display.fail(&err))?;
    Ok((build, display))
}

/// `--check`: the metadata of its result.
pub(crate) async fn check(
    api: &Api,
    job: &Job,
    (build, display): (Build, Display),
) -> Result<Vec<(&'static str, String)>> {
    let findings = async { Ok(api.builder.check(&build, true).await.map_err(ApiError::from)?) };
    let findings = job.unless_cancelled(findings).await?;
    let warning = |one: &Finding| json!({ "ruleName": one.rule, "url": one.url(), "detail": one.detail, "location": { "ranges": ranges(one.lines) } });
    let report = json!({ "warnings": findings.iter().map(warning).collect::<Value>(), "sources": [display.source()] });
    Ok(vec![
        ("result.json", format!("{report:#}")),
        ("result.statuscode", u8::from(!findings.is_empty()).to_string()),
    ])
}

/// Ends only after its containers have, so the future must not be dropped.
pub(crate) async fn build(
    api: &Api,
    job: &Job,
    (build, mut display): (Build, Display),
) -> Result<Built> {
    // An error that prevents the check also fails the build, which reports it in the affected step.
    if let Some(Ok(findings)) =
        job.cancel.run_until_cancelled(api.builder.check(&build, false)).await
    {
        display.warn_of(&findings);
    }
    let (sink, mut events) = mpsc::channel(1);
    let showing = async {
        while let Some(event) = events.recv().await {
            display.show(event);
        }
    };
    let (built, ()) = tokio::join!(api.builder.run(build, sink, &job.cancel), showing);
    built.map_err(|err| display.fail(&err))
}
