//! Runs the builder for a job.

use super::export::Export;
use super::job::Job;
use super::progress::Display;
use super::session::Session;
use super::state::Service;
use crate::builder::Build;
use crate::context::{Context, ContextSource};
use crate::error::BuildError;
use crate::finish::Built;
use crate::options::BuildOptions;
use crate::source_info::{Range, SourceInfo};
use futures_util::future::BoxFuture;
use serde::Serialize;
use shoal_buildkit::grpc::{Channel, Result};
use shoal_dockerfile::Finding;
use shoal_tree::budget::Budget;
use std::sync::Arc;
use tokio::sync::mpsc;

/// Returns the job's session, or `None` if the client's request names no session.
pub async fn session(service: &Service, job: &Arc<Job>) -> Result<Option<Session>> {
    if job.request.session.is_empty() {
        return Ok(None);
    }
    let channel = job.unless_cancelled(service.sessions.wait_for(&job.request.session)).await?;
    Ok(Some(Session { channel: Channel::clone(&channel), job: Arc::clone(job) }))
}

/// Fills in the build options that depend on the job's session and exports.
pub fn complete(options: &mut BuildOptions, job: &Job, session: Option<Session>) -> Result<()> {
    let exports = Export::all(&job.request)?;
    let names = Export::local_names(&exports);
    options.form = Export::form(&exports)?;
    options.attest.has_files = exports.iter().any(Export::takes_files);
    options.pushes = exports.iter().any(Export::pushes);
    options.unlisted = names.is_none();
    options.names = names.unwrap_or_default();
    options.budget = Budget::until(job.cancel.clone());
    options.client = session.map(|session| Arc::new(session) as _);
    Ok(())
}

/// Receives and parses the Dockerfile of a job that was submitted over gRPC.
pub(crate) async fn receive(
    service: &Service,
    job: &Arc<Job>,
    (source, mut options): (ContextSource, BuildOptions),
) -> Result<(Build, Display)> {
    complete(&mut options, job, session(service, job).await?)?;
    prepare(
        job,
        Box::pin(async { Ok((service.builder.receive(source, &options).await?, options)) }),
    )
    .await
}

/// Waits until the Dockerfile has been received, and parses it.
pub async fn prepare(
    job: &Arc<Job>,
    receiving: BoxFuture<'_, Result<(Context, BuildOptions), BuildError>>,
) -> Result<(Build, Display)> {
    let received = async { Ok(receiving.await?) };
    let (context, options) = job.unless_cancelled(received).await?;
    let mut display =
        Display::new(job, context.dockerfile_name.clone(), context.dockerfile.clone());
    let build = Build::new(context, options).await.map_err(|err| display.fail(&err))?;
    Ok((build, display))
}

/// The result of `--check`, in BuildKit's JSON.
#[derive(Serialize)]
struct LintReport {
    warnings: Vec<LintWarning>,
    sources: [SourceInfo; 1],
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct LintWarning {
    rule_name: &'static str,
    url: String,
    detail: String,
    location: Location,
}

#[derive(Serialize)]
struct Location {
    ranges: [Range; 1],
}

/// Runs `--check`, and returns the metadata of its result.
pub(crate) async fn check(
    service: &Service,
    job: &Job,
    (build, display): (Build, Display),
) -> Result<Vec<(&'static str, String)>> {
    let findings = async { Ok(service.builder.check(&build, true).await?) };
    let findings = job.unless_cancelled(findings).await?;
    let warning = |one: &Finding| LintWarning {
        rule_name: one.rule,
        url: one.url(),
        detail: one.detail.clone(),
        location: Location { ranges: Range::of(one.lines) },
    };
    let report = LintReport {
        warnings: findings.iter().map(warning).collect(),
        sources: [display.source()],
    };
    Ok(vec![
        ("result.json", serde_json::to_string_pretty(&report).unwrap_or_default()),
        ("result.statuscode", u8::from(!findings.is_empty()).to_string()),
    ])
}

/// Runs the build. The future completes only after the build's containers have ended, so it must
/// not be dropped.
pub async fn build(
    service: &Service,
    job: &Job,
    (build, mut display): (Build, Display),
) -> Result<Built> {
    // An error that prevents the check also fails the build, which reports it in the affected step.
    if let Some(Ok(findings)) =
        job.cancel.run_until_cancelled(service.builder.check(&build, false)).await
    {
        display.warn_of(&findings);
    }
    let (sink, mut events) = mpsc::channel(1);
    let showing = async {
        while let Some(event) = events.recv().await {
            display.show(event);
        }
    };
    let (built, ()) = tokio::join!(service.builder.run(build, sink, &job.cancel), showing);
    built.map_err(|err| display.fail(&err))
}
