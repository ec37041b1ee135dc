//! The Docker API version that a request specifies. Responses depend on this version.

use crate::error::{ApiError, ApiResult};
use axum::extract::FromRequestParts;
use http::request::Parts;
use http::{Extensions, Uri};

/// The newest supported version of Docker's API.
pub const API_VERSION: &str = "1.57";

/// The oldest supported version of Docker's API.
pub const API_VERSION_MIN: &str = "1.24";

const MINOR_MAX: u32 = 57;
const MINOR_MIN: u32 = 24;

/// Version `1.<minor>`. The default, for a path without a prefix, is the newest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ApiVersion(pub(crate) u32);

impl Default for ApiVersion {
    fn default() -> Self {
        Self(MINOR_MAX)
    }
}

impl ApiVersion {
    /// Whether this version is older than `1.<minor>`.
    pub(crate) const fn before(self, minor: u32) -> bool {
        self.0 < minor
    }

    /// Whether this version is `1.<minor>` or newer.
    pub(crate) const fn since(self, minor: u32) -> bool {
        self.0 >= minor
    }

    /// Returns the version that the server has stored in the request's extensions.
    pub(crate) fn of(extensions: &Extensions) -> Self {
        extensions.get().copied().unwrap_or_default()
    }

    /// Removes the `/v1.xx` prefix from a URI, and returns that version. Unsupported versions are
    /// refused.
    pub(crate) fn strip(uri: &mut Uri) -> ApiResult<Self> {
        let Some((text, asked, rest)) = uri.path_and_query().and_then(|it| split(it.as_str()))
        else {
            return Ok(Self::default());
        };
        if asked < (1, MINOR_MIN) {
            return Err(ApiError::bad_request(format!(
                "client version {text} is too old. Minimum supported API version is {API_VERSION_MIN}, please upgrade \
                 your client to a newer version"
            )));
        }
        if asked > (1, MINOR_MAX) {
            return Err(ApiError::bad_request(format!(
                "client version {text} is too new. Maximum supported API version is {API_VERSION}"
            )));
        }
        *uri = rest.parse().map_err(|_| ApiError::bad_request("malformed path"))?;
        Ok(Self(asked.1))
    }
}

impl<S: Sync> FromRequestParts<S> for ApiVersion {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> ApiResult<Self> {
        Ok(Self::of(&parts.extensions))
    }
}

/// Splits a path's version prefix. Returns the version's text, its major and minor numbers, and the
/// rest of the path.
fn split(path: &str) -> Option<(&str, (u32, u32), &str)> {
    let path = path.strip_prefix("/v")?;
    let (text, rest) = path.split_at(path.find('/')?);
    let mut numbers = text.split('.').map(|number| number.parse().ok());
    Some((text, (numbers.next()??, numbers.next().unwrap_or(Some(0))?), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_prefix_is_stripped_and_checked() {
        let strip = |text: &str| {
            let mut uri: Uri = text.parse().unwrap();
            match ApiVersion::strip(&mut uri) {
                Ok(version) => format!("1.{} {uri}", version.0),
                Err(err) => err.to_string(),
            }
        };
        assert_eq!(strip("/version"), format!("{API_VERSION} /version"));
        assert_eq!(strip("/volumes/x"), format!("{API_VERSION} /volumes/x"));
        assert_eq!(strip("/v1.41/containers/json?all=1"), "1.41 /containers/json?all=1");
        for (uri, text) in
            [("/v1.23/info", "too old"), ("/v1.58/info", "too new"), ("/v2.0/info", "too new")]
        {
            assert!(strip(uri).contains(text), "{uri}");
        }
    }
}
