//! The middlewares that change requests or responses and do no access control: request headers,
//! CORS, compression, rate limits and pages for errors.
//!
//! A task may trust a request header, so the route is closed if such a header can't be set.
//! Problems with the other settings only produce a note.

use crate::rule;
use crate::scope::{Definition, Refusal, Scope};
use crate::section::{Label, Section, has_group, is_on};
use shoal_model::route::options::{
    Compression, Cors, CountedBy, Encoding, ErrorPages, PageService, PageSource, RateLimit,
    RequestHeader, Stage, StatusRange, is_authority, is_framing_header, is_token,
};
use std::time::Duration;

/// Maximum number of request headers that a route may set. The list is iterated for every request.
const REQUEST_HEADERS_MAX: usize = 64;
const ORIGIN_PATTERNS_MAX: usize = 8;

/// Whether this setting of `headers` is about CORS.
pub(crate) fn is_of_cors(setting: &str) -> bool {
    setting.starts_with("accesscontrol") || setting == "addvaryheader"
}

/// Adds the header of a label `customrequestheaders.NAME` to `all`.
pub(crate) fn add_request_header(
    all: &mut Vec<RequestHeader>,
    name: &str,
    label: &Label,
    stage: Stage,
    notes: &mut Vec<String>,
) -> Result<(), Refusal> {
    let mut header =
        RequestHeader { name: name.to_owned(), value: label.value.trim().to_owned(), stage };
    if is_framing_header(name) || (header.is_host() && header.value.is_empty()) {
        notes.push(label.says("it has no effect: only the proxy sets this header"));
        return Ok(());
    }
    let is_valid = is_token(name)
        && !header.value.contains(|letter: char| letter.is_ascii_control() && letter != '\t')
        && (!header.is_host() || is_authority(&header.value));
    if !is_valid {
        return Err(Refusal::of_label(label, "HTTP does not allow this name or its value"));
    }
    if header.is_host() {
        header.stage = Stage::AfterLogin;
    }
    all.retain(|other| other.name != header.name || other.stage != header.stage);
    all.push(header);
    if all.len() > REQUEST_HEADERS_MAX {
        return Err(Refusal::of_label(label, format!("more than {REQUEST_HEADERS_MAX} headers")));
    }
    Ok(())
}

/// Parses the CORS rules of a `headers` middleware. As in Traefik, any CORS setting makes the proxy
/// respond to preflight requests.
pub(crate) fn cors(section: &Section, stage: Stage) -> Result<Option<Cors>, Refusal> {
    let patterns = section.get("headers.accesscontrolalloworiginlistregex");
    let origin_patterns = list(section, "headers.accesscontrolalloworiginlistregex");
    let are_usable = origin_patterns.len() <= ORIGIN_PATTERNS_MAX
        && origin_patterns.iter().all(|pattern| rule::compile(pattern).is_some());
    if let Some(label) = patterns.filter(|_| !are_usable) {
        let why = format!(
            "a regular expression is invalid, or there are more than {ORIGIN_PATTERNS_MAX} of them"
        );
        return Err(Refusal::of_label(label, why));
    }
    let off = Cors { max_age_s: Some(0), stage, is_from_labels: true, ..Cors::default() };
    let cors = Cors {
        origins: list(section, "headers.accesscontrolalloworiginlist"),
        origin_patterns,
        methods: list(section, "headers.accesscontrolallowmethods"),
        headers: list(section, "headers.accesscontrolallowheaders"),
        exposed_headers: list(section, "headers.accesscontrolexposeheaders"),
        allows_credentials: is_on(section, "headers.accesscontrolallowcredentials"),
        max_age_s: Some(count(section, "headers.accesscontrolmaxage").unwrap_or(0)),
        ..off.clone()
    };
    Ok((cors != off || is_on(section, "headers.addvaryheader")).then_some(cors))
}

/// Parses a `compress` middleware.
pub(crate) fn compression(section: &Section, notes: &mut Vec<String>) -> Option<Compression> {
    let known = [Encoding::Gzip, Encoding::Zstd];
    let mut encodings = known.to_vec();
    if let Some(label) = section.get("compress.encodings").filter(|label| !label.value.is_empty()) {
        let find = |name: &str| known.into_iter().find(|encoding| encoding.as_str() == name);
        encodings = label.items().filter_map(find).collect();
        if encodings.len() < label.items().count() {
            notes.push(label.says("only `gzip` and `zstd` are used"));
        }
    }
    let media_types = |key: &str| {
        let bare =
            |item: &String| item.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
        Vec::from_iter(list(section, key).iter().map(bare))
    };
    let bytes_min = count(section, "compress.minresponsebodybytes");
    (has_group(section, "compress") && !encodings.is_empty()).then(|| Compression {
        encodings,
        bytes_min: bytes_min.map_or(Compression::default().bytes_min, u64::from),
        included_types: media_types("compress.includedcontenttypes"),
        excluded_types: media_types("compress.excludedcontenttypes"),
    })
}

/// Parses a `ratelimit` middleware. Without `average`, it sets no limit.
pub(crate) fn rate_limit(section: &Section, stage: Stage) -> Option<RateLimit> {
    let period = section.get("ratelimit.period").and_then(|label| {
        let seconds = label.value.parse().ok().map(Duration::from_secs);
        seconds.or_else(|| shoal_units::parse_go_duration(&label.value))
    });
    let period = period.filter(|period| !period.is_zero()).unwrap_or(Duration::from_secs(1));
    let header = section.get("ratelimit.sourcecriterion.requestheadername");
    let counted_by = match header.filter(|label| !label.value.is_empty()) {
        Some(label) => CountedBy::Header(label.value.trim().to_ascii_lowercase()),
        None if is_on(section, "ratelimit.sourcecriterion.requesthost") => CountedBy::Host,
        None => CountedBy::Address,
    };
    Some(RateLimit {
        requests: count(section, "ratelimit.average")?,
        period_ms: period.as_millis().clamp(1, RateLimit::PERIOD_MS_MAX.into()) as u64,
        burst: Some(count(section, "ratelimit.burst").unwrap_or(1)),
        counted_by,
        stage,
    })
}

/// Parses an `errors` middleware, given its `service` label. On failure, the refusal explains why
/// the middleware has no effect.
pub(crate) fn error_pages<'a>(
    scope: &Scope<'a>,
    middleware: Definition<'a>,
    service: &'a Label,
    stage: Stage,
    skips_strangers: bool,
) -> Result<ErrorPages, Refusal> {
    let section = middleware.section;
    let idle = |why: &str| Refusal::of_label(service, format!("it has no effect: {why}"));
    let all = scope.services(middleware.source, &service.value);
    let chosen = scope.choose(all, middleware.source, service, &service.value)?;
    let target = chosen.filter(|found| !found.source.is_out_of_reach).and_then(|found| {
        let scheme = found.section.get("loadbalancer.server.scheme");
        let port =
            found.section.get("loadbalancer.server.port")?.value.trim().parse::<u16>().ok()?;
        let is_plain = scheme.is_none_or(|label| label.value == "http");
        found.source.id.filter(|_| is_plain && port != 0).map(|id| (id, port))
    });
    let (service_id, port) =
        target.ok_or_else(|| idle("it needs a service of the cluster that speaks plain HTTP"))?;
    let statuses = list(section, "errors.status");
    let statuses = statuses.iter().map(|text| text.parse::<StatusRange>().ok());
    let statuses = statuses.collect::<Option<Vec<_>>>().filter(|all| !all.is_empty());
    let statuses = statuses.ok_or_else(|| idle("`status` needs a list such as 404,500-599"))?;
    let rewrite = |(key, label): (&String, &Label)| {
        let range = key.strip_prefix("errors.statusrewrites.")?.parse::<StatusRange>().ok()?;
        let has_body = |status: &u16| (200..600).contains(status) && ![204, 304].contains(status);
        Some((range, label.value.parse::<u16>().ok().filter(has_body)?))
    };
    let query = section.get("errors.query").map_or("", |label| label.value.trim());
    let source = PageSource::Service(PageService {
        service_id,
        port,
        path: format!("/{}", query.trim_start_matches('/')),
        rewrites: section.iter().filter_map(rewrite).collect(),
        stage,
        skips_strangers,
    });
    Ok(ErrorPages { statuses, source })
}

fn list(section: &Section, key: &str) -> Vec<String> {
    let items = section.get(key).into_iter().flat_map(Label::items);
    items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

/// Returns the setting `key` if it is a number above 0.
fn count(section: &Section, key: &str) -> Option<u32> {
    let number = section.get(key)?.number().filter(|number| *number > 0)?;
    Some(number.try_into().unwrap_or(u32::MAX))
}
