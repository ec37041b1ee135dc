//! Request bodies as types of the wire crate, and the places in them that errors and warnings name.

use crate::error::{ApiError, ApiResult};
use crate::fields::{Dialect, Fields, Warnings};
use crate::request::JsonBody;
use crate::version::ApiVersion;
use axum::extract::{FromRequest, Request};
use serde::de::DeserializeOwned;
use serde_json::Value;
use shoal_wire::docker::labels::LabelError;
use shoal_wire::go;
use std::fmt::Display;

/// A JSON body, read by Go's rules, and the place that stands for all of it.
pub(crate) struct Typed<T>(pub(crate) T, pub(crate) Place);

impl<S: Sync, T: DeserializeOwned> FromRequest<S> for Typed<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> ApiResult<Self> {
        Self::of(JsonBody::from_request(request, state).await?.0)
    }
}

impl<T: DeserializeOwned> Typed<T> {
    /// Reads all fields that are left.
    pub(crate) fn of(fields: Fields) -> ApiResult<Self> {
        let at = Place::of(&fields);
        Ok(Self(at.decode(fields.into_value())?, at))
    }
}

impl<T: DeserializeOwned> Typed<Option<T>> {
    /// Reads the field `name`. The place is that of the object that has the field.
    pub(crate) fn field(fields: &mut Fields, name: &str) -> ApiResult<Self> {
        let at = Place::of(fields);
        Ok(Self(at.field(name).decode(fields.take(name).unwrap_or_default())?, at))
    }
}

/// An object in a request's body.
#[derive(Debug, Clone)]
pub(crate) struct Place {
    /// The path of the enclosing field. It is empty, or ends with a dot.
    prefix: String,
    dialect: Dialect,
    warnings: Warnings,
}

impl Place {
    /// The whole body of a request.
    pub(crate) fn root(dialect: Dialect) -> Self {
        Self { prefix: String::new(), dialect, warnings: Warnings::default() }
    }

    fn of(fields: &Fields) -> Self {
        Self {
            prefix: fields.path_of(""),
            warnings: fields.warnings(),
            ..Self::root(fields.dialect())
        }
    }

    /// The object in a field of this one.
    pub(crate) fn field(&self, name: &str) -> Self {
        Self {
            prefix: format!("{}{name}.", self.prefix),
            dialect: self.dialect,
            warnings: self.warnings(),
        }
    }

    /// Converts each item of the list `name`, which `read` gets with its place.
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

    /// The warnings about the whole body. They grow while it is read.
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

    /// Fails if a field of Docker's that this daemon does not support is set.
    pub(crate) fn refuse(&self, name: &str, is_set: bool, why: &str) -> ApiResult<()> {
        let text = || format!("field `{}{name}` is not supported: {why}", self.prefix);
        if is_set { Err(ApiError::bad_request(text())) } else { Ok(()) }
    }

    /// Warns if a field that Docker accepts, and that has no effect here, is set.
    pub(crate) fn disregard(&self, name: &str, is_set: bool, why: &str) {
        if is_set {
            self.warn(format!("`{}{name}` has no effect: {why}", self.prefix));
        }
    }

    /// Reads the value at this place. The dialect decides whether unknown fields are a warning or an error.
    fn decode<T: DeserializeOwned>(&self, value: Value) -> ApiResult<T> {
        let decoded = go::decode(value).map_err(|err| {
            let path = self.path_to(err.path.as_deref().unwrap_or_default());
            ApiError::field(if path.is_empty() { "body" } else { &path }, err.reason)
        })?;
        for path in &decoded.unknown {
            let text = format!("unknown field `{}`", self.path_to(path));
            match self.dialect {
                Dialect::Docker(_) => self.warn(format!("{text} was ignored")),
                Dialect::Shoal => return Err(ApiError::bad_request(text)),
            }
        }
        Ok(decoded.value)
    }

    fn path_to(&self, inner: &str) -> String {
        let has_no_name = inner.is_empty() || inner.starts_with('[');
        let prefix = if has_no_name { self.prefix.trim_end_matches('.') } else { &self.prefix };
        format!("{prefix}{inner}")
    }
}
