//! Reads what requests about images have in common: names, platforms, credentials, archives.

use crate::error::{ApiError, ApiResult};
use crate::request::{Filters, Params};
use axum::extract::Request;
use futures_util::TryStreamExt as _;
use http::HeaderMap;
use shoal_image::{Image, Reference, RegistryAuth};
use shoal_model::image::reference::split_tag;
use shoal_model::spec::Platform;
use shoal_wire::docker::image as wire;
use tokio_util::io::StreamReader;

const ARCHITECTURES: [&str; 9] =
    ["386", "amd64", "arm", "arm64", "loong64", "mips64le", "ppc64le", "riscv64", "s390x"];
const OTHER_SYSTEMS: [&str; 7] =
    ["darwin", "freebsd", "macos", "netbsd", "openbsd", "solaris", "windows"];

/// Combines `name` with the parameter `tag`, which contains a tag or a digest and replaces any tag
/// in `name`.
pub(crate) fn with_tag(name: &str, params: &Params) -> String {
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

pub(crate) fn body_reader(request: Request) -> impl tokio::io::AsyncRead + Send + Unpin + 'static {
    let data = request.into_body().into_data_stream();
    Box::pin(StreamReader::new(data.map_err(std::io::Error::other)))
}

/// Reads the credentials of a pull or push. As in Docker, a malformed header is treated as no
/// credentials, because aiodocker sends the text `placeholder`.
pub(crate) fn registry_auth(headers: &HeaderMap) -> Option<RegistryAuth> {
    let header = headers.get("x-registry-auth")?.to_str().ok()?;
    let read = RegistryAuth::from_header(header);
    read.inspect_err(|err| tracing::debug!(%err, "credentials were ignored")).ok()?
}

/// Returns the new image name that the parameters `repo` and `tag` specify.
pub(crate) fn new_name(params: &Params) -> ApiResult<Option<Reference>> {
    Ok(params.get("repo").map(|repo| shoal_engine::new_tag(&with_tag(repo, params))).transpose()?)
}

pub(crate) fn changes(params: &Params) -> Vec<String> {
    params.all("changes").into_iter().map(str::to_owned).collect()
}

/// The platform of an image that is to be pulled, imported or built.
pub(crate) fn target_platform(params: &Params) -> ApiResult<Option<Platform>> {
    let Some(platform) = params.platform()? else { return Ok(None) };
    let text = params.text("platform").to_ascii_lowercase();
    let first = text.split('/').next().unwrap_or_default();
    let reason = if !first.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c)) {
        format!("\"{first}\" is an invalid OS component")
    } else if OTHER_SYSTEMS.contains(&first) || platform.os != "linux" {
        "operating system is not supported; use linux".to_owned()
    } else if first != "linux" && !ARCHITECTURES.contains(&platform.parts().0) {
        "unknown operating system or architecture: invalid argument".to_owned()
    } else {
        return Ok(Some(platform));
    };
    Err(ApiError::bad_request(format!("invalid platform `{text}`: {reason}")))
}

/// Reads a parameter that selects one platform of an image. Its value is a JSON object.
pub(crate) fn selected_platform(params: &Params, key: &str) -> ApiResult<Option<Platform>> {
    if params.all(key).len() > 1 {
        return Err(ApiError::field(key, "multiple platforms are not supported: name only one"));
    }
    Ok(selected_platforms(params, key)?.pop())
}

pub(crate) fn selected_platforms(params: &Params, key: &str) -> ApiResult<Vec<Platform>> {
    params
        .all(key)
        .into_iter()
        .filter(|text| !text.is_empty())
        .map(|text| platform(key, text))
        .collect()
}

fn platform(key: &str, text: &str) -> ApiResult<Platform> {
    let wire::Platform { os, architecture, variant, .. } =
        serde_json::from_str(text).unwrap_or_default();
    if os.is_empty() || architecture.is_empty() {
        return Err(ApiError::field(key, "expected a JSON object with `os` and `architecture`"));
    }
    Ok(Platform::new(&os, &architecture, &variant))
}

pub(crate) fn check_platform(
    name: &str,
    image: &Image,
    wanted: Option<&Platform>,
) -> ApiResult<()> {
    let own = image.platform();
    match wanted {
        Some(wanted) if !wanted.admits(&own) => Err(ApiError::not_found(format!(
            "image with reference {name} was found but its platform ({}/{}) does not match the specified platform ({}/{})",
            own.os, own.architecture, wanted.os, wanted.architecture
        ))),
        _ => Ok(()),
    }
}

/// Reads a boolean filter. Returns `None` if the filter is absent.
pub(crate) fn switch(filters: &Filters, key: &str) -> ApiResult<Option<bool>> {
    match filters.get(key).map(|values| values.join(" ").to_ascii_lowercase()).as_deref() {
        None | Some("") => Ok(None),
        Some("1" | "true") => Ok(Some(true)),
        Some("0" | "false") => Ok(Some(false)),
        Some(other) => Err(ApiError::bad_request(format!("invalid filter '{key}=[{other}]'"))),
    }
}
