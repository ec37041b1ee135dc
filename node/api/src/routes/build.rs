//! The builder's classic door, and its cache. Programs parse these lines, so they keep Docker's wording.

use super::buildkit::WAY_OUT;
use crate::convert::image_in::{body_reader, switch};
use crate::convert::{build_in, image_out};
use crate::error::{ApiError, ApiResult, chain};
use crate::json::Json;
use crate::request::{Params, passes};
use crate::state::Api;
use crate::stream::json_line;
use crate::time::{now, parse_time, rfc3339};
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use futures_util::FutureExt as _;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use serde_json::{Value, json};
use shoal_build::{
    Build, BuildError, CacheUsage, ContextSource, Progress, PruneOptions, StepEvent,
};
use shoal_engine::image::{Digest, Reference};
use shoal_engine::{EventType, StdStream};
use std::convert::Infallible;
use std::sync::Arc;
use tokio::sync::mpsc;

/// Events that wait for the client. Then the build waits.
const EVENTS_MAX: usize = 64;

pub(super) fn routes() -> Router<Api> {
    Router::new().route("/build", post(build)).route("/build/prune", post(prune))
}

async fn build(State(api): State<Api>, params: Params, request: Request) -> ApiResult {
    let options = build_in::options(&params, request.headers())?;
    let source = match params.get("remote") {
        Some("client-session" | "upload-request") => {
            return Err(ApiError::not_implemented(WAY_OUT));
        }
        Some(url) => ContextSource::Remote(url.to_owned()),
        None => ContextSource::Archive(Box::new(body_reader(request))),
    };
    let (names, quiet) = (options.names.clone(), params.flag("q"));
    let (builder, is_upload) =
        (Arc::clone(&api.builder), matches!(source, ContextSource::Archive(_)));
    let mut preparing = async move { builder.prepare(source, options).await }.boxed();
    // An upload is read before the answer begins. A download comes after that, when a hang-up is noticed.
    if is_upload {
        preparing = std::future::ready(Ok(preparing.await?)).boxed();
    }
    let (sink, mut progress) = mpsc::channel(EVENTS_MAX);
    let cancel = api.stopping.child_token();
    // The body is dropped when the client leaves.
    let guard = cancel.clone().drop_guard();
    if params.flag("check") {
        let report = async move { check_lines(&api, &preparing.await?).await };
        return Ok(answer(
            stream::once(report.map(|lines| lines.unwrap_or_else(error_lines))).boxed(),
        ));
    }
    // Our own client draws the steps itself.
    let is_structured = params.flag("steps");
    let work = tokio::spawn(async move {
        let build = cancel.run_until_cancelled(preparing).await.ok_or(BuildError::Cancelled)??;
        if is_structured {
            for finding in api.builder.check(&build, false).await? {
                let event = StepEvent::Warning(finding.to_string());
                sink.send(Progress { step: 0, event }).await.map_err(|_| BuildError::Cancelled)?;
            }
        }
        api.builder.run(build, sink, &cancel).await
    });
    let mut shown = 0;
    let steps = stream::poll_fn(move |cx| progress.poll_recv(cx)).map(move |event| {
        match (quiet, is_structured) {
            (true, _) => Vec::new(),
            (false, true) => vec![step_object(event)],
            (false, false) => step_lines(event, &mut shown),
        }
    });
    let end = stream::once(async move {
        let _guard = guard;
        let built = work.await.unwrap_or(Err(BuildError::Cancelled));
        built.map_or_else(error_lines, |image| last_lines(&image.id, &names, &params))
    });
    Ok(answer(steps.chain(end).boxed()))
}

fn answer(lines: BoxStream<'static, Vec<Value>>) -> Response {
    let lines = lines.flat_map(stream::iter).map(|line| Ok::<_, Infallible>(json_line(&line)));
    ([(http::header::CONTENT_TYPE, "application/json")], Body::from_stream(lines)).into_response()
}

async fn check_lines(api: &Api, build: &Build) -> Result<Vec<Value>, BuildError> {
    let (findings, (name, text)) = (api.builder.check(build, true).await?, build.dockerfile());
    let verdict = match findings.len() {
        0 => "no warnings found.".to_owned(),
        1 => "1 warning has been found!".to_owned(),
        count => format!("{count} warnings have been found!"),
    };
    let mut lines = vec![text_line(format!("Check complete, {verdict}\n"))];
    lines.extend(findings.iter().map(|finding| text_line(finding.report(name, text))));
    lines.push(json!({ "aux": { "Warnings": findings.len() } }));
    Ok(lines)
}

fn step_object(Progress { step, event }: Progress) -> Value {
    let (kind, mut object) = match event {
        StepEvent::Started { of, instruction } => {
            ("started", json!({ "of": of, "text": instruction }))
        }
        StepEvent::Trigger(text) => ("output", json!({ "text": format!("ONBUILD {text}\n") })),
        StepEvent::Pull(event) => ("pull", image_out::progress(&event)),
        StepEvent::Cached => ("cached", json!({})),
        StepEvent::Running(id) => ("running", json!({ "text": id.to_string() })),
        StepEvent::Output(chunk) => {
            ("output", json!({ "text": String::from_utf8_lossy(&chunk.bytes) }))
        }
        StepEvent::Removed(id) => ("removed", json!({ "text": id.to_string() })),
        StepEvent::Warning(text) => ("warning", json!({ "text": text })),
        StepEvent::StageFinished(id) => ("stage", json!({ "text": id })),
        StepEvent::Finished(id) => ("finished", json!({ "text": id })),
    };
    (object["step"], object["event"]) = (step.into(), kind.into());
    object
}

fn text_line(text: String) -> Value {
    json!({ "stream": text })
}

/// `shown` is the step of the previous line.
fn step_lines(Progress { step, event }: Progress, shown: &mut usize) -> Vec<Value> {
    let resumed =
        std::mem::replace(shown, step) != step && !matches!(event, StepEvent::Started { .. });
    let mut lines = Vec::from_iter(resumed.then(|| text_line(format!("[step {step}]\n"))));
    let text = match event {
        StepEvent::Pull(event) => return [lines, vec![image_out::progress(&event)]].concat(),
        StepEvent::StageFinished(id) => return vec![json!({ "aux": { "ID": id } })],
        StepEvent::Started { of, instruction } => format!("Step {step}/{of} : {instruction}\n"),
        StepEvent::Trigger(instruction) => format!("# Executing build trigger: {instruction}\n"),
        StepEvent::Cached => " ---> Using cache\n".to_owned(),
        StepEvent::Running(id) => format!(" ---> Running in {:.12}\n", id.to_string()),
        StepEvent::Removed(id) => {
            format!(" ---> Removed intermediate container {:.12}\n", id.to_string())
        }
        StepEvent::Warning(text) => format!("[Warning] {text}\n"),
        StepEvent::Finished(id) => format!(" ---> {}\n", id.short()),
        StepEvent::Output(chunk) => match (chunk.stream, String::from_utf8_lossy(&chunk.bytes)) {
            (StdStream::Stdout, text) => text.into_owned(),
            (StdStream::Stderr, text) => format!("\x1b[91m{text}\x1b[0m"),
        },
    };
    lines.push(text_line(text));
    lines
}

/// Docker's client exits with the code.
fn error_lines(err: BuildError) -> Vec<Value> {
    let detail = json!({ "message": chain(&err), "code": err.exit_code().unwrap_or(1) });
    vec![json!({ "errorDetail": detail, "error": chain(&err) })]
}

fn last_lines(id: &Digest, names: &[Reference], params: &Params) -> Vec<Value> {
    if params.flag("q") {
        return vec![text_line(format!("{id}\n"))];
    }
    let mut result = json!({ "aux": { "ID": id } });
    if params.get("version") == Some("2") {
        result["id"] = "moby.image.id".into();
    }
    let tagged =
        names.iter().map(|name| text_line(format!("Successfully tagged {}\n", name.familiar())));
    [result, text_line(format!("Successfully built {}\n", id.short()))]
        .into_iter()
        .chain(tagged)
        .collect()
}

async fn prune(State(api): State<Api>, params: Params) -> ApiResult {
    let filters = params.filters(&[
        "until",
        "unused-for",
        "id",
        "type",
        "description",
        "shared",
        "private",
        "label",
        "label!",
    ])?;
    let age = filters.get("until").or(filters.get("unused-for")).and_then(|values| values.first());
    let until = age
        .map(|text| parse_time("until", text, now()))
        .transpose()?
        .map(Option::unwrap_or_default);
    let shared =
        switch(&filters, "shared")?.or(switch(&filters, "private")?.map(|private| !private));
    let shared = shared.or((!params.flag("all")).then_some(false));
    let select = |entry: &CacheUsage| {
        shared != Some(!entry.shared)
            && until.is_none_or(|until| entry.used < until)
            && passes(&filters, "id", |id| entry.id.hex().starts_with(id))
            && passes(&filters, "type", |kind| kind == cache_type(entry))
            && passes(&filters, "description", |text| entry.description.contains(text))
            // `system prune` passes on its filters. Entries have no labels.
            && passes(&filters, "label", |_| false)
    };
    let removed = api
        .builder
        .prune(PruneOptions { select: &select, keep_bytes: bytes_to_keep(&api, &params).await? })
        .await?;
    let reclaimed = removed.iter().map(CacheUsage::own_bytes).fold(0, u64::saturating_add);
    api.engine.tell_of_prune(EventType::Builder, reclaimed).await;
    let ids = (!removed.is_empty())
        .then(|| removed.iter().map(|entry| entry.id.short()).collect::<Value>());
    Ok(Json(json!({ "CachesDeleted": ids, "SpaceReclaimed": reclaimed })).into_response())
}

async fn bytes_to_keep(api: &Api, params: &Params) -> ApiResult<Option<u64>> {
    let bytes = |name| params.number::<u64>(name).map(|bytes| bytes.filter(|bytes| *bytes > 0));
    let mut most = bytes("max-used-space")?;
    if let Some(wanted) = bytes("min-free-space")? {
        let disk = nix::sys::statvfs::statvfs(&api.engine.options().data_root);
        let disk = disk
            .map_err(|err| ApiError::internal(format!("failed to read the free space: {err}")))?;
        let own = api
            .builder
            .usage()
            .await?
            .iter()
            .map(CacheUsage::own_bytes)
            .fold(0, u64::saturating_add);
        let room = own
            .saturating_add(disk.blocks_available() * disk.fragment_size())
            .saturating_sub(wanted);
        most = Some(most.map_or(room, |most| most.min(room)));
    }
    Ok(most.max(bytes("reserved-space")?).max(bytes("keep-storage")?))
}

fn cache_type(entry: &CacheUsage) -> &'static str {
    if entry.is_mount { "exec.cachemount" } else { "regular" }
}

/// One row of `system df`.
pub(super) fn cache_row(entry: &CacheUsage) -> Value {
    json!({
        "ID": entry.id.short(),
        "Type": cache_type(entry),
        "Description": entry.description,
        "InUse": entry.in_use,
        "Shared": entry.shared,
        "Size": entry.bytes,
        "CreatedAt": rfc3339(entry.created),
        "LastUsedAt": rfc3339(entry.used),
        "UsageCount": entry.uses,
    })
}
