//! Secrets and configs.

use crate::body::Typed;
use crate::caller::Permission::{Read, Write};
use crate::cluster::{self, ask};
use crate::convert::secret as convert;
use crate::edge::table::{Route, delete, get, post};
use crate::error::{ApiError, ApiResult};
use crate::json::Json;
use crate::request::{Params, labels_match, passes};
use crate::state::Api;
use axum::extract::{Path, State};
use axum::response::IntoResponse;
use http::{StatusCode, Uri};
use shoal_model::control::request::{CreateSecret, ListSecrets, RemoveSecret, UpdateSecret};
use shoal_model::secret::SecretKind;
use shoal_model::{Secret, SecretId};
use shoal_wire::docker::labels::HasSettings as _;
use shoal_wire::docker::secret as wire;
use shoal_wire::docker::settings::{AS_FIELDS, STRICT};
use shoal_wire::docker::value::Created;

/// The prefix of Shoal's own routes. An update under it may change the data of a secret or config,
/// which an update by Docker's route may not.
const OWN: &str = "/shoal/v1";

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/secrets", Read.viewer(), list),
        post("/secrets/create", Write.deployer(), create),
        get("/secrets/{id}", Read.viewer(), inspect),
        delete("/secrets/{id}", Write.deployer(), remove),
        post("/secrets/{id}/update", Write.deployer(), update),
        get("/configs", Read.viewer(), list),
        post("/configs/create", Write.deployer(), create),
        get("/configs/{id}", Read.viewer(), inspect),
        delete("/configs/{id}", Write.deployer(), remove),
        post("/configs/{id}/update", Write.deployer(), update),
    ]
}

async fn list(State(api): State<Api>, uri: Uri, params: Params) -> ApiResult {
    let filters = params.filters(&["id", "label", "name", "names"])?;
    let kind = kind_of(&uri);
    let mut all =
        ask(&api, ListSecrets { id: None, config_data: kind == SecretKind::Config }).await?;
    all.retain(|Secret { id, spec, .. }| {
        spec.kind == kind
            && passes(&filters, "id", |value| id.to_string().starts_with(value))
            && passes(&filters, "name", |value| spec.name.starts_with(value))
            && passes(&filters, "names", |value| spec.name == value)
    });
    let mut all: Vec<_> = all.iter().map(|secret| written(secret, &params)).collect();
    all.retain(|secret| labels_match(&secret.spec.labels, filters.get("label")));
    Ok(Json(all).into_response())
}

fn written(secret: &Secret, params: &Params) -> wire::Secret {
    let mut out = convert::write(secret);
    if !params.flag(AS_FIELDS) {
        out.spec.settings_to_labels();
    }
    out
}

async fn create(
    State(api): State<Api>,
    uri: Uri,
    Typed(body, at): Typed<wire::SecretSpec>,
) -> ApiResult {
    let (spec, data) = convert::read(kind_of(&uri), body, &at)?;
    let id = SecretId::from_bits(rand::random());
    ask(&api, CreateSecret { id, spec, data }).await?;
    Ok((StatusCode::CREATED, Json(Created { id: id.to_string() })).into_response())
}

async fn inspect(
    State(api): State<Api>,
    uri: Uri,
    Path(text): Path<String>,
    params: Params,
) -> ApiResult {
    let kind = kind_of(&uri);
    let id = Some(cluster::secret_id(&api, kind, &text).await?);
    let found = ask(&api, ListSecrets { id, config_data: true }).await?.pop();
    let found = found.ok_or_else(|| ApiError::not_found(format!("{kind} {text} not found")))?;
    Ok(Json(written(&found, &params)).into_response())
}

pub(crate) async fn update(
    State(api): State<Api>,
    uri: Uri,
    Path(text): Path<String>,
    params: Params,
    Typed(body, at): Typed<wire::SecretSpec>,
) -> ApiResult {
    let version = super::swarm::version(&params)?;
    let (spec, data) = convert::read(kind_of(&uri), body, &at)?;
    let id = cluster::secret_id(&api, spec.kind, &text).await?;
    let data = Some(data).filter(|data| !data.0.is_empty());
    let new_revision = uri.path().starts_with(OWN);
    ask(&api, UpdateSecret { id, version, spec, data, new_revision }).await?;
    Ok(StatusCode::OK.into_response())
}

async fn remove(
    State(api): State<Api>,
    uri: Uri,
    Path(text): Path<String>,
    params: Params,
) -> ApiResult {
    let id = cluster::secret_id(&api, kind_of(&uri), &text).await?;
    ask(&api, RemoveSecret { id, is_strict: params.flag(STRICT) }).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

fn kind_of(uri: &Uri) -> SecretKind {
    let is_config = uri.path().trim_start_matches(OWN).starts_with("/configs");
    if is_config { SecretKind::Config } else { SecretKind::Secret }
}
