//! The classic build API, and the build cache. Programs parse these lines, so they keep Docker's
//! wording.

use crate::caller::Permission::Write;
use crate::convert::image_in::{body_reader, switch};
use crate::convert::{build_in, image_out};
use crate::edge::table::{Route, post};
use crate::error::{ApiError, ApiResult, chain};
use crate::json::Json;
use crate::request::{Params, passes};
use crate::routes::image_rights::{
    build_scope, build_stack, cancel_if_locked, is_confined, require_space, session_key,
};
use crate::state::Api;
use crate::stream::json_line;
use crate::time::{now, parse_time, rfc3339};
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use futures_util::{FutureExt as _, TryFutureExt as _};
use http::{HeaderMap, StatusCode};
use serde_json::Value;
use shoal_build::buildkit::export::export;
use shoal_build::buildkit::job::{BuildRequest, Job};
use shoal_build::buildkit::session::Session;
use shoal_build::buildkit::table::ARRIVAL_MAX;
use shoal_build::buildkit::{raw_json, solve};
use shoal_build::{
    Archive, Build, BuildError, BuildOptions, CacheUsage, Context, ContextSource, Progress,
    PruneOptions, StepEvent,
};
use shoal_buildkit::grpc::Status;
use shoal_buildkit::names::random_id;
use shoal_engine::{EventType, StdStream};
use shoal_image::{Digest, Reference};
use shoal_spawn::JoinHandle;
use shoal_wire::docker::progress::{self as wire, Aux, Message};
use shoal_wire::docker::usage::{CacheRecord, PruneReport, Pruned};
use shoal_wire::go::non_empty;
use shoal_wire::v1::audit::AuditKind;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_util::io::InspectReader;
use tokio_util::sync::CancellationToken;

/// The most progress events that are queued for the client. When the queue is full, the build
/// waits.
const EVENTS_MAX: usize = 64;

pub(super) fn routes() -> Vec<Route> {
    vec![
        post("/build", Write.deployer(), build),
        post("/build/cancel", Write.admin(), cancel),
        post("/build/prune", Write.admin(), prune),
    ]
}

async fn build(State(api): State<Api>, params: Params, request: Request) -> ApiResult {
    let id = build_id(&api, &params)?;
    if let Some(id) = id.strip_prefix("upload-request:") {
        return offer_upload(&api, id, Box::new(body_reader(request))).await;
    }
    let (mut options, job) = read_request(&api, id, &params, request.headers())?;
    // The response body will own this guard. It is dropped when the client leaves, which cancels
    // the build and frees its turn.
    let guard = (build_turn(&api).await, job.cancel.clone().drop_guard());
    let session = solve::session(&api.buildkit, &job).await?;
    solve::complete(&mut options, &job, session.clone())?;
    let stack = build_stack(&api, params.get("stack"), &options.names).await?;
    let first_name = options.names.first().map(shoal_image::Reference::familiar);
    api.audit.object(&first_name.unwrap_or_default(), stack.as_deref());
    if let Some(stack) = &stack {
        require_space(&api, options.names.len())?;
        options.user = api.caller.name.to_string();
        shoal_build::confine(&mut options, build_scope(&api, stack.clone()).await?)?;
        cancel_if_locked(&api, stack, &job.cancel);
    }
    let source = source(&api, &job, stack.as_deref(), &params, request).await?;
    options.dockerfile_directory =
        matches!(source, ContextSource::Directory(_)).then(|| "dockerfile".to_owned());
    let names = options.names.clone();
    let quiet = params.flag("q");
    let is_upload = matches!(source, ContextSource::Archive(_));
    let builder = Arc::clone(&api.builder);
    let mut receiving =
        async move { Ok((builder.receive(source, &options).await?, options)) }.boxed();
    // An uploaded context is read before the response begins. A remote context is downloaded after
    // that, when a client's hang-up can be detected.
    if is_upload {
        receiving = std::future::ready(Ok(receiving.await?)).boxed();
    }
    let work = Work { api, job, session };
    let (steps, work) = if params.get("version") == Some("2") || params.flag("rawjson") {
        work.traced(receiving, params.flag("rawjson"))?
    } else {
        let mut preparing =
            receiving.and_then(|(context, options)| Build::new(context, options)).boxed();
        if is_upload {
            preparing = std::future::ready(Ok(preparing.await?)).boxed();
        }
        if params.flag("check") {
            work.api.audit.action(AuditKind::Read, "check Dockerfile");
            let report = async move {
                let _guard = guard;
                match params.get("call") {
                    Some("images") => {
                        work.api.builder.check_images(&preparing.await?).await.map(|()| Vec::new())
                    }
                    Some(call) => Ok(description_lines(&preparing.await?.describe(call).await?)),
                    None => check_lines(&work.api, &preparing.await?).await,
                }
            };
            let lines = report.map(|lines| lines.unwrap_or_else(|err| error_lines(failure(err))));
            return Ok(answer(stream::once(lines).flat_map(stream::iter).boxed()));
        }
        work.classic(preparing, params.flag("steps"))
    };
    let end = stream::once(async move {
        let _guard = guard;
        let built = work.await.unwrap_or_else(|_| Err(failure(BuildError::Cancelled)));
        built.map_or_else(error_lines, |id| last_lines(&id, &names, &params))
    });
    let steps = steps.filter(move |_| std::future::ready(!quiet));
    Ok(answer(steps.chain(end.flat_map(stream::iter)).boxed()))
}

/// Waits while a confined caller is at its limit of concurrent builds on this node.
async fn build_turn(api: &Api) -> Option<shoal_spawn::semaphores::Permit> {
    if !is_confined(api) {
        return None;
    }
    Some(api.turns.builds.take(Arc::clone(&api.caller.name)).await)
}

/// Returns the id by which other requests refer to a build. A confined caller can't choose the id,
/// and so can't reach another user's build.
fn build_id(api: &Api, params: &Params) -> ApiResult<String> {
    if !is_confined(api) {
        return Ok(params.get("buildid").map_or_else(random_id, str::to_owned));
    }
    if params.get("version") == Some("2") {
        return Err(no_buildkit());
    }
    Ok(random_id())
}

/// Returns the error for a non-admin caller that tries to use the BuildKit protocol.
pub(super) fn no_buildkit() -> ApiError {
    let message = "permission denied: only an admin can build with BuildKit's protocol: use `shoal \
         stack deploy` or `shoal build --stack STACK`, or set DOCKER_BUILDKIT=0";
    ApiError::new(StatusCode::FORBIDDEN, message)
}

fn read_request(
    api: &Api,
    id: String,
    params: &Params,
    headers: &HeaderMap,
) -> ApiResult<(BuildOptions, Arc<Job>)> {
    let options = build_in::options(params, headers)?;
    let wanted = BuildRequest {
        session: session_key(api, &params.text("session")),
        exporters: build_in::outputs(params)?,
        credentials: options.credentials.clone(),
        ..BuildRequest::default()
    };
    Ok((options, Job::new(id, wanted, api.stopping.child_token())))
}

async fn source(
    api: &Api,
    job: &Job,
    stack: Option<&str>,
    params: &Params,
    request: Request,
) -> ApiResult<ContextSource> {
    Ok(match params.get("remote") {
        Some("client-session") if job.request.session.is_empty() => {
            return Err(ApiError::field("remote", "it needs a `session`"));
        }
        Some("client-session") => ContextSource::Directory("context".to_owned()),
        Some("upload-request") => {
            let upload = api.buildkit.uploads.wait_for(&job.id).await?.lock().await.take();
            ContextSource::Archive(
                upload.ok_or_else(|| ApiError::field("buildid", "it is in use"))?,
            )
        }
        Some(url) => ContextSource::Remote(url.to_owned()),
        None => {
            let body: Archive = Box::new(body_reader(request));
            ContextSource::Archive(match params.get("delta") {
                Some(name) => api.builder.apply_delta(stack, name, body).await?,
                None => body,
            })
        }
    })
}

fn answer(lines: BoxStream<'static, Message>) -> Response {
    let lines = lines.map(|line| Ok::<_, !>(json_line(&line)));
    ([(http::header::CONTENT_TYPE, "application/json")], Body::from_stream(lines)).into_response()
}

/// A message, and the code that Docker's client exits with.
type Failure = (String, i32);
/// The lines of a build's progress, and the id of its image.
type Running = (BoxStream<'static, Message>, JoinHandle<Result<Digest, Failure>>);

fn failure(err: BuildError) -> Failure {
    (chain(&err), err.exit_code().unwrap_or(1))
}

/// A build that is about to start.
struct Work {
    api: Api,
    job: Arc<Job>,
    session: Option<Session>,
}

type Later<T> = BoxFuture<'static, Result<T, BuildError>>;

impl Work {
    /// Runs a build with the classic builder's progress format. If `is_structured` is true, the
    /// progress is sent as step events, which Shoal's client renders itself.
    fn classic(self, preparing: Later<Build>, is_structured: bool) -> Running {
        let Self { api, job, session } = self;
        let (sink, mut progress) = mpsc::channel(EVENTS_MAX);
        let work = shoal_spawn::spawn(async move {
            let built = async {
                let build = job
                    .cancel
                    .run_until_cancelled(preparing)
                    .await
                    .ok_or(BuildError::Cancelled)??;
                if is_structured {
                    for finding in api.builder.check(&build, false).await? {
                        let event = StepEvent::Warning(finding.to_string());
                        sink.send(Progress { step: 0, event })
                            .await
                            .map_err(|_| BuildError::Cancelled)?;
                    }
                }
                api.builder.run(build, sink, &job.cancel).await
            };
            let built = built.await.map_err(failure)?;
            let exported = export(api.engine_unchecked(), &job, session.as_ref(), &built).await;
            exported.map(|_| built.image.id).map_err(|status| (status.message, 1))
        });
        let mut shown = 0;
        let steps = stream::poll_fn(move |cx| progress.poll_recv(cx));
        let lines = move |event| {
            if is_structured {
                Vec::from_iter(step_message(event))
            } else {
                step_lines(event, &mut shown)
            }
        };
        (steps.map(lines).flat_map(stream::iter).boxed(), work)
    }

    /// Runs a version 2 build, which reports progress in BuildKit's format. If `is_json` is true,
    /// the progress is sent decoded, for Shoal's client.
    fn traced(
        self,
        receiving: Later<(Context, BuildOptions)>,
        is_json: bool,
    ) -> ApiResult<Running> {
        let Self { api, job, session } = self;
        api.buildkit.jobs.insert(&job.id, Arc::clone(&job))?;
        let trace = move |update: Bytes| {
            if is_json {
                Message { rawjson: Some(raw_json(update)), ..Message::default() }
            } else {
                Message {
                    id: "moby.buildkit.trace".into(),
                    ..Message::aux(Aux::Other(STANDARD.encode(update).into()))
                }
            }
        };
        let steps = job.updates().map(trace).boxed();
        let work = shoal_spawn::spawn(async move {
            let outcome = async {
                let built =
                    solve::build(&api.buildkit, &job, solve::prepare(&job, receiving).await?)
                        .await?;
                let response =
                    export(api.engine_unchecked(), &job, session.as_ref(), &built).await?;
                Ok::<_, Status>((built.image.id, response))
            };
            let outcome = outcome.await;
            api.buildkit.finish(&job, outcome.clone().map(|(_, response)| response));
            outcome.map(|(id, _)| id).map_err(|status| (status.message, 1))
        });
        Ok((steps, work))
    }
}

/// Offers an uploaded context to the build with this `id`. Docker 20.10 sends a context from
/// standard input in a separate request from the one that builds it.
async fn offer_upload(api: &Api, id: &str, tar: Archive) -> ApiResult {
    let read = CancellationToken::new();
    let guard = read.clone().drop_guard();
    let tar: Archive = Box::new(InspectReader::new(tar, move |_| {
        let _until_dropped = &guard;
    }));
    let upload = Arc::new(tokio::sync::Mutex::new(Some(tar)));
    api.buildkit.uploads.insert(id, Arc::clone(&upload))?;
    let is_late = tokio::time::timeout(ARRIVAL_MAX, read.cancelled()).await.is_err();
    api.buildkit.uploads.remove(id);
    if is_late && upload.lock().await.take().is_some() {
        return Err(ApiError::not_found(format!("no such build: `{id}`")));
    }
    read.cancelled().await;
    Ok(().into_response())
}

async fn cancel(State(api): State<Api>, params: Params) -> ApiResult<()> {
    let id = params.get("id").ok_or_else(|| ApiError::bad_request("build ID not provided"))?;
    api.buildkit.jobs.all().iter().filter(|job| job.id == id).for_each(|job| job.cancel.cancel());
    Ok(())
}

async fn check_lines(api: &Api, build: &Build) -> Result<Vec<Message>, BuildError> {
    let findings = api.builder.check(build, true).await?;
    let (name, text) = build.dockerfile();
    let outcome = match findings.len() {
        0 => "no warnings found.".to_owned(),
        1 => "1 warning has been found!".to_owned(),
        count => format!("{count} warnings have been found!"),
    };
    let mut lines = vec![Message::stream(format!("Check complete, {outcome}\n"))];
    lines.extend(findings.iter().map(|finding| Message::stream(finding.report(name, text))));
    lines.push(Message::aux(Aux::Checked { warnings: findings.len() }));
    Ok(lines)
}

/// Formats the report of `--call=targets` or `--call=outline` as tables.
fn description_lines(report: &Value) -> Vec<Message> {
    let cell = |row: &Value, key: &str| match (&row[key], key == "name" && row["default"] == true) {
        (Value::String(text), true) => format!("{text} (default)").trim_start().to_owned(),
        (Value::String(text), false) => text.clone(),
        (Value::Bool(true), _) => "true".to_owned(),
        _ => String::new(),
    };
    let line = |cells: Vec<String>| {
        let padded: Vec<_> = cells.iter().map(|text| format!("{text:<23}")).collect();
        Message::stream(format!("{}\n", padded.join(" ").trim_end()))
    };
    let mut lines = Vec::new();
    for (list, title, keys) in [
        ("targets", "TARGET,DESCRIPTION", "name,description"),
        ("args", "BUILD ARG,VALUE,DESCRIPTION", "name,value,description"),
        ("secrets", "SECRET,REQUIRED", "name,required"),
        ("ssh", "SSH,REQUIRED", "name,required"),
    ] {
        let Some(rows) = report[list].as_array().filter(|rows| !rows.is_empty()) else { continue };
        lines.push(line(title.split(',').map(str::to_owned).collect()));
        for row in rows {
            lines.push(line(keys.split(',').map(|key| cell(row, key)).collect()));
        }
    }
    lines.push(Message::aux(Aux::Checked { warnings: 0 }));
    lines
}

/// Converts a progress event to a message for a client that renders the steps itself. Returns
/// `None` for an event that such a client does not show.
fn step_message(Progress { step, event }: Progress) -> Option<Message> {
    let mut message = Message::default();
    let event = match event {
        StepEvent::Started { of, instruction } => wire::StepEvent::Started { of, instruction },
        StepEvent::Trigger(text) => wire::StepEvent::Output(format!("ONBUILD {text}\n")),
        StepEvent::Pull(event) => {
            message = image_out::progress(&event);
            wire::StepEvent::Pull
        }
        StepEvent::Platform(platform) => wire::StepEvent::Platform(platform.to_string()),
        StepEvent::Cached => wire::StepEvent::Cached,
        StepEvent::Running(_) => wire::StepEvent::Running,
        StepEvent::Output(chunk) => {
            wire::StepEvent::Output(String::from_utf8_lossy(&chunk.bytes).into())
        }
        StepEvent::UnusedArgs(names) => wire::StepEvent::Warning(unused_args(&names)),
        StepEvent::Warning(text) => wire::StepEvent::Warning(text),
        StepEvent::Waiting(text) => wire::StepEvent::Waiting(text),
        StepEvent::Finished(_) => wire::StepEvent::Finished,
        StepEvent::Removed(_) | StepEvent::StageFinished(_) => return None,
    };
    Some(Message { step: Some((step, event)), ..message })
}

/// Converts a progress event to lines of text. `shown` tracks the step to which the previous line
/// belonged.
fn step_lines(Progress { step, event }: Progress, shown: &mut usize) -> Vec<Message> {
    let resumed =
        std::mem::replace(shown, step) != step && !matches!(event, StepEvent::Started { .. });
    let mut lines = Vec::from_iter(resumed.then(|| Message::stream(format!("[step {step}]\n"))));
    let text = match event {
        StepEvent::Pull(event) => return [lines, vec![image_out::progress(&event)]].concat(),
        StepEvent::StageFinished(id) => {
            return vec![Message::aux(Aux::Built { id: id.to_string() })];
        }
        StepEvent::Platform(platform) => {
            return vec![Message::stream(format!("Platform {platform}\n"))];
        }
        StepEvent::Started { of, instruction } => format!("Step {step}/{of} : {instruction}\n"),
        StepEvent::Trigger(instruction) => format!("# Executing build trigger: {instruction}\n"),
        StepEvent::Cached => " ---> Using cache\n".to_owned(),
        StepEvent::Running(id) => format!(" ---> Running in {:.12}\n", id.to_string()),
        StepEvent::Removed(id) => {
            format!(" ---> Removed intermediate container {:.12}\n", id.to_string())
        }
        StepEvent::UnusedArgs(names) => format!("[Warning] {}\n", unused_args(&names)),
        StepEvent::Warning(text) => format!("[Warning] {text}\n"),
        StepEvent::Waiting(text) => format!("{text}\n"),
        StepEvent::Finished(id) => format!(" ---> {}\n", id.short()),
        StepEvent::Output(chunk) => match (chunk.stream, String::from_utf8_lossy(&chunk.bytes)) {
            (StdStream::Stdout, text) => text.into_owned(),
            (StdStream::Stderr, text) => format!("\x1b[91m{text}\x1b[0m"),
        },
    };
    lines.push(Message::stream(text));
    lines
}

fn unused_args(names: &[String]) -> String {
    format!("One or more build-args [{}] were not consumed", names.join(" "))
}

fn error_lines((message, code): Failure) -> Vec<Message> {
    vec![Message::error(message, code)]
}

fn last_lines(id: &Digest, names: &[Reference], params: &Params) -> Vec<Message> {
    if params.flag("q") {
        return vec![Message::stream(format!("{id}\n"))];
    }
    let mut result = Message::aux(Aux::Built { id: id.to_string() });
    if params.get("version") == Some("2") {
        result.id = "moby.image.id".into();
    }
    let tagged = names
        .iter()
        .map(|name| Message::stream(format!("Successfully tagged {}\n", name.familiar())));
    [result, Message::stream(format!("Successfully built {}\n", id.short()))]
        .into_iter()
        .chain(tagged)
        .collect()
}

async fn prune(State(api): State<Api>, params: Params) -> ApiResult {
    let removed = prune_cache(&api, &params).await?;
    let deleted = Pruned::Caches(non_empty(
        removed.iter().map(|entry| entry.id.short().to_owned()).collect(),
    ));
    Ok(Json(PruneReport { deleted, space_reclaimed: Some(own_bytes(&removed)) }).into_response())
}

/// Prunes the build cache, and returns the removed entries.
pub(super) async fn prune_cache(api: &Api, params: &Params) -> ApiResult<Vec<CacheUsage>> {
    let select = selection(params)?;
    let keep_bytes = bytes_to_keep(api, params).await?;
    let removed = api.builder.prune(PruneOptions { select: &select, keep_bytes }).await?;
    api.engine()?.emit_prune_event(EventType::Builder, own_bytes(&removed)).await;
    Ok(removed)
}

pub(super) fn own_bytes(entries: &[CacheUsage]) -> u64 {
    entries.iter().map(CacheUsage::own_bytes).fold(0, u64::saturating_add)
}

/// Returns a predicate that tests whether a cache entry matches the request's filters.
pub(super) fn selection(params: &Params) -> ApiResult<impl Fn(&CacheUsage) -> bool + Sync + use<>> {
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
    Ok(move |entry: &CacheUsage| {
        shared != Some(!entry.shared)
            && until.is_none_or(|until| entry.used < until)
            && passes(&filters, "id", |id| entry.id.hex().starts_with(id))
            && passes(&filters, "type", |kind| kind == cache_type(entry))
            && passes(&filters, "description", |text| entry.description.contains(text))
            // `system prune` passes on its `label` filter. Cache entries have no labels, so that
            // filter matches none.
            && passes(&filters, "label", |_| false)
    })
}

async fn bytes_to_keep(api: &Api, params: &Params) -> ApiResult<Option<u64>> {
    let bytes = |name| params.number::<u64>(name).map(|bytes| bytes.filter(|bytes| *bytes > 0));
    let mut most = bytes("max-used-space")?;
    if let Some(wanted) = bytes("min-free-space")? {
        let disk = nix::sys::statvfs::statvfs(&api.engine()?.options().data_root);
        let disk = disk
            .map_err(|err| ApiError::internal(format!("failed to read the free space: {err}")))?;
        let own = own_bytes(&api.builder.usage().await?);
        let space = own
            .saturating_add(disk.blocks_available() * disk.fragment_size())
            .saturating_sub(wanted);
        most = Some(most.map_or(space, |most| most.min(space)));
    }
    Ok(most.max(bytes("reserved-space")?).max(bytes("keep-storage")?))
}

pub(super) fn cache_type(entry: &CacheUsage) -> &'static str {
    match (entry.is_context, entry.is_mount) {
        (true, _) => "source.local",
        (false, true) => "exec.cachemount",
        (false, false) => "regular",
    }
}

/// One row of `system df`.
pub(super) fn cache_row(entry: &CacheUsage) -> CacheRecord {
    CacheRecord {
        id: entry.id.short().to_owned(),
        kind: cache_type(entry).into(),
        description: entry.description.clone(),
        in_use: entry.in_use,
        shared: entry.shared,
        size: entry.bytes.cast_signed(),
        created_at: rfc3339(entry.created),
        last_used_at: rfc3339(entry.used),
        usage_count: entry.uses,
    }
}
