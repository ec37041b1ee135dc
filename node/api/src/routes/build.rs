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
use axum::response::IntoResponse;
use axum::routing::post;
use futures_util::FutureExt as _;
use futures_util::stream::{self, StreamExt as _};
use serde_json::{Value, json};
use shoal_build::{BuildError, CacheUsage, ContextSource, Progress, PruneOptions, StepEvent};
use shoal_engine::image::{Image, Reference};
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
    let work = tokio::spawn(async move {
        let build = cancel.run_until_cancelled(preparing).await.ok_or(BuildError::Cancelled)??;
        api.builder.run(build, sink, &cancel).await
    });
    let mut shown = 0;
    let steps = stream::poll_fn(move |cx| progress.poll_recv(cx))
        .map(move |event| if quiet { Vec::new() } else { step_lines(event, &mut shown) });
    let end = stream::once(async move {
        let _guard = guard;
        last_lines(work.await.unwrap_or(Err(BuildError::Cancelled)), &names, &params)
    });
    let lines =
        steps.chain(end).flat_map(stream::iter).map(|line| Ok::<_, Infallible>(json_line(&line)));
    Ok(([(http::header::CONTENT_TYPE, "application/json")], Body::from_stream(lines))
        .into_response())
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

fn last_lines(
    built: Result<Image, BuildError>,
    names: &[Reference],
    params: &Params,
) -> Vec<Value> {
    let id = match built {
        Ok(image) => image.id,
        // Docker's client exits with this code.
        Err(err) => {
            return vec![
                json!({ "errorDetail": { "message": chain(&err), "code": err.exit_code().unwrap_or(1) }, "error": chain(&err) }),
            ];
        }
    };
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
