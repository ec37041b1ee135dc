//! Images made of containers.

use crate::convert::image_out::{SETTINGS, is_set};
use crate::convert::{common, container_out, image_in};
use crate::error::{ApiError, ApiResult};
use crate::fields::Fields;
use crate::json::Json;
use crate::request::{JsonBody, Params};
use crate::routing::post;
use crate::state::Api;
use axum::Router;
use axum::extract::State;
use axum::response::IntoResponse;
use http::StatusCode;
use serde_json::json;
use shoal_dockerfile::Settings;
use shoal_engine::Commit;

pub(super) fn routes() -> Router<Api> {
    Router::new().route("/commit", post(commit))
}

async fn commit(State(api): State<Api>, params: Params, JsonBody(body): JsonBody) -> ApiResult {
    let name = image_in::new_name(&params)?;
    let info = api.engine.inspect(&params.text("container")).await?;
    let mut settings = Settings::new(&container_out::inspect(&info, params.version)["Config"]);
    if let Ok(parent) = api.engine.image_store().resolve(&info.image_id) {
        settings.set("Shell", parent.json["config"]["Shell"].clone());
    }
    merge(&mut settings, body)?;
    let changes = image_in::changes(&params);
    let mut settings =
        shoal_spawn::spawn_blocking(move || settings.change(&changes).map(|()| settings))
            .await
            .map_err(|err| ApiError::internal(format!("the commit was aborted: {err}")))?
            .map_err(|err| ApiError::bad_request(err.0))?;
    settings.fields.retain(|key, value| SETTINGS.contains(&key.as_str()) && is_set(value));
    let (author, comment) = (params.text("author"), params.text("comment"));
    let commit = Commit { name, author, comment, settings, pause: params.flag_or("pause", true) };
    // It goes on if the client leaves: the container must be thawed.
    let work =
        shoal_spawn::spawn(async move { api.engine.commit(&info.id.to_string(), commit).await });
    let image = work
        .await
        .map_err(|err| ApiError::internal(format!("the commit was aborted: {err}")))??;
    Ok((StatusCode::CREATED, Json(json!({ "Id": image.id.to_string() }))).into_response())
}

/// The body is a container's configuration. Its other fields have no place in an image.
fn merge(settings: &mut Settings, mut body: Fields) -> ApiResult<()> {
    for key in ["User", "WorkingDir", "StopSignal"] {
        let text = body.string(key)?;
        if !text.is_empty() {
            settings.set(key, text.into());
        }
    }
    for key in ["Entrypoint", "Cmd", "Shell", "OnBuild"] {
        if let Some(words) = body.command(key)? {
            if key == "Entrypoint" && !words.is_empty() {
                settings.fields.remove("Cmd");
            }
            settings.set(key, words.into());
        }
    }
    for key in ["ExposedPorts", "Volumes"] {
        body.set(key)?.iter().for_each(|name| settings.insert(key, name, json!({})));
    }
    for (name, value) in body.labels("Labels")? {
        settings.insert("Labels", &name, value.into());
    }
    for entry in body.strings("Env")? {
        let (name, value) = entry.split_once('=').unwrap_or((&entry, ""));
        settings.set_variable(name, value);
    }
    if let Some(check) = common::healthcheck(&mut body, "Healthcheck")? {
        settings.set("Healthcheck", common::healthcheck_json(&check));
    }
    Ok(())
}
