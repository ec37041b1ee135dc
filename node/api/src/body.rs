//! Decodes request bodies into types of the wire crate, and tracks the field paths that errors and
//! warnings refer to.

use crate::error::{ApiError, ApiResult};
use crate::request::read_json;
use crate::version::ApiVersion;
use axum::extract::{FromRequest, Request};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::Value;
use shoal_wire::docker::labels::LabelError;
use shoal_wire::go;
use std::fmt::Display;
use std::sync::Arc;

/// The maximum number of warnings about one body.
const WARNINGS_MAX: usize = 32;

/// A JSON body, decoded by Go's rules, and the `BodyPath` of its root.
pub(crate) struct Typed<T>(pub(crate) T, pub(crate) BodyPath);

impl<S: Sync, T: DeserializeOwned> FromRequest<S> for Typed<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> ApiResult<Self> {
        let (head, body) = request.into_parts();
        let dialect = if head.uri.path().starts_with("/shoal/") {
            Dialect::Shoal
        } else {
            Dialect::Docker(ApiVersion::of(&head.extensions))
        };
        Self::of(read_json(&head, body).await?, dialect)
    }
}

impl<T: DeserializeOwned> Typed<T> {
    /// Reads a whole body. The API in use (Docker's or Shoal's) determines whether unknown fields
    /// are a warning or an error.
    pub(crate) fn of(body: Value, dialect: Dialect) -> ApiResult<Self> {
        let decoded = go::decode(body).map_err(|err| ApiError::bad_request(err.to_string()))?;
        let at = BodyPath::root(dialect);
        for path in &decoded.unknown {
            let text = format!("unknown field `{path}`");
            match dialect {
                Dialect::Docker(_) => at.warn(format!("{text} was ignored")),
                Dialect::Shoal => return Err(ApiError::bad_request(text)),
            }
        }
        Ok(Self(decoded.value, at))
    }
}

/// The API that a body belongs to.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Dialect {
    /// Docker's API. Unknown fields are ignored, because a client may be newer than the daemon.
    Docker(ApiVersion),
    /// `/shoal/v1`. Unknown fields are rejected, because a newer client would otherwise request
    /// something that silently does not happen.
    Shoal,
}

/// Warnings for the client about its request body. Any warnings that are not returned in a response
/// are logged instead.
#[derive(Debug, Clone, Default)]
pub(crate) struct Warnings(Arc<Mutex<Vec<String>>>);

impl Warnings {
    /// Like [`Self::take`], for answers that have `null` instead of an empty list.
    pub(crate) fn take_or_null(&self) -> Option<Vec<String>> {
        Some(self.take()).filter(|warnings| !warnings.is_empty())
    }

    /// Adds a warning about a part of the body, unless there are too many.
    pub(crate) fn add(&self, text: String) {
        let mut warnings = self.0.lock();
        if warnings.len() < WARNINGS_MAX {
            warnings.push(text);
        }
    }

    /// Adds warnings that concern the request as a whole.
    pub(crate) fn extend(&self, warnings: Vec<String>) {
        self.0.lock().extend(warnings);
    }

    /// Takes the warnings collected so far, to include them in the response.
    pub(crate) fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock())
    }
}

impl Drop for Warnings {
    fn drop(&mut self) {
        if let Some(warnings) = Arc::get_mut(&mut self.0).map(Mutex::get_mut)
            && !warnings.is_empty()
        {
            tracing::info!(?warnings, "parts of a request were ignored");
        }
    }
}

/// The location of an object within a request body, for errors and warnings.
#[derive(Debug, Clone)]
pub(crate) struct BodyPath {
    /// The path of the enclosing field. It is empty, or ends with a dot.
    prefix: String,
    dialect: Dialect,
    warnings: Warnings,
}

impl BodyPath {
    /// Returns the path of the root of a request body.
    pub(crate) fn root(dialect: Dialect) -> Self {
        Self { prefix: String::new(), dialect, warnings: Warnings::default() }
    }

    /// Returns the path of this object's field `name`.
    pub(crate) fn field(&self, name: &str) -> Self {
        Self {
            prefix: format!("{}{name}.", self.prefix),
            dialect: self.dialect,
            warnings: self.warnings(),
        }
    }

    /// Converts each item of the list `name` with `read`, which receives the item and its path.
    pub(crate) fn each<T, U>(
        &self,
        name: &str,
        items: Vec<T>,
        mut read: impl FnMut(T, &Self) -> ApiResult<U>,
    ) -> ApiResult<Vec<U>> {
        let items = items.into_iter().enumerate();
        items.map(|(index, item)| read(item, &self.field(&format!("{name}[{index}]")))).collect()
    }

    /// The version of the API that the client speaks.
    pub(crate) fn version(&self) -> ApiVersion {
        match self.dialect {
            Dialect::Docker(version) => version,
            Dialect::Shoal => ApiVersion::default(),
        }
    }

    /// Whether the body belongs to `/shoal/v1`.
    pub(crate) fn is_own_dialect(&self) -> bool {
        matches!(self.dialect, Dialect::Shoal)
    }

    /// Returns the warnings for the whole body. More are added as the body is read.
    pub(crate) fn warnings(&self) -> Warnings {
        self.warnings.clone()
    }

    pub(crate) fn warn(&self, text: impl Into<String>) {
        self.warnings.add(text.into());
    }

    /// An error about a field of this object.
    pub(crate) fn error(&self, name: &str, reason: impl Display) -> ApiError {
        ApiError::field(&format!("{}{name}", self.prefix), reason)
    }

    pub(crate) fn label_error(&self, err: LabelError) -> ApiError {
        self.field("Labels").error(&err.label, err.reason)
    }

    /// Fails if `is_set` is true. Use this for a Docker API field that this daemon does not
    /// support.
    pub(crate) fn refuse(&self, name: &str, is_set: bool, why: &str) -> ApiResult<()> {
        let text = || format!("field `{}{name}` is not supported: {why}", self.prefix);
        if is_set { Err(ApiError::bad_request(text())) } else { Ok(()) }
    }

    /// Adds a warning if `is_set` is true. Use this for a Docker API field that has no effect in
    /// Shoal.
    pub(crate) fn disregard(&self, name: &str, is_set: bool, why: &str) {
        if is_set {
            self.warn(format!("`{}{name}` has no effect: {why}", self.prefix));
        }
    }
}
