//! Images.

use crate::convert::image_out;
use crate::error::{ApiError, ApiResult};
use crate::json::Json;
use crate::request::{Filters, Params, labels_allow_pruning, labels_match, passes, until};
use crate::state::Api;
use crate::stream::json_lines;
use axum::Router;
use axum::extract::{Path, Request, State};
use axum::response::IntoResponse;
use axum::routing::{get, post};
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt, TryStreamExt};
use http::{HeaderMap, Method, StatusCode};
use serde_json::{Value, json};
use shoal_engine::image::{
    Image, PROGRESS_EVENTS_MAX, Progress, ProgressSink, Reference, RegistryAuth,
};
use shoal_engine::{EngineError, ListFilter};
use shoal_model::Timestamp;
use shoal_model::reference::split_tag;
use std::collections::BTreeMap;
use std::future::Future;
use tokio::sync::mpsc;
use tokio_util::io::StreamReader;

pub(super) fn routes() -> Router<Api> {
    Router::new()
        .route("/images/json", get(list))
        .route("/images/create", post(create))
        .route("/images/load", post(load))
        .route("/images/prune", post(prune))
        .route("/images/search", get(no_search))
        .route("/images/get", get(no_save))
        .route("/images/{*rest}", axum::routing::any(by_name))
        .route("/distribution/{*rest}", get(distribution))
        .route("/build", post(no_build))
        .route("/build/prune", post(prune_builds))
        .route("/commit", post(no_commit))
}

async fn no_search() -> ApiError {
    ApiError::not_implemented("searching a registry is not supported: query the registry directly")
}

async fn no_save() -> ApiError {
    ApiError::not_implemented("saving images to an archive is not supported yet")
}

/// Resolves a name in its registry, for clients that pin it.
async fn distribution(
    State(api): State<Api>,
    headers: HeaderMap,
    Path(rest): Path<String>,
) -> ApiResult {
    let Some(name) = rest.strip_suffix("/json") else {
        return Err(ApiError::not_found(format!("page not found: GET /distribution/{rest}")));
    };
    let auth = registry_auth(&headers)?;
    let found = api.engine.image_distribution(name, auth).await?;
    Ok(Json(image_out::distribution(&found)).into_response())
}

async fn no_build() -> ApiError {
    ApiError::not_implemented(
        "building images is not supported yet: build elsewhere, then load or pull",
    )
}

/// Nothing is built here, so nothing of it is kept.
async fn prune_builds() -> Json {
    Json(json!({ "CachesDeleted": null, "SpaceReclaimed": 0 }))
}

async fn no_commit() -> ApiError {
    ApiError::not_implemented("creating an image from a container is not supported yet")
}

/// Names of images contain slashes, so the verb behind the name is split off by hand.
async fn by_name(
    State(api): State<Api>,
    method: Method,
    Path(rest): Path<String>,
    params: Params,
) -> ApiResult {
    if method == Method::DELETE {
        return remove(&api, &rest, &params).await;
    }
    match (method, rest.rsplit_once('/')) {
        (Method::GET | Method::HEAD, Some((name, "json"))) => {
            let image = api.engine.image_inspect(name)?;
            Ok(Json(image_out::inspect(&image)).into_response())
        }
        (Method::GET, Some((name, "history"))) => {
            let image = api.engine.image_inspect(name)?;
            Ok(Json(image_out::history(&image)).into_response())
        }
        (Method::GET, Some((_, "get"))) => Err(no_save().await),
        (Method::POST, Some((name, "tag"))) => tag(&api, name, &params).await,
        (Method::POST, Some((_, "push"))) => {
            Err(ApiError::not_implemented("pushing images is not supported yet"))
        }
        (method, _) => Err(ApiError::not_found(format!("page not found: {method} /images/{rest}"))),
    }
}

async fn list(State(api): State<Api>, params: Params) -> ApiResult {
    let known = ["before", "dangling", "label", "reference", "since", "until"];
    let filters = params.filters(&known)?;
    let images = api.engine.image_list();
    let before = limit(&api, &filters, "before")?;
    let since = limit(&api, &filters, "since")?;
    let until = until(&filters)?;
    let mut used: BTreeMap<String, usize> = BTreeMap::new();
    let everything = ListFilter { all: true, ..ListFilter::default() };
    for container in api.engine.list(everything).await? {
        *used.entry(container.image_id).or_default() += 1;
    }
    let mut rows: Vec<&Image> = images
        .iter()
        .filter(|image| matches(image, &filters) && is_older(image, until))
        .filter(|image| {
            before.as_ref().is_none_or(|limit| image_out::is_newer(limit, image.created))
        })
        .filter(|image| {
            since.as_ref().is_none_or(|limit| image_out::is_newer(image, limit.created))
        })
        .collect();
    rows.sort_by_key(|image| std::cmp::Reverse(image.created));
    let rows: Vec<Value> = rows
        .into_iter()
        .map(|image| {
            let containers = used.get(&image.id.to_string()).copied().unwrap_or(0);
            let mut row = image_out::summary(image, containers);
            let wanted = |tag: &&String| has_reference(&filters, tag);
            row["RepoTags"] = image.repo_tags.iter().filter(wanted).cloned().collect();
            row
        })
        .collect();
    Ok(Json(rows).into_response())
}

/// The image that a filter names.
fn limit(api: &Api, filters: &Filters, key: &str) -> ApiResult<Option<Image>> {
    match filters.get(key).and_then(|values| values.first()) {
        None => Ok(None),
        Some(name) => Ok(Some(api.engine.image_inspect(name)?)),
    }
}

fn is_older(image: &Image, until: Option<Timestamp>) -> bool {
    until.is_none_or(|until| image.created < until)
}

fn matches(image: &Image, filters: &Filters) -> bool {
    let is_on = |value: &str| matches!(value, "1" | "true" | "True");
    passes(filters, "dangling", |value| is_on(value) == image.repo_tags.is_empty())
        && labels_match(&image_out::labels(image), filters.get("label"))
        && (passes(filters, "reference", |_| false)
            || image.repo_tags.iter().any(|tag| has_reference(filters, tag)))
}

fn has_reference(filters: &Filters, tag: &str) -> bool {
    passes(filters, "reference", |pattern| reference_matches(pattern, tag))
}

/// Docker's patterns: with or without the tag, `*` and `?` for anything but a slash.
fn reference_matches(pattern: &str, tag: &str) -> bool {
    let (repository, _) = split_tag(tag);
    glob(pattern.as_bytes(), tag.as_bytes()) || glob(pattern.as_bytes(), repository.as_bytes())
}

fn glob(pattern: &[u8], text: &[u8]) -> bool {
    match (pattern.split_first(), text.split_first()) {
        (None, None) => true,
        (Some((b'*', rest)), _) => {
            let ends = text.iter().position(|byte| *byte == b'/').unwrap_or(text.len());
            (0..=ends).any(|skip| glob(rest, &text[skip..]))
        }
        (Some((b'?', rest)), Some((byte, tail))) => *byte != b'/' && glob(rest, tail),
        (Some((wanted, rest)), Some((byte, tail))) => wanted == byte && glob(rest, tail),
        _ => false,
    }
}

async fn create(
    State(api): State<Api>,
    params: Params,
    headers: HeaderMap,
    request: Request,
) -> ApiResult {
    match (params.get("fromImage"), params.get("fromSrc")) {
        (Some(image), _) => pull(&api, image, &params, &headers),
        (None, Some("-")) => import(&api, &params, request).await,
        (None, Some(_)) => Err(ApiError::not_implemented(
            "importing from a URL is not supported: send the archive itself (`-`)",
        )),
        _ => Err(ApiError::bad_request("either `fromImage` or `fromSrc` is required")),
    }
}

fn pull(api: &Api, image: &str, params: &Params, headers: &HeaderMap) -> ApiResult {
    let name = with_tag(image, params);
    // A malformed name is reported in the status, not in the stream.
    Reference::parse(&name).map_err(|err| ApiError::bad_request(crate::error::chain(&err)))?;
    let platform = params.platform()?.unwrap_or_default();
    let auth = registry_auth(headers)?;
    let (sink, progress) = mpsc::channel(PROGRESS_EVENTS_MAX);
    let engine = api.engine.clone();
    let work = async move {
        engine.image_pull(&name, platform, auth, sink).await?;
        Ok(Vec::new())
    };
    Ok(json_lines(api, with_result(progress_lines(progress), work)))
}

/// The parameter `tag` holds a tag or a digest, and replaces the tag of `name`.
fn with_tag(name: &str, params: &Params) -> String {
    let Some(tag) = params.get("tag") else {
        return name.to_owned();
    };
    let (name, digest) = name.split_at(name.find('@').unwrap_or(name.len()));
    let (repository, _) = split_tag(name);
    if tag.contains(':') {
        format!("{repository}@{tag}")
    } else {
        format!("{repository}:{tag}{digest}")
    }
}

fn progress_lines(mut progress: mpsc::Receiver<Progress>) -> BoxStream<'static, Value> {
    stream::poll_fn(move |cx| progress.poll_recv(cx))
        .map(|event| image_out::progress(&event))
        .boxed()
}

/// Progress while the work goes on, then its result.
fn with_result(
    progress: BoxStream<'static, Value>,
    work: impl Future<Output = Result<Vec<Value>, EngineError>> + Send + 'static,
) -> impl Stream<Item = ApiResult<Value>> + Send {
    // The work continues if the client leaves; otherwise a partial download would be lost.
    let work = tokio::spawn(work);
    let result = stream::once(work).flat_map(|joined| {
        let lines = match joined {
            Ok(Ok(lines)) => lines.into_iter().map(Ok).collect(),
            Ok(Err(err)) => vec![Err(ApiError::from(err))],
            Err(err) => vec![Err(ApiError::internal(format!("the operation was aborted: {err}")))],
        };
        stream::iter(lines)
    });
    // The work owns the sink, so the progress ends when the work does.
    progress.map(Ok).chain(result)
}

async fn load(State(api): State<Api>, params: Params, request: Request) -> ApiResult {
    if params.get("platform").is_some() {
        return Err(ApiError::not_implemented("`platform` is not supported when loading images"));
    }
    let quiet = params.flag("quiet");
    let tar = body_reader(request);
    let (sink, progress) = ProgressSink::channel();
    let engine = api.engine.clone();
    let progress = progress_lines(progress).filter(move |_| std::future::ready(!quiet)).boxed();
    let work = async move {
        let mut lines = Vec::new();
        for loaded in engine.image_load(tar, sink).await? {
            for name in &loaded.names {
                lines.push(json!({ "stream": format!("Loaded image: {}\n", name.familiar()) }));
            }
            if loaded.names.is_empty() {
                lines.push(json!({ "stream": format!("Loaded image ID: {}\n", loaded.image.id) }));
            }
        }
        Ok(lines)
    };
    Ok(json_lines(&api, with_result(progress, work)))
}

fn body_reader(request: Request) -> impl tokio::io::AsyncRead + Send + Unpin + 'static {
    let data = request.into_body().into_data_stream();
    Box::pin(StreamReader::new(data.map_err(std::io::Error::other)))
}

async fn import(api: &Api, params: &Params, request: Request) -> ApiResult {
    let reference = params.get("repo").map(|repo| with_tag(repo, params));
    // Some clients repeat the parameter, others put one instruction on each line.
    let changes: Vec<String> =
        params.all("changes").into_iter().flat_map(str::lines).map(str::to_owned).collect();
    let message = params.text("message");
    let tar = body_reader(request);
    let engine = api.engine.clone();
    let work = async move {
        let image = engine.image_import(tar, reference.as_deref(), &changes, &message).await?;
        Ok(vec![json!({ "status": image.id.to_string() })])
    };
    Ok(json_lines(api, with_result(stream::empty().boxed(), work)))
}

/// Reads the credentials of a pull.
fn registry_auth(headers: &HeaderMap) -> ApiResult<Option<RegistryAuth>> {
    let Some(header) = headers.get("x-registry-auth") else {
        return Ok(None);
    };
    // A header that is not text is not base64 either.
    RegistryAuth::from_header(header.to_str().unwrap_or("?"))
        .map_err(|err| ApiError::bad_request(err.to_string()))
}

async fn tag(api: &Api, name: &str, params: &Params) -> ApiResult {
    let Some(repo) = params.get("repo") else {
        return Err(ApiError::bad_request("`repo` is required: the new name"));
    };
    let text = with_tag(repo, params);
    api.engine.image_tag(name, &text).await?;
    Ok(StatusCode::CREATED.into_response())
}

async fn remove(api: &Api, name: &str, params: &Params) -> ApiResult {
    let removed = api.engine.image_remove(name, params.flag("force")).await?;
    Ok(Json(image_out::removed(&removed)).into_response())
}

/// Removes unused images: those without a name, or, with `dangling=false`, all.
async fn prune(State(api): State<Api>, params: Params) -> ApiResult {
    let filters = params.filters(&["dangling", "label", "label!", "until"])?;
    let until = until(&filters)?;
    let all = filters
        .get("dangling")
        .is_some_and(|values| values.iter().any(|value| matches!(value.as_str(), "0" | "false")));
    let everything = ListFilter { all: true, ..ListFilter::default() };
    let used: Vec<String> = api
        .engine
        .list(everything)
        .await?
        .into_iter()
        .map(|container| container.image_id)
        .collect();
    let (mut steps, mut reclaimed) = (Vec::new(), 0);
    for image in api.engine.image_list() {
        let id = image.id.to_string();
        let wanted = (all || image.repo_tags.is_empty()) && is_older(&image, until);
        let labelled = labels_allow_pruning(&image_out::labels(&image), &filters);
        if !wanted || !labelled || used.contains(&id) {
            continue;
        }
        match api.engine.image_remove(&id, true).await {
            Ok(removed) => {
                steps.extend(removed);
                reclaimed += image.size;
            }
            // A container has come to use it meanwhile.
            Err(err) => tracing::debug!(%err, image = %id, "an image was not pruned"),
        }
    }
    let answer = json!({
        "ImagesDeleted": image_out::removed(&steps),
        "SpaceReclaimed": reclaimed,
    });
    Ok(Json(answer).into_response())
}

#[cfg(test)]
mod tests {
    use super::reference_matches;

    #[test]
    fn references_match_with_and_without_tag() {
        for (pattern, tag, expected) in [
            ("busybox", "busybox:latest", true),
            ("busybox:latest", "busybox:latest", true),
            ("busy*", "busybox:1", true),
            ("busy*:?", "busybox:1", true),
            ("*", "a/b:1", false),
            ("*/*", "a/b:1", true),
            ("busy", "busybox:1", false),
        ] {
            assert_eq!(reference_matches(pattern, tag), expected, "{pattern} {tag}");
        }
    }
}
