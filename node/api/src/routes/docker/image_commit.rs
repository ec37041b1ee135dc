//! Creates images from containers (`docker commit`).

use crate::body::{BodyPath, Typed};
use crate::caller::Permission::Write;
use crate::convert::image_out::{SETTINGS, is_set};
use crate::convert::{common, container_out, image_in};
use crate::edge::table::{Route, post};
use crate::error::{ApiError, ApiResult};
use crate::json::Json;
use crate::request::Params;
use crate::state::Api;
use axum::extract::State;
use axum::response::IntoResponse;
use http::StatusCode;
use serde_json::{Map, to_value};
use shoal_dockerfile::Settings;
use shoal_engine::Commit;
use shoal_wire::docker::container::{ContainerConfig, IdResponse};

pub(super) fn routes() -> Vec<Route> {
    vec![post("/commit", Write.admin(), commit)]
}

async fn commit(
    State(api): State<Api>,
    params: Params,
    Typed(body, at): Typed<ContainerConfig>,
) -> ApiResult {
    let name = image_in::new_name(&params)?;
    let info = api.engine()?.inspect(&params.text("container")).await?;
    api.audit.object(&info.name, None);
    let config = to_value(container_out::config(&info, params.version)).unwrap_or_default();
    let mut settings = Settings::new(&config);
    if let Ok(parent) = api.engine()?.image_store().resolve(&info.image_id) {
        settings.set("Shell", parent.json["config"]["Shell"].clone());
    }
    merge(&mut settings, body, &at)?;
    let changes = image_in::changes(&params);
    let mut settings =
        shoal_spawn::spawn_blocking(move || settings.change(&changes).map(|()| settings))
            .await
            .map_err(|err| ApiError::internal(format!("the commit was aborted: {err}")))?
            .map_err(|err| ApiError::bad_request(err.0))?;
    settings.fields.retain(|key, value| SETTINGS.contains(&key.as_str()) && is_set(value));
    let author = params.text("author");
    let comment = params.text("comment");
    let commit = Commit { name, author, comment, settings, pause: params.flag_or("pause", true) };
    // The commit continues if the client disconnects, because the container must be unpaused.
    let engine = api.engine()?.clone();
    let work = shoal_spawn::spawn(async move { engine.commit(&info.id.to_string(), commit).await });
    let image = work
        .await
        .map_err(|err| ApiError::internal(format!("the commit was aborted: {err}")))??;
    Ok((StatusCode::CREATED, Json(IdResponse { id: image.id.to_string() })).into_response())
}

/// Merges the container configuration in `body` into the image's `settings`. Fields that do not
/// apply to an image are skipped.
fn merge(settings: &mut Settings, body: ContainerConfig, at: &BodyPath) -> ApiResult<()> {
    for (key, text) in
        [("User", body.user), ("WorkingDir", body.working_dir), ("StopSignal", body.stop_signal)]
    {
        if !text.is_empty() {
            settings.set(key, text.into());
        }
    }
    for (key, words) in [
        ("Entrypoint", body.entrypoint),
        ("Cmd", body.cmd),
        ("Shell", body.shell),
        ("OnBuild", body.on_build.flatten()),
    ] {
        if let Some(words) = words {
            if key == "Entrypoint" && !words.is_empty() {
                settings.fields.remove("Cmd");
            }
            settings.set(key, words.into());
        }
    }
    for (key, set) in
        [("ExposedPorts", body.exposed_ports), ("Volumes", body.volumes.unwrap_or_default())]
    {
        set.keys().for_each(|name| settings.insert(key, name, Map::new().into()));
    }
    for (name, value) in body.labels {
        settings.insert("Labels", &name, value.into());
    }
    for entry in body.env.unwrap_or_default() {
        let (name, value) = entry.split_once('=').unwrap_or((&entry, ""));
        settings.set_variable(name, value);
    }
    if let Some(check) = body.healthcheck {
        let check = common::read_healthcheck(check, &at.field("Healthcheck"))?;
        settings
            .set("Healthcheck", to_value(common::write_healthcheck(&check)).unwrap_or_default());
    }
    Ok(())
}
