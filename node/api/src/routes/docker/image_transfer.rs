//! Image transfers: pull, import, load, save, and registry queries.

use crate::caller::Permission::{ReadSensitive, Write};
use crate::convert::image_in::{self, body_reader, registry_auth, with_tag};
use crate::convert::image_out::{self, progress_lines};
use crate::edge::table::{Route, get, post};
use crate::error::{ApiError, ApiResult, chain};
use crate::json::Json;
use crate::request::Params;
use crate::routes::image_rights::{deploys, is_allowed, is_confined};
use crate::state::Api;
use crate::stream::{json_lines, tar_response};
use axum::extract::{Path, Request, State};
use axum::response::IntoResponse;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use http::{HeaderMap, StatusCode};
use shoal_engine::EngineError;
use shoal_http::RequestError;
use shoal_image::{
    Import, PROGRESS_EVENTS_MAX, ProgressSink, PullError, Reach, Reference, RegistryAuth,
};
use shoal_model::image::stack_images::stack_of;
use shoal_wire::docker::image::{DistributionInspect, SearchResult};
use shoal_wire::docker::progress::Message;
use tokio::io::AsyncRead;
use tokio::sync::mpsc;
use tokio_util::io::StreamReader;

pub(super) fn routes() -> Vec<Route> {
    vec![
        post("/images/create", Write.admin(), create),
        post("/images/load", Write.admin(), load),
        get("/images/search", ReadSensitive.admin(), search),
        get("/images/get", ReadSensitive.admin(), save_many),
        get("/distribution/{*rest}", ReadSensitive.deployer(), distribution),
    ]
}

/// Resolves an image name in its registry, for clients that pin the image to a digest.
async fn distribution(
    State(api): State<Api>,
    headers: HeaderMap,
    Path(rest): Path<String>,
) -> ApiResult {
    let Some(name) = rest.strip_suffix("/json") else {
        return Err(ApiError::not_found(format!("page not found: GET /distribution/{rest}")));
    };
    Ok(Json(resolve(&api, name, registry_auth(&headers)).await?).into_response())
}

/// The image that the cluster has under `name`, or else the one in its registry.
pub(crate) async fn resolve(
    api: &Api,
    name: &str,
    auth: Option<RegistryAuth>,
) -> ApiResult<DistributionInspect> {
    if is_confined(api) {
        return resolve_confined(api, name, auth).await;
    }
    if let Ok(name) = Reference::parse(name)
        && let Some(found) = api.images.resolve_image(name, auth.clone()).await?
    {
        return Ok(image_out::distribution(&found));
    }
    Ok(image_out::distribution(&api.engine()?.image_distribution(name, auth).await?))
}

/// Resolves an image name for a non-admin caller. Among the cluster's images, only those of the
/// caller's stacks and the explicitly allowed ones are considered.
async fn resolve_confined(
    api: &Api,
    name: &str,
    auth: Option<RegistryAuth>,
) -> ApiResult<DistributionInspect> {
    let name = Reference::parse(name).map_err(|err| ApiError::bad_request(err.to_string()))?;
    let may_use = deploys(api, stack_of(&name).as_deref()) || is_allowed(api, &name).await?;
    // A name with a digest is not looked up in the cluster. That lookup would match any image with
    // the digest regardless of its repository, and so bypass the permission check.
    if may_use
        && name.digest().is_none()
        && let Some(found) = api.images.resolve_image(name.clone(), auth.clone()).await?
    {
        return Ok(image_out::distribution(&found));
    }
    if stack_of(&name).is_some() {
        return Err(EngineError::NoSuch { object: "image", name: name.familiar() }.into());
    }
    let reach = if may_use { Reach::Anywhere } else { Reach::Public };
    let store = api.engine_unchecked().image_store();
    match store.distribution_within(reach, &name, auth).await {
        Ok(found) => Ok(image_out::distribution(&found)),
        Err(err) if err.is_retryable() => Err(ApiError::internal(chain(&err))),
        Err(err) => Err(ApiError::not_found(chain(&err))),
    }
}

async fn search(State(api): State<Api>, params: Params, headers: HeaderMap) -> ApiResult {
    let filters = params.filters(&["is-automated", "is-official", "stars"])?;
    let switch = |key| image_in::switch(&filters, key);
    let automated = switch("is-automated")?;
    let official = switch("is-official")?;
    let mut stars = 0;
    for text in filters.get("stars").into_iter().flatten() {
        stars = text
            .parse::<u64>()
            .map_err(|_| ApiError::bad_request(format!("invalid filter 'stars={text}'")))?
            .max(stars);
    }
    let limit = match params.number("limit")? {
        None | Some(0) => 25,
        Some(limit @ 1..=100) => limit,
        Some(limit) => {
            return Err(ApiError::bad_request(format!(
                "limit {limit} is outside the range of [1, 100]"
            )));
        }
    };
    let term = params.get("term").ok_or_else(|| ApiError::field("term", "it is required"))?;
    let (registry, term) = match term.split_once('/') {
        Some((host, rest)) if host.contains(['.', ':']) || host == "localhost" => (host, rest),
        _ => ("docker.io", term.strip_prefix("library/").unwrap_or(term)),
    };
    let place = Reference::parse(&format!("{registry}/search"))
        .map_err(|err| ApiError::field("term", err))?;
    let found =
        api.engine()?.image_store().search(&place, term, limit, registry_auth(&headers)).await;
    let mut found = found.map_err(|err| ApiError::internal(chain(&err)))?;
    found.retain(|row| {
        row.stars >= stars && official != Some(!row.is_official) && automated != Some(true)
    });
    let rows = found.into_iter().map(|row| SearchResult {
        name: row.name,
        description: row.description,
        star_count: row.stars,
        is_official: row.is_official,
        is_automated: false,
    });
    Ok(Json(Vec::from_iter(rows)).into_response())
}

async fn save_many(State(api): State<Api>, params: Params) -> ApiResult {
    save(&api, &params.all("names"), &params).await
}

pub(super) async fn save(api: &Api, names: &[&str], params: &Params) -> ApiResult {
    let (_, tar) =
        api.engine()?.image_save(names, &image_in::selected_platforms(params, "platform")?).await?;
    Ok(tar_response(tar))
}

async fn create(
    State(api): State<Api>,
    params: Params,
    headers: HeaderMap,
    request: Request,
) -> ApiResult {
    match (params.get("fromImage"), params.get("fromSrc")) {
        (Some(image), _) => pull(&api, image, &params, &headers).await,
        (None, Some(source)) => import(&api, source, &params, request).await,
        _ => Err(ApiError::bad_request("either `fromImage` or `fromSrc` is required")),
    }
}

async fn pull(api: &Api, image: &str, params: &Params, headers: &HeaderMap) -> ApiResult {
    let platform = image_in::target_platform(params)?.unwrap_or_default();
    let auth = registry_auth(headers);
    let names = names_to_pull(api, with_tag(image, params), auth.as_ref()).await?;
    api.audit.object(image, None);
    let (sink, progress) = mpsc::channel(PROGRESS_EVENTS_MAX);
    let engine = api.engine()?.clone();
    let work = async move {
        for name in names {
            engine.image_pull(&name, platform.clone(), auth.clone(), sink.clone()).await?;
        }
        Ok(Vec::new())
    };
    // A failure before the registry has sent the manifest is reported in the status, not in the
    // stream.
    let mut lines = with_result(progress_lines(progress), work).boxed();
    let first = lines.next().await.transpose()?;
    Ok(json_lines(api, stream::iter(first.map(Ok)).chain(lines)))
}

/// Returns the image names to pull. A repository name without a tag expands to all of its tags.
async fn names_to_pull(
    api: &Api,
    name: String,
    auth: Option<&RegistryAuth>,
) -> ApiResult<Vec<String>> {
    let bare = Reference::parse_name(&name)
        .ok()
        .filter(|name| name.tag().is_none() && name.digest().is_none());
    let Some(repository) = bare else { return Ok(vec![name]) };
    let tags = api.engine()?.image_store().tags(&repository, auth).await.map_err(PullError::from);
    let tags = tags.map_err(|err| {
        if err.is_retryable() {
            ApiError::internal(chain(&err))
        } else {
            ApiError::not_found(chain(&err))
        }
    })?;
    Ok(tags.iter().map(|tag| format!("{name}:{tag}")).collect())
}

/// Returns a stream that yields `progress` while `work` runs, followed by the result of `work`.
fn with_result(
    progress: BoxStream<'static, Message>,
    work: impl Future<Output = Result<Vec<Message>, EngineError>> + Send + 'static,
) -> impl Stream<Item = ApiResult<Message>> + Send {
    // The work continues if the client leaves; otherwise a partial download would be lost.
    let work = shoal_spawn::spawn(work);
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
    let platforms = image_in::selected_platforms(&params, "platform")?;
    let quiet = params.flag_or("quiet", true);
    let tar = body_reader(request);
    let (sink, progress) = ProgressSink::channel();
    let engine = api.engine()?.clone();
    let progress = progress_lines(progress).filter(move |_| std::future::ready(!quiet)).boxed();
    let work = async move {
        let mut lines = Vec::new();
        for loaded in engine.image_load(tar, platforms, sink).await? {
            for name in &loaded.names {
                lines.push(Message::stream(format!("Loaded image: {}\n", name.familiar())));
            }
            if loaded.names.is_empty() {
                lines.push(Message::stream(format!("Loaded image ID: {}\n", loaded.image.id)));
            }
        }
        Ok(lines)
    };
    Ok(json_lines(&api, with_result(progress, work)))
}

async fn import(api: &Api, source: &str, params: &Params, request: Request) -> ApiResult {
    // The image's history must not contain the URL's credentials or signature.
    let shown = source.split('?').next().and_then(|url| url.rsplit('@').next()).unwrap_or_default();
    let import = Import {
        name: image_in::new_name(params)?,
        changes: image_in::changes(params),
        message: params
            .get("message")
            .map_or_else(|| format!("Imported from {shown}"), str::to_owned),
        platform: image_in::target_platform(params)?,
    };
    let tar: Box<dyn AsyncRead + Send + Unpin> = if source == "-" {
        Box::new(body_reader(request))
    } else {
        let url =
            if source.contains("://") { source.to_owned() } else { format!("http://{source}") };
        let proxies = api.engine()?.options().registries.borrow().proxies.clone();
        let file = async {
            shoal_http::download(&shoal_http::parse_url(&url)?, None, &proxies, Reach::Anywhere)
                .await
        };
        let file = file.await.map_err(|err| {
            let status = match &err {
                RequestError::Status { status, .. } if status.is_client_error() => *status,
                RequestError::Invalid(_) => StatusCode::BAD_REQUEST,
                _ => StatusCode::INTERNAL_SERVER_ERROR,
            };
            ApiError::new(status, format!("failed to download `{shown}`: {}", chain(&err)))
        })?;
        Box::new(StreamReader::new(file.body))
    };
    let image = api.engine()?.image_import(tar, import).await?;
    Ok(json_lines(api, stream::iter([Ok(Message::status(image.id.to_string()))])))
}
