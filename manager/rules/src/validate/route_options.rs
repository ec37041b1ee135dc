//! Validates the route options that modify requests or responses.

use shoal_model::route::RouteOptions;
use shoal_model::route::options::{
    Cors, ErrorPages, RateLimit, RequestHeader, StatusRange, is_authority, is_framing_header,
    is_token,
};

/// The maximum number of items in each list of a route's options. The lists are scanned for each
/// request.
const ITEMS_MAX: usize = 32;
const ITEM_BYTES_MAX: usize = 300;
const VALUE_BYTES_MAX: usize = 4_096;

/// What is wrong with an option. No message quotes the value of a header, which may be a token.
#[derive(Debug, thiserror::Error)]
pub(super) enum OptionError {
    #[error("`{option}` is given more than {ITEMS_MAX} times")]
    TooMany { option: &'static str },
    #[error("`{option}` `{name}`: this name is not valid in HTTP")]
    Name { option: &'static str, name: String },
    #[error("`request-header` `{name}`: only the proxy sets this header: remove it")]
    FramingHeader { name: String },
    #[error("`request-header` `{name}` is given twice: keep one")]
    RepeatedHeader { name: String },
    #[error(
        "`request-header` `{name}`: the value must be printable ASCII of at most {VALUE_BYTES_MAX} bytes"
    )]
    HeaderValue { name: String },
    #[error("`request-header` `Host` needs a value of the form HOST[:PORT]")]
    Host,
    #[error("the options `cors-…` need an origin: add one, as in `cors=https://app.example.com`")]
    NoOrigin,
    #[error(
        "`cors` `{origin}`: expected `*`, or an origin such as `https://app.example.com` (lower \
         case, without a path, a wildcard or the scheme's default port)"
    )]
    Origin { origin: String },
    #[error(
        "`cors-credentials` can't be used with `{option}=*`, because browsers reject that \
         combination: list the values explicitly"
    )]
    CredentialsForAll { option: &'static str },
    #[error("`rate-burst` needs a limit: add one, as in `rate-limit=100/s`")]
    NoRate,
    #[error("`rate-limit` needs a period from 1ms to 720h, and `rate-burst` at least 1")]
    Rate,
    #[error("`error-status` `{range}`: only statuses from 400 to 599 can have an error page")]
    Status { range: StatusRange },
}

/// Checks the options.
///
/// # Errors
/// The first invalid option.
pub(super) fn check(options: &RouteOptions) -> Result<(), OptionError> {
    request_headers(&options.request_headers)?;
    options.cors.iter().try_for_each(cors)?;
    options.rate_limits.iter().try_for_each(rate_limit)?;
    options.error_pages.iter().try_for_each(error_pages)
}

fn require(holds: bool, otherwise: OptionError) -> Result<(), OptionError> {
    if holds { Ok(()) } else { Err(otherwise) }
}

fn token(option: &'static str, name: &str) -> Result<(), OptionError> {
    let shown = name.escape_debug().take(ITEM_BYTES_MAX).collect();
    require(
        is_token(name) && name.len() <= ITEM_BYTES_MAX,
        OptionError::Name { option, name: shown },
    )
}

fn request_headers(all: &[RequestHeader]) -> Result<(), OptionError> {
    require(all.len() <= ITEMS_MAX, OptionError::TooMany { option: "request-header" })?;
    for (place, header) in all.iter().enumerate() {
        let RequestHeader { name, value, .. } = header;
        token("request-header", name)?;
        require(!is_framing_header(name), OptionError::FramingHeader { name: name.clone() })?;
        let is_new = all[..place].iter().all(|other| !other.name.eq_ignore_ascii_case(name));
        require(is_new, OptionError::RepeatedHeader { name: name.clone() })?;
        let is_text = value.bytes().all(|byte| byte == b'\t' || (b' '..=b'~').contains(&byte));
        let is_value = is_text && value.len() <= VALUE_BYTES_MAX;
        require(is_value, OptionError::HeaderValue { name: name.clone() })?;
        require(!header.is_host() || is_authority(value), OptionError::Host)?;
    }
    Ok(())
}

fn cors(cors: &Cors) -> Result<(), OptionError> {
    require(!cors.origins.is_empty(), OptionError::NoOrigin)?;
    if let Some(origin) = cors.origins.iter().find(|origin| !is_origin(origin)) {
        let origin = origin.escape_debug().take(ITEM_BYTES_MAX).collect();
        return Err(OptionError::Origin { origin });
    }
    let names = [
        ("cors-method", &cors.methods),
        ("cors-header", &cors.headers),
        ("cors-expose", &cors.exposed_headers),
    ];
    for (option, list) in names {
        list.iter().try_for_each(|name| token(option, name))?;
    }
    for (option, list) in [("cors", &cors.origins)].into_iter().chain(names) {
        require(list.len() <= ITEMS_MAX, OptionError::TooMany { option })?;
        let is_for_all = list.iter().any(|item| item == "*");
        require(
            !(is_for_all && cors.allows_credentials),
            OptionError::CredentialsForAll { option },
        )?;
    }
    Ok(())
}

/// Whether the text is `*`, or an origin as browsers send it. Any other spelling would never match.
/// `null` is refused too, since every site can give a frame that origin.
fn is_origin(text: &str) -> bool {
    let Some((scheme, authority)) = text.split_once("://") else { return text == "*" };
    let has_usual_port = (scheme == "https" && authority.ends_with(":443"))
        || (scheme == "http" && authority.ends_with(":80"));
    is_token(scheme)
        && !scheme.contains('*')
        && is_authority(authority)
        && !has_usual_port
        && text.len() <= ITEM_BYTES_MAX
        && !text.bytes().any(|byte| byte.is_ascii_uppercase())
}

fn rate_limit(limit: &RateLimit) -> Result<(), OptionError> {
    require(limit.requests > 0, OptionError::NoRate)?;
    let has_period = (1..=RateLimit::PERIOD_MS_MAX).contains(&limit.period_ms);
    require(has_period && limit.burst != Some(0), OptionError::Rate)
}

fn error_pages(pages: &ErrorPages) -> Result<(), OptionError> {
    require(pages.statuses.len() <= ITEMS_MAX, OptionError::TooMany { option: "error-status" })?;
    let odd = pages.statuses.iter().find(|range| range.first < 400 || range.last > 599);
    odd.map_or(Ok(()), |range| Err(OptionError::Status { range: *range }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::route::options::Stage;

    #[test]
    fn a_request_header_frames_nothing_and_leaves_a_host() {
        let is_valid = |name: &str, value: &str| {
            let stage = Stage::AfterLogin;
            request_headers(&[RequestHeader { name: name.into(), value: value.into(), stage }])
                .is_ok()
        };
        for (name, value) in [("X-Token", "a b"), ("Cookie", ""), ("Host", "inner:8080")] {
            assert!(is_valid(name, value), "{name}");
        }
        for (name, value) in [
            ("Transfer-Encoding", "chunked"),
            ("content-length", ""),
            ("Upgrade", "h2c"),
            ("Host", ""),
            ("Host", "a/b"),
            ("X Y", "1"),
            ("X", "1\r\nY: 2"),
        ] {
            assert!(!is_valid(name, value), "{name}: {value}");
        }
    }

    #[test]
    fn an_origin_is_one_that_a_browser_sends_and_credentials_need_its_name() {
        let is_valid = |origin: &str, allows_credentials| {
            cors(&Cors { origins: vec![origin.into()], allows_credentials, ..Cors::default() })
                .is_ok()
        };
        for origin in ["https://a.test", "http://localhost:3000", "http://[::1]:8", "app://local"] {
            assert!(is_valid(origin, true), "{origin}");
        }
        assert!(is_valid("*", false) && !is_valid("*", true));
        for origin in
            ["a.test", "null", "https://a.test/", "https://A.test", "https://*.a", "https://a:443"]
        {
            assert!(!is_valid(origin, false), "{origin}");
        }
    }
}
