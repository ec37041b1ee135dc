//! A route of a service, and its text form, which flags, labels and Compose files share:
//! `HOST[/PATH]:PORT[,OPTION[=VALUE]]…`. Only the syntax is checked here; the managers check the
//! values.

use super::labels::{BLOCKS, BYTES, Form, MILLISECONDS, MILLISECONDS_OR_ZERO};
use super::value::Labels;
use crate::define::{objects, words};
use ipnet::IpNet;
use std::fmt;
use std::str::FromStr;

/// The options of the text form.
pub const OPTIONS: [&str; 25] = [
    "strip-prefix",
    "protocol",
    "tls",
    "allow",
    "basic-auth",
    "forward-auth",
    "auth-header",
    "header",
    "sticky",
    "max-body",
    "redirect",
    "stopped-page",
    "hide-paths",
    "request-header",
    "cors",
    "cors-method",
    "cors-header",
    "cors-expose",
    "cors-credentials",
    "cors-max-age",
    "compress",
    "rate-limit",
    "rate-burst",
    "error-page",
    "error-status",
];

/// The cookie name that is used if the option `sticky` has no value.
const STICKY_COOKIE_DEFAULT: &str = "shoal_task";

words! {
    /// The protocol between the proxy and the tasks. With `http` and `https`, only gRPC uses
    /// HTTP/2. `h2` is HTTP/2 with TLS.
    #[derive(schemars::JsonSchema)]
    pub enum RouteProtocol { Http = "http", H2c = "h2c", Https = "https", H2 = "h2" }
    /// Whether a route is served over HTTPS, or only over HTTP.
    #[derive(schemars::JsonSchema)]
    pub enum RouteTls { On = "on", Off = "off" }
}

objects! {
    /// Sends the requests for a host, or for a path of it, to a port of the service's tasks.
    #[derive(schemars::JsonSchema)]
    pub struct Route {
        /// A host name. It may begin with `*.`, which stands for one label.
        host: String,
    } omitempty {
        /// A path prefix that consists of whole segments. If empty, all paths match.
        path: String,
        /// Zero for a route that redirects.
        port: u16,
        /// Remove the path prefix before forwarding a request to a task.
        strip_prefix: bool,
        protocol: RouteProtocol,
        #[serde(rename = "TLS")]
        tls: RouteTls,
        /// The clients that may use the route; empty: all.
        #[schemars(with = "Vec<String>")]
        allow: Vec<IpNet>,
        /// The name of a secret in the format of `htpasswd`.
        basic_auth: Option<String>,
        /// The service that authorizes each request (forward auth): `SERVICE:PORT[/PATH]`.
        forward_auth: Option<String>,
        /// The response headers of the forward auth service that are passed on to the task.
        auth_headers: Vec<String>,
        /// Headers to set in every response. An empty value removes the header.
        headers: Labels,
        /// The name of the cookie that pins a client to one task (sticky sessions).
        sticky_cookie: Option<String>,
        /// The maximum size of a request body. Larger requests are rejected.
        max_body_bytes: Option<u64>,
        /// The host that every request is redirected to.
        redirect: Option<String>,
        /// The name of a config with an HTML page, of at most 64 KiB, that clients get while the
        /// service is scaled to zero.
        stopped_page: Option<String>,
        /// Headers to set in every request. An empty value removes the header. The read-only socket
        /// hides the values.
        request_headers: Labels,
        #[serde(rename = "CORS")]
        cors: Option<RouteCors>,
        /// Compress text responses for clients that accept compression.
        compress: bool,
        rate_limit: Option<RouteRateLimit>,
        /// The name of a config in HTML, of at most 64 KiB, that replaces the body of responses
        /// with `ErrorStatuses`.
        error_page: Option<String>,
        /// Each is a status such as `404`, or a range such as `500-599`. Empty: `502-504`.
        error_statuses: Vec<String>,
        /// Never record the paths of requests, since they may contain tokens.
        hide_paths: bool,
    }

    /// The CORS policy of a route: which other origins a browser allows to read its responses.
    #[derive(schemars::JsonSchema)]
    pub struct RouteCors {
        /// Each is `SCHEME://HOST[:PORT]`, or `*` for all.
        origins: Vec<String>,
    } omitempty {
        /// The allowed HTTP methods. If empty, all are allowed.
        methods: Vec<String>,
        /// The headers that a page may send; empty: all.
        headers: Vec<String>,
        /// The headers of a response that a page may read.
        expose_headers: Vec<String>,
        /// A page may send cookies and passwords.
        credentials: bool,
        /// For how long a browser may remember the answer to a preflight.
        max_age_seconds: Option<u32>,
    }

    /// How many requests one client may send to a route, on each ingress node.
    #[derive(schemars::JsonSchema)]
    pub struct RouteRateLimit {
        /// The sustained number of requests allowed per period.
        requests: u32,
        period_ms: u64,
    } omitempty {
        /// The number of requests allowed in a burst. The default is the number allowed per period.
        burst: Option<u32>,
    }
}

/// An error from parsing the text form of a route.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    #[error("`{option}`: expected {expected}")]
    Value { option: String, expected: &'static str },
    #[error("unknown option `{option}`: use {}", OPTIONS.join(", "))]
    UnknownOption { option: String },
    #[error("expected HOST[/PATH]:PORT, such as shop.example.com:8080")]
    Target,
    #[error("a double quote is not closed")]
    OpenQuote,
    #[error("`{item}`: {why}")]
    InList { item: String, why: Box<Self> },
}

impl Route {
    /// Returns `HOST[/PATH]`, which identifies the route, in the form that the managers store.
    pub fn key(&self) -> String {
        let host = self.host.trim_end_matches('.').to_ascii_lowercase();
        host + self.path.trim_end_matches('/')
    }

    /// Sets one of [`OPTIONS`]. A repeatable option is added to the existing values.
    ///
    /// # Errors
    /// The option is unknown, or its value is missing or wrong.
    pub fn set(&mut self, option: &str, value: Option<&str>) -> Result<(), RouteError> {
        let wrong = |expected| RouteError::Value { option: option.to_owned(), expected };
        // Reject empty values: they may come from an unset variable, which must not silently
        // disable a protection.
        let text =
            |expected| value.filter(|value| !value.is_empty()).ok_or_else(|| wrong(expected));
        match option {
            "strip-prefix" => self.strip_prefix = switch(option, value)?,
            "hide-paths" => self.hide_paths = switch(option, value)?,
            "protocol" => {
                self.protocol = read(option, value, &Form::plain("http, h2c, https or h2"))?
            }
            "tls" => self.tls = read(option, value, &Form::plain("on or off"))?,
            "allow" => self.allow.extend(read(option, value, &BLOCKS)?),
            "basic-auth" => self.basic_auth = Some(text("the name of a secret")?.to_owned()),
            "forward-auth" => self.forward_auth = Some(text("SERVICE:PORT[/PATH]")?.to_owned()),
            "auth-header" => self.auth_headers.push(text("the name of a header")?.to_owned()),
            "header" => self.headers.extend([header(option, value)?]),
            "request-header" => self.request_headers.extend([header(option, value)?]),
            "sticky" => {
                self.sticky_cookie = match value {
                    None | Some("true") => Some(STICKY_COOKIE_DEFAULT.to_owned()),
                    Some("false") => None,
                    Some(_) => Some(text("the name of a cookie")?.to_owned()),
                };
            }
            "max-body" => self.max_body_bytes = Some(read(option, value, &BYTES)?.unsigned_abs()),
            "redirect" => self.redirect = Some(text("a host name")?.to_owned()),
            "stopped-page" => self.stopped_page = Some(text("the name of a config")?.to_owned()),
            "compress" => self.compress = switch(option, value)?,
            "rate-limit" => {
                let rate = value.and_then(parse_rate);
                let rate = rate.ok_or_else(|| wrong("REQUESTS/PERIOD, such as 100/s or 20/5m"))?;
                let burst = self.rate_limit.as_ref().and_then(|limit| limit.burst);
                self.rate_limit = Some(RouteRateLimit { burst, ..rate });
            }
            "rate-burst" => {
                let burst = read(option, value, &Form::plain("a number of requests"))?;
                self.rate_limit.get_or_insert_default().burst = Some(burst);
            }
            "error-page" => self.error_page = Some(text("the name of a config")?.to_owned()),
            "error-status" => self.error_statuses.extend(items(option, value, "404 or 500-599")?),
            _ if option.starts_with("cors") => {
                self.cors.get_or_insert_default().set(option, value)?
            }
            _ => return Err(RouteError::UnknownOption { option: option.to_owned() }),
        }
        Ok(())
    }

    /// The options that are set, each as `OPTION[=VALUE]`.
    pub fn options(&self) -> Vec<String> {
        let one =
            |option: &str, value: Option<String>| value.map(|value| format!("{option}={value}"));
        let limit = self.rate_limit.as_ref();
        let single = [
            self.strip_prefix.then(|| "strip-prefix".to_owned()),
            (self.protocol != RouteProtocol::Http).then(|| format!("protocol={}", self.protocol)),
            (self.tls != RouteTls::On).then(|| format!("tls={}", self.tls)),
            one("basic-auth", self.basic_auth.clone()),
            one("forward-auth", self.forward_auth.clone()),
            one("sticky", self.sticky_cookie.clone()),
            one("max-body", self.max_body_bytes.map(|bytes| bytes.to_string())),
            one("redirect", self.redirect.clone()),
            one("stopped-page", self.stopped_page.clone()),
            self.compress.then(|| "compress".to_owned()),
            one("rate-limit", limit.filter(|limit| limit.requests > 0).map(show_rate)),
            one("rate-burst", limit.and_then(|limit| limit.burst).map(|burst| burst.to_string())),
            one("error-page", self.error_page.clone()),
            self.hide_paths.then(|| "hide-paths".to_owned()),
        ];
        let mut all: Vec<_> = single.into_iter().flatten().collect();
        all.extend(self.allow.iter().map(|block| format!("allow={block}")));
        all.extend(self.auth_headers.iter().map(|name| format!("auth-header={name}")));
        all.extend(self.headers.iter().map(|(name, value)| format!("header={name}:{value}")));
        let request_headers = self.request_headers.iter();
        all.extend(request_headers.map(|(name, value)| format!("request-header={name}:{value}")));
        all.extend(self.error_statuses.iter().map(|range| format!("error-status={range}")));
        all.extend(self.cors.iter().flat_map(RouteCors::options));
        all
    }
}

impl RouteCors {
    fn set(&mut self, option: &str, value: Option<&str>) -> Result<(), RouteError> {
        let name = "the name of a header";
        match option {
            "cors" => self.origins.extend(items(option, value, "https://HOST, or *")?),
            "cors-method" => {
                let methods = items(option, value, "a method such as PUT")?;
                self.methods.extend(methods.iter().map(|method| method.to_ascii_uppercase()));
            }
            "cors-header" => self.headers.extend(items(option, value, name)?),
            "cors-expose" => self.expose_headers.extend(items(option, value, name)?),
            "cors-credentials" => self.credentials = switch(option, value)?,
            "cors-max-age" => {
                let seconds = read(option, value, &MILLISECONDS_OR_ZERO)?.div_ceil(1_000);
                self.max_age_seconds = Some(seconds.try_into().unwrap_or(u32::MAX));
            }
            _ => return Err(RouteError::UnknownOption { option: option.to_owned() }),
        }
        Ok(())
    }

    fn options(&self) -> Vec<String> {
        let mut all = Vec::new();
        for (option, list) in [
            ("cors", &self.origins),
            ("cors-method", &self.methods),
            ("cors-header", &self.headers),
            ("cors-expose", &self.expose_headers),
        ] {
            all.extend(list.iter().map(|item| format!("{option}={item}")));
        }
        all.extend(self.credentials.then(|| "cors-credentials".to_owned()));
        all.extend(self.max_age_seconds.map(|seconds| format!("cors-max-age={seconds}s")));
        all
    }
}

/// Parses `REQUESTS/PERIOD`. A period without a number means one unit, so `10/s` is `10/1s`.
fn parse_rate(text: &str) -> Option<RouteRateLimit> {
    let (requests, period) = text.split_once('/')?;
    let requests = requests.parse::<u32>().ok().filter(|requests| *requests > 0)?;
    let of_unit = || (MILLISECONDS.parse)(&format!("1{period}"));
    let is_unit = period.starts_with(|letter: char| letter.is_ascii_alphabetic());
    let period_ms = if is_unit { of_unit() } else { (MILLISECONDS.parse)(period) }?;
    Some(RouteRateLimit { requests, period_ms, burst: None })
}

fn show_rate(limit: &RouteRateLimit) -> String {
    let mut units = [("h", 3_600_000), ("m", 60_000), ("s", 1_000)].into_iter();
    let (unit, ms) = units.find(|(_, ms)| limit.period_ms.is_multiple_of(*ms)).unwrap_or(("ms", 1));
    match limit.period_ms / ms {
        1 => format!("{}/{unit}", limit.requests),
        count => format!("{}/{count}{unit}", limit.requests),
    }
}

/// Parses a boolean option. An option without a value is true.
fn switch(option: &str, value: Option<&str>) -> Result<bool, RouteError> {
    read(option, value.or(Some("true")), &Form::plain("true or false"))
}

fn header(option: &str, value: Option<&str>) -> Result<(String, String), RouteError> {
    let wrong = || RouteError::Value { option: option.to_owned(), expected: "NAME:VALUE" };
    let (name, value) = value.and_then(|value| value.split_once(':')).ok_or_else(wrong)?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}

/// Parses a list of one or more words, separated by commas or spaces.
fn items(
    option: &str,
    value: Option<&str>,
    expected: &'static str,
) -> Result<Vec<String>, RouteError> {
    let all = value.unwrap_or_default().split([',', ' ']).filter(|word| !word.is_empty());
    let all = Vec::from_iter(all.map(str::to_owned));
    if all.is_empty() {
        Err(RouteError::Value { option: option.to_owned(), expected })
    } else {
        Ok(all)
    }
}

fn read<T>(option: &str, value: Option<&str>, form: &Form<T>) -> Result<T, RouteError> {
    value
        .and_then(form.parse)
        .ok_or_else(|| RouteError::Value { option: option.to_owned(), expected: form.expected })
}

impl FromStr for Route {
    type Err = RouteError;

    fn from_str(text: &str) -> Result<Self, RouteError> {
        let mut fields = split(text, &[','])?.into_iter().map(unquoted);
        let mut route = target(&fields.next().unwrap_or_default())?;
        for field in fields {
            match field.split_once('=') {
                Some((option, value)) => route.set(option, Some(value))?,
                None => route.set(&field, None)?,
            }
        }
        Ok(route)
    }
}

/// Reads `HOST[/PATH][:PORT]`, or `HOST:PORT/PATH` as in a URL.
fn target(text: &str) -> Result<Route, RouteError> {
    let (key, port) = match text.split_once(':') {
        None => (text.to_owned(), 0),
        Some((front, rest)) => {
            let (port, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            if front.contains('/') && !path.is_empty() {
                return Err(RouteError::Target);
            }
            (format!("{front}{path}"), port.parse().map_err(|_| RouteError::Target)?)
        }
    };
    let (host, path) = key.split_at(key.find('/').unwrap_or(key.len()));
    if host.is_empty() {
        return Err(RouteError::Target);
    }
    Ok(Route { host: host.to_owned(), path: path.to_owned(), port, ..Route::default() })
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.host, self.path)?;
        if self.port != 0 {
            write!(f, ":{}", self.port)?;
        }
        self.options().iter().try_for_each(|option| {
            if option.contains([',', ';', '"']) {
                write!(f, ",\"{}\"", option.replace('"', "\"\""))
            } else {
                write!(f, ",{option}")
            }
        })
    }
}

/// Parses a list of routes, separated by semicolons or line breaks.
///
/// # Errors
/// The first route that is wrong, and why.
pub fn parse_list(text: &str) -> Result<Vec<Route>, RouteError> {
    let items = split(text, &[';', '\n'])?.into_iter().filter(|item| !item.is_empty());
    items
        .map(|item| {
            item.parse()
                .map_err(|why| RouteError::InList { item: item.to_owned(), why: Box::new(why) })
        })
        .collect()
}

/// Splits at the separators that are not between double quotes, and trims the parts.
fn split<'a>(text: &'a str, separators: &[char]) -> Result<Vec<&'a str>, RouteError> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut is_quoted = false;
    for (at, character) in text.char_indices() {
        is_quoted ^= character == '"';
        if !is_quoted && separators.contains(&character) {
            parts.push(text[start..at].trim());
            start = at + character.len_utf8();
        }
    }
    parts.push(text[start..].trim());
    if is_quoted { Err(RouteError::OpenQuote) } else { Ok(parts) }
}

/// Removes CSV-style quoting: a whole field may be enclosed in double quotes, inside which `""`
/// stands for `"`.
fn unquoted(field: &str) -> String {
    let inner = field.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    inner.map_or_else(|| field.to_owned(), |inner| inner.replace("\"\"", "\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_shown_reads_as_the_same_route() {
        for text in [
            "shop.test:8080",
            "shop.test:8080,stopped-page=closed,hide-paths",
            "a.test:1,protocol=https,compress,rate-limit=100/s,rate-burst=5,request-header=X-A:b",
            "a.test:1,rate-limit=20/5m,error-page=oops,error-status=404,error-status=500-599",
            "a.test:1,cors=https://b.test:8,cors-method=PUT,cors-credentials,cors-max-age=0s",
            "*.shop.test/api:80,strip-prefix,protocol=h2c,tls=off,basic-auth=staff",
            "a.test:1,forward-auth=login:9/check?a=b,sticky=id,max-body=1024,auth-header=X-User",
            "www.test,redirect=a.test,allow=10.0.0.0/8,allow=::1/128,header=Server:",
            r#"a.test:1,"header=Policy:a ""b""; c, d""#,
        ] {
            let route: Route = text.parse().unwrap();
            assert_eq!(route.to_string(), text);
            assert_eq!(parse_list(&format!("{text}; {text}\n")), Ok(vec![route.clone(), route]));
        }
        assert_eq!("a.test:80/api".parse::<Route>(), "a.test/api:80".parse());
    }

    #[test]
    fn a_protection_without_a_value_is_refused() {
        for option in ["allow", "allow=", "basic-auth=", "forward-auth=", "max-body=", "alow=::1"] {
            assert!(format!("a.test:80,{option}").parse::<Route>().is_err(), "{option}");
        }
        for option in ["rate-limit=", "rate-limit=5", "rate-limit=0/s", "cors=", "cors-origin=a"] {
            assert!(format!("a.test:80,{option}").parse::<Route>().is_err(), "{option}");
        }
        for text in ["", ":80", "https://a.test", "a.test/a:80/b", "a.test:65536", "a.test:1,\"x"] {
            assert!(text.parse::<Route>().is_err(), "{text}");
        }
    }
}
