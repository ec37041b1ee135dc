//! Request extractors for handlers: parameters, filters, a bounded JSON body.

use crate::error::{ApiError, ApiResult};
use crate::version::ApiVersion;
use axum::extract::FromRequestParts;
use http::StatusCode;
use http::request::Parts;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use serde_json::Value;
use shoal_model::Timestamp;
use shoal_model::spec::Platform;
use std::collections::BTreeMap;

/// Largest JSON body in bytes.
pub(crate) const BODY_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Docker's filters: key to accepted values.
pub(crate) type Filters = BTreeMap<String, Vec<String>>;

/// The query of a request.
#[derive(Debug, Clone, Default)]
pub(crate) struct Params {
    pairs: Vec<(String, String)>,
    pub(crate) version: ApiVersion,
}

impl<S: Sync> FromRequestParts<S> for Params {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> ApiResult<Self> {
        let query = parts.uri.query().unwrap_or_default();
        let pairs = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        Ok(Self { pairs, version: ApiVersion::of(&parts.extensions) })
    }
}

impl Params {
    /// Creates parameters from name and value pairs, for a call that did not arrive with an HTTP
    /// query.
    pub(crate) fn of(pairs: Vec<(&str, String)>) -> Self {
        let pairs = pairs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        Self { pairs, ..Self::default() }
    }

    /// Returns a parameter's value, unless it is absent or empty.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.pairs
            .iter()
            .find(|(key, _)| key == name)
            .map(|(_, value)| value.as_str())
            .filter(|value| !value.is_empty())
    }

    /// All values of a parameter that may be repeated.
    pub(crate) fn all(&self, name: &str) -> Vec<&str> {
        let matches = self.pairs.iter().filter(|(key, _)| key == name);
        matches.map(|(_, value)| value.as_str()).collect()
    }

    /// The value of a parameter, or an empty string if it is absent.
    pub(crate) fn text(&self, name: &str) -> String {
        self.get(name).unwrap_or_default().to_owned()
    }

    /// Reads a boolean parameter as Docker does: it is true unless it is `0`, `no`, `false`,
    /// `none`, empty or absent.
    pub(crate) fn flag(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| {
            !matches!(
                value.trim().to_ascii_lowercase().as_str(),
                "" | "0" | "no" | "false" | "none"
            )
        })
    }

    /// Reads a boolean parameter, and returns `default` if it is absent or empty.
    pub(crate) fn flag_or(&self, name: &str, default: bool) -> bool {
        match self.get(name) {
            None => default,
            Some(_) => self.flag(name),
        }
    }

    /// Parses a parameter as a number.
    pub(crate) fn number<T: std::str::FromStr>(&self, name: &str) -> ApiResult<Option<T>> {
        self.get(name)
            .map(|text| {
                text.parse()
                    .map_err(|_| ApiError::field(name, format!("`{text}` is not a valid number")))
            })
            .transpose()
    }

    /// Parses a parameter as a timestamp.
    pub(crate) fn time(&self, name: &str) -> ApiResult<Option<Timestamp>> {
        let text = self.get(name).unwrap_or_default();
        crate::time::parse_time(name, text, crate::time::now())
    }

    /// Parses the parameter `platform` as `os`, `architecture` or `os/architecture[/variant]`. A
    /// missing part defaults to this machine's.
    pub(crate) fn platform(&self) -> ApiResult<Option<Platform>> {
        let Some(text) = self.get("platform") else { return Ok(None) };
        text.parse()
            .map(Some)
            .map_err(|err| ApiError::field("platform", format!("`{text}`: {err}")))
    }

    /// The filters, in the new form `{"k":["v"]}` or the old one `{"k":{"v":true}}`. A key outside
    /// `known` is refused.
    pub(crate) fn filters(&self, known: &[&str]) -> ApiResult<Filters> {
        let filters = self.all_filters()?;
        match filters.keys().find(|key| !known.contains(&key.as_str())) {
            Some(key) => Err(ApiError::bad_request(format!("invalid filter '{key}'"))),
            None => Ok(filters),
        }
    }

    /// Like [`Self::filters`], but ignores unknown keys. Use this for routes on which Docker
    /// ignores them.
    pub(crate) fn known_filters(&self, known: &[&str]) -> ApiResult<Filters> {
        let (filters, unknown): (Filters, Filters) =
            self.all_filters()?.into_iter().partition(|(key, _)| known.contains(&key.as_str()));
        if !unknown.is_empty() {
            // A read-only caller chooses these keys, and must not be able to flood the log with
            // them. So they are logged only at debug level.
            tracing::debug!(filters = ?unknown.keys(), "unknown filters were ignored");
        }
        Ok(filters)
    }

    fn all_filters(&self) -> ApiResult<Filters> {
        self.get("filters").filter(|text| *text != "null").map_or(Ok(Filters::new()), parse_filters)
    }
}

fn parse_filters(text: &str) -> ApiResult<Filters> {
    let refuse = || ApiError::bad_request(format!("invalid filter: `{text}`"));
    let Ok(Value::Object(map)) = serde_json::from_str(text) else {
        return Err(refuse());
    };
    map.into_iter()
        .map(|(key, values)| {
            let values = match values {
                Value::Array(items) => items
                    .into_iter()
                    .map(|item| match item {
                        Value::String(text) => Ok(text),
                        _ => Err(refuse()),
                    })
                    .collect::<ApiResult<_>>()?,
                Value::Object(set) => set
                    .into_iter()
                    .filter(|(_, on)| on.as_bool().unwrap_or(false))
                    .map(|(value, _)| value)
                    .collect(),
                Value::Null => Vec::new(),
                _ => return Err(refuse()),
            };
            Ok((key, values))
        })
        .collect()
}

/// Reads a JSON body of at most [`BODY_BYTES_MAX`]. An empty body is null.
pub(crate) async fn read_json(head: &Parts, body: axum::body::Body) -> ApiResult<Value> {
    let bytes = match Limited::new(body, BODY_BYTES_MAX).collect().await {
        Ok(body) => body.to_bytes(),
        Err(err) if err.downcast_ref::<LengthLimitError>().is_some() => {
            return Err(ApiError::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                format!("the request body is larger than {BODY_BYTES_MAX} bytes"),
            ));
        }
        Err(err) => {
            return Err(ApiError::bad_request(format!("failed to read the request body: {err}")));
        }
    };
    if bytes.trim_ascii().is_empty() {
        return Ok(Value::Null);
    }
    check_media_type(head)?;
    parse_json(&String::from_utf8_lossy(&bytes))
}

/// Removes the leading slash from a container name in the path. Clients read names with that slash,
/// and put them into paths unchanged.
pub(crate) fn drop_slash_of_name(uri: &mut http::Uri) {
    let rest = uri.path_and_query().and_then(|path| path.as_str().strip_prefix("/containers//"));
    if let Some(Ok(plain)) = rest.map(|rest| format!("/containers/{rest}").parse()) {
        *uri = plain;
    }
}

fn check_media_type(head: &Parts) -> ApiResult<()> {
    let header = head.headers.get(http::header::CONTENT_TYPE);
    let text = header.and_then(|header| header.to_str().ok()).unwrap_or_default();
    let media_type = text.split(';').next().unwrap_or_default().trim();
    if media_type.eq_ignore_ascii_case("application/json") {
        return Ok(());
    }
    Err(ApiError::bad_request(format!(
        "unsupported Content-Type header ({text}): must be 'application/json'"
    )))
}

fn parse_json(text: &str) -> ApiResult<Value> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter();
    let value = values.next().unwrap_or(Ok(Value::Null));
    let value = value.map_err(|err| syntax_error(text, &err))?;
    match values.next() {
        None => Ok(value),
        Some(_) => Err(ApiError::bad_request("unexpected content after JSON")),
    }
}

/// Formats a syntax error as Go's decoder does, and adds its position.
fn syntax_error(text: &str, err: &serde_json::Error) -> ApiError {
    const PLACES: [(&str, &str); 5] = [
        ("key must be", "looking for beginning of object key string"),
        ("expected value", "looking for beginning of value"),
        ("expected `:`", "after object key"),
        ("expected `,` or `}`", "after object key:value pair"),
        ("expected `,` or `]`", "after array element"),
    ];
    let message = err.to_string();
    let line = err.line();
    let column = err.column();
    let rest = text.lines().nth(line.saturating_sub(1));
    let found = rest.and_then(|rest| rest.get(column.saturating_sub(1)..)?.chars().next());
    let reason = match (found, PLACES.iter().find(|(start, _)| message.starts_with(start))) {
        _ if err.is_eof() => "unexpected EOF".to_owned(),
        (Some(found), Some((_, place))) => {
            format!("invalid character {found:?} {place} at line {line} column {column}")
        }
        _ => message,
    };
    ApiError::bad_request(format!("invalid JSON: {reason}"))
}

/// Whether labels satisfy Docker's label filters: each `key` or `key=value` must hold.
pub(crate) fn labels_match(
    labels: &BTreeMap<String, String>,
    wanted: Option<&Vec<String>>,
) -> bool {
    wanted.into_iter().flatten().all(|wanted| match wanted.split_once('=') {
        Some((key, value)) => labels.get(key).is_some_and(|found| found == value),
        None => labels.contains_key(wanted),
    })
}

/// Whether the filters `label` and `label!` select an object for pruning.
pub(crate) fn labels_allow_pruning(labels: &BTreeMap<String, String>, filters: &Filters) -> bool {
    let spared = filters.get("label!").filter(|values| !values.is_empty());
    labels_match(labels, filters.get("label"))
        && !(spared.is_some() && labels_match(labels, spared))
}

/// Parses the filter `until`.
pub(crate) fn until(filters: &Filters) -> ApiResult<Option<Timestamp>> {
    let Some(text) = filters.get("until").and_then(|values| values.first()) else {
        return Ok(None);
    };
    if filters.get("until").is_some_and(|values| values.len() > 1) {
        return Err(ApiError::bad_request("more than one until filter specified"));
    }
    // In this filter, `0` means the Unix epoch. Treating it as "not set" would prune everything.
    Ok(Some(crate::time::parse_time("until", text, crate::time::now())?.unwrap_or_default()))
}

/// Whether an object passes the filter `key`: either the filter is absent, or `accepts` returns
/// true for one of its values.
pub(crate) fn passes(filters: &Filters, key: &str, mut accepts: impl FnMut(&str) -> bool) -> bool {
    match filters.get(key) {
        Some(values) if !values.is_empty() => values.iter().any(|value| accepts(value)),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_filters_are_read() {
        for text in [r#"{"name":["a","b"]}"#, r#"{"name":{"a":true,"b":true,"c":false}}"#] {
            let params =
                Params { pairs: vec![("filters".into(), text.into())], ..Params::default() };
            let filters = params.filters(&["name"]).unwrap();
            assert_eq!(filters["name"], ["a", "b"]);
        }
        for text in ["[]", "x", r#"{"name":[1]}"#, r#"{"name":"a"}"#, r#"{"other":["a"]}"#] {
            let params =
                Params { pairs: vec![("filters".into(), text.into())], ..Params::default() };
            assert!(params.filters(&["name"]).is_err(), "{text}");
        }
    }

    #[test]
    fn switches_are_read_as_docker_reads_them() {
        for (text, on) in [("1", true), ("true", true), ("0", false), ("False", false), ("", false)]
        {
            let params = Params { pairs: vec![("all".into(), text.into())], ..Params::default() };
            assert_eq!(params.flag("all"), on, "{text}");
        }
    }
}
