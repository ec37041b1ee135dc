//! Translates Traefik's middlewares into route options.
//!
//! An error means that the route must not serve requests. An unknown setting is therefore an error,
//! unless it is known to protect nothing.

use crate::options;
use crate::rule::{self, Region};
use crate::schema;
use crate::scope::{Definition, Refusal, Scope};
use crate::section::{self, Label, Section, is_on};
use crate::source::{Definitions, LABELS_BYTES_MAX};
use shoal_model::route::options::{RequestHeader, Stage};
use shoal_model::route::{ForwardAuth, Host, RegexRedirect, RouteOptions};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of middlewares per router, including those in chains. The limit also stops the
/// expansion of a chain that contains itself.
const MIDDLEWARES_MAX: usize = 16;

const SECOND: &str = "it has no effect: only a router's first middleware of this kind is applied";

/// The settings of the middleware `headers` that set one response header, as setting, header and
/// value. A value of `None` is taken from the label. Of two settings for the same header, the later
/// one wins.
const HEADERS: [(&str, &str, Option<&str>); 9] = [
    ("framedeny", "x-frame-options", Some("DENY")),
    ("contenttypenosniff", "x-content-type-options", Some("nosniff")),
    ("browserxssfilter", "x-xss-protection", Some("1; mode=block")),
    ("custombrowserxssvalue", "x-xss-protection", None),
    ("customframeoptionsvalue", "x-frame-options", None),
    ("contentsecuritypolicy", "content-security-policy", None),
    ("contentsecuritypolicyreportonly", "content-security-policy-report-only", None),
    ("referrerpolicy", "referrer-policy", None),
    ("permissionspolicy", "permissions-policy", None),
];

/// The combined effect of one router's middlewares.
#[derive(Default)]
pub(crate) struct Effects<'a> {
    /// The route's options, except for those that depend on the host or the path.
    options: RouteOptions,
    /// The label `stripprefix.prefixes`.
    strip: Option<&'a Label>,
    /// Whether plain HTTP requests are redirected to HTTPS.
    pub(crate) needs_https: bool,
    /// Whether the router uses middlewares that Shoal 0.1.0 did not support.
    pub(crate) is_new: bool,
    /// Why the middlewares may allow more requests than they do in Traefik, even though version
    /// 0.1.0 accepted them.
    pub(crate) doubt: Option<String>,
    /// A message for each label that has no effect.
    pub(crate) notes: Vec<String>,
}

/// Whether the route refuses some clients.
pub(crate) fn is_guarded(options: &RouteOptions) -> bool {
    !options.users.is_empty() || !options.allow.is_empty() || options.forward_auth.is_some()
}

impl<'a> Effects<'a> {
    pub(crate) fn of(scope: &Scope<'a>, router: Definition<'a>) -> Result<Self, Refusal> {
        let mut chain = Vec::new();
        if let Some(list) = router.section.get("middlewares") {
            expand(scope, router.source, list, &mut chain)?;
        }
        if chain.iter().map(|found| section::bytes(found.section)).sum::<usize>() > LABELS_BYTES_MAX
        {
            return Err(format!("its middlewares have more than {LABELS_BYTES_MAX} bytes").into());
        }
        let mut effects = Self::default();
        for middleware in chain {
            let is_foreign = !std::ptr::eq(middleware.source, router.source);
            effects.is_new |= is_foreign;
            let had_auth = effects.options.forward_auth.is_some();
            effects.apply(scope, middleware)?;
            if !had_auth && effects.options.forward_auth.is_some() {
                effects.options.labels.auth_stack = Some(middleware.source.stack.clone());
            }
        }
        Ok(effects)
    }

    pub(crate) fn has_redirect(&self) -> bool {
        !self.options.labels.redirects.is_empty()
    }

    /// Returns the route options for one alternative of the rule, and whether they are new
    /// (unsupported in version 0.1.0).
    pub(crate) fn options(
        &self,
        host: Option<&Host>,
        region: &Region,
    ) -> Result<(RouteOptions, bool), Refusal> {
        let mut options = self.options.clone();
        let mut is_new = self.is_new;
        if let Some(label) = self.strip {
            let path = region.path.trim_end_matches('/');
            let may_apply =
                |prefix: &&str| prefix.starts_with(path) || region.path.starts_with(prefix);
            match label.items().filter(|prefix| !prefix.is_empty()).find(may_apply) {
                Some(prefix) if prefix.trim_end_matches('/') == path => options.strip_prefix = true,
                Some(_) => {
                    return Err(Refusal::of_label(
                        label,
                        "only the prefix of the rule can be stripped",
                    ));
                }
                None => is_new = true,
            }
        }
        if let Some(host) = host {
            let redirects = &mut options.labels.redirects;
            let targets = Vec::from_iter(redirects.iter().map(|one| change_of_host(one, host)));
            is_new |= targets.contains(&None);
            if let Some(Some(Some(target))) = targets.first() {
                options.redirect = Some(target.clone());
                redirects.clear();
            }
        }
        Ok((options, is_new))
    }

    fn apply(&mut self, scope: &Scope<'a>, middleware: Definition<'a>) -> Result<(), Refusal> {
        let section = middleware.section;
        let kinds = BTreeSet::from_iter(section.keys().filter_map(|key| key.split('.').next()));
        let Some((first, kind)) = section.values().next().zip(kinds.first()) else { return Ok(()) };
        if kinds.len() > 1 {
            return Err(Refusal::of_label(
                first,
                "Traefik rejects a middleware that has two types",
            ));
        }
        self.check_settings(scope, middleware, kind)?;
        let get = |setting: &str| section.get(&format!("{kind}.{setting}"));
        let need = |setting: &str| {
            let label = get(setting).filter(|label| !label.value.is_empty());
            label.ok_or_else(|| {
                Refusal::of_label(first, format!("the middleware lacks `{setting}`"))
            })
        };
        self.check_order(kind, first)?;
        let stage = self.stage();
        match *kind {
            "basicauth" => self.basic_auth(need("users")?, section)?,
            "ipallowlist" | "ipwhitelist" => self.allow(need("sourcerange")?)?,
            "forwardauth" => self.forward_auth(need("address")?, get("authresponseheaders"))?,
            "stripprefix" if self.strip.is_some() => return Err(repeated(first)),
            "stripprefix" => self.strip = Some(need("prefixes")?),
            "buffering" => get("maxrequestbodybytes").map_or(Ok(()), |max| self.limit_body(max))?,
            "redirectscheme" if need("scheme")?.value == "https" => self.needs_https = true,
            "redirectscheme" => {
                return Err(Refusal::of_label(first, "only a redirect to `https` is supported"));
            }
            "redirectregex" => self.redirect(need("regex")?, need("replacement")?, section)?,
            "headers" => self.headers(section, scope.settings.is_reviewed)?,
            "errors" if scope.services(middleware.source, &need("service")?.value).is_empty() => {
                return Err(Refusal::of_label(need("service")?, "this service is not defined"));
            }
            "errors" | "contenttype" if !scope.settings.is_reviewed => self.is_new = true,
            // Until the labels are reviewed, some proxies may still run version 0.1.0, which
            // supports none of the middlewares below.
            _ if !scope.settings.is_reviewed => {}
            "errors" => self.error_pages(scope, middleware, need("service")?),
            "compress" => self.options.compression = options::compression(section, &mut self.notes),
            "ratelimit" => self.options.rate_limits.extend(options::rate_limit(section, stage)),
            _ => {}
        }
        Ok(())
    }

    /// Refuses a middleware with a setting that is not supported, and notes those that have no
    /// effect.
    fn check_settings(
        &mut self,
        scope: &Scope<'a>,
        middleware: Definition<'a>,
        kind: &str,
    ) -> Result<(), Refusal> {
        let (honoured, idle) = settings_of(kind, scope.settings.is_reviewed);
        for (key, label) in middleware.section {
            let setting = key.split_once('.').map_or("", |(_, setting)| setting);
            let setting =
                if setting.starts_with("statusrewrites.") { "statusrewrites" } else { setting };
            let is_idle =
                (idle == ["*"] && !honoured.contains(&setting)) || idle.contains(&setting);
            // An unknown setting is rejected here only if the middleware comes from a file. In
            // labels, the same mistake makes it uncertain that Traefik served the service at all.
            if middleware.source.id.is_none() && !schema::is_known_middleware(key, label) {
                return Err(Refusal::of_label(
                    label,
                    "Traefik does not recognize this setting or its value",
                ));
            } else if is_idle && setting.starts_with("sourcecriterion.ipstrategy") {
                self.notes.push(
                    label.says(
                        "it has no effect: `--trusted-proxy` determines the client's address",
                    ),
                );
            } else if is_idle {
                self.notes.push(label.says("it has no effect"));
            } else if kind != "headers" && !honoured.contains(&setting) {
                return Err(Refusal::of_label(label, "it is not supported"));
            }
        }
        Ok(())
    }

    /// Returns whether the next middleware runs before or after authentication.
    fn stage(&self) -> Stage {
        let has_login = !self.options.users.is_empty() || self.options.forward_auth.is_some();
        if has_login { Stage::AfterLogin } else { Stage::BeforeLogin }
    }

    /// Rejects a middleware that depends on a header set by an earlier middleware, if it would see
    /// the request without that header.
    fn check_order(&self, kind: &str, label: &Label) -> Result<(), Refusal> {
        let mut late =
            self.options.request_headers.iter().filter(|header| header.stage == Stage::AfterLogin);
        let misses_header = match kind {
            "basicauth" => late.any(|header| header.name == "authorization"),
            "forwardauth" => late.next().is_some(),
            "redirectregex" => late.any(RequestHeader::is_host),
            _ => false,
        };
        if misses_header {
            return Err(Refusal::of_label(
                label,
                "put this middleware before `customrequestheaders`",
            ));
        }
        Ok(())
    }

    fn error_pages(&mut self, scope: &Scope<'a>, middleware: Definition<'a>, service: &'a Label) {
        let skips_strangers = !self.options.allow.is_empty();
        match options::error_pages(scope, middleware, service, self.stage(), skips_strangers) {
            Ok(_) if self.options.error_pages.is_some() => self.notes.push(service.says(SECOND)),
            Ok(pages) => self.options.error_pages = Some(pages),
            Err(refusal) => self.notes.push(refusal.text),
        }
    }

    fn cors(&mut self, section: &Section) -> Result<(), Refusal> {
        let cors = options::cors(section, self.stage())?;
        if self.options.cors.is_none() {
            self.options.cors = cors;
        } else if cors.is_some() && cors != self.options.cors {
            let is_of_cors =
                |key: &str| key.strip_prefix("headers.").is_some_and(options::is_of_cors);
            let labels = section.iter().filter(|(key, _)| is_of_cors(key));
            self.notes.extend(labels.map(|(_, label)| label.says(SECOND)));
        }
        Ok(())
    }

    fn basic_auth(&mut self, users: &Label, section: &Section) -> Result<(), Refusal> {
        if !self.options.users.is_empty() {
            return Err(repeated(users));
        }
        // If a user name is listed twice, Traefik uses the last entry.
        let mut lines = BTreeMap::new();
        for line in users.items() {
            let [name, _] = line.split(':').collect::<Vec<_>>()[..] else {
                return Err(Refusal::of_label(
                    users,
                    "expected lines of `htpasswd`, with commas between them",
                ));
            };
            lines.insert(name, line.to_owned());
        }
        self.options.users = lines.into_values().collect();
        self.options.labels.removes_authorization = is_on(section, "basicauth.removeheader");
        Ok(())
    }

    fn allow(&mut self, blocks: &Label) -> Result<(), Refusal> {
        if !self.options.allow.is_empty() {
            return Err(repeated(blocks));
        }
        let all: Option<_> = blocks.items().map(rule::block).collect();
        self.options.allow = all.ok_or_else(|| {
            Refusal::of_label(blocks, "expected addresses or blocks such as 10.0.0.0/8")
        })?;
        Ok(())
    }

    fn forward_auth(&mut self, address: &Label, copied: Option<&Label>) -> Result<(), Refusal> {
        if self.options.forward_auth.is_some() {
            return Err(repeated(address));
        }
        if self.strip.is_some() {
            let why = "the authentication service would receive the path with its prefix: put this \
                 middleware before `stripprefix`";
            self.doubt = Some(address.says(why));
        }
        let wrong = || {
            Refusal::of_label(
                address,
                "expected a service of the cluster, as in http://auth:9091/verify",
            )
        };
        let rest = address.value.trim().strip_prefix("http://").ok_or_else(wrong)?;
        let (server, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let (service, port) = server.split_once(':').unwrap_or((server, "80"));
        if service.is_empty() || service.contains(['.', '@']) {
            return Err(wrong());
        }
        let copied = copied.into_iter().flat_map(Label::items).filter(|name| !name.is_empty());
        self.options.forward_auth = Some(ForwardAuth {
            service: service.to_owned(),
            port: port.parse().map_err(|_| wrong())?,
            path: format!("/{}", path.strip_prefix('/').unwrap_or(path)),
            copy_headers: copied.map(str::to_ascii_lowercase).collect(),
        });
        Ok(())
    }

    fn limit_body(&mut self, label: &Label) -> Result<(), Refusal> {
        let bytes: u64 =
            label.value.parse().map_err(|_| Refusal::of_label(label, "expected a number"))?;
        let limits = self.options.body_bytes_max.into_iter().chain([bytes]);
        self.options.body_bytes_max = limits.filter(|bytes| *bytes > 0).min();
        Ok(())
    }

    fn redirect(&mut self, regex: &Label, to: &Label, section: &Section) -> Result<(), Refusal> {
        if rule::compile(&regex.value).is_none() {
            return Err(Refusal::of_label(regex, "the regular expression is invalid or too large"));
        }
        if self.strip.is_some() {
            self.doubt = Some(regex.says("put this middleware before `stripprefix`"));
        }
        self.options.labels.redirects.push(RegexRedirect {
            regex: regex.value.clone(),
            replacement: to.value.clone(),
            is_permanent: is_on(section, "redirectregex.permanent"),
        });
        Ok(())
    }

    fn headers(&mut self, section: &Section, is_reviewed: bool) -> Result<(), Refusal> {
        let stage = self.stage();
        if is_reviewed {
            self.cors(section)?;
        }
        for (setting, name, fixed) in HEADERS {
            let Some(label) = section.get(&format!("headers.{setting}")) else { continue };
            if fixed.is_none() || label.boolean() == Some(true) {
                self.set_header(name, fixed.unwrap_or(&label.value));
            }
        }
        for (key, label) in section {
            let setting = key.strip_prefix("headers.").unwrap_or_default();
            let of_request = setting.strip_prefix("customrequestheaders.");
            let sets_request = of_request.is_some_and(|name| name != "x-forwarded-proto");
            if let Some(name) = setting.strip_prefix("customresponseheaders.") {
                self.set_header(name, &label.value);
            } else if let Some(name) = of_request.filter(|_| is_reviewed) {
                let all = &mut self.options.request_headers;
                options::add_request_header(all, name, label, stage, &mut self.notes)?;
            } else if setting == "stsseconds" {
                let part = |key, text| if is_on(section, key) { text } else { "" };
                let subdomains = part("headers.stsincludesubdomains", "; includeSubDomains");
                let preload = part("headers.stspreload", "; preload");
                let value = format!("max-age={}{subdomains}{preload}", label.value);
                self.set_header("strict-transport-security", &value);
            } else if setting == "sslredirect" {
                self.needs_https |= label.boolean() == Some(true);
            } else if sets_request || setting.starts_with("allowedhosts") {
                // The application may trust a request header because Traefik overwrites it, so the
                // setting can't just be ignored.
                return Err(Refusal::of_label(label, "it is not supported"));
            } else if !is_read(setting, is_reviewed) {
                self.notes.push(label.says("it has no effect"));
            }
        }
        Ok(())
    }

    fn set_header(&mut self, name: &str, value: &str) {
        let headers = &mut self.options.response_headers;
        headers.retain(|(other, _)| other != name);
        headers.push((name.to_owned(), value.trim().replace('\n', " ")));
    }
}

/// Whether this `headers` setting is parsed together with other settings instead of individually.
fn is_read(setting: &str, is_reviewed: bool) -> bool {
    setting.starts_with("sts")
        || HEADERS.iter().any(|row| row.0 == setting)
        || (is_reviewed && options::is_of_cors(setting))
}

/// Appends the middlewares listed in `list`, in the order in which they process a request.
fn expand<'a>(
    scope: &Scope<'a>,
    user: &Definitions,
    list: &'a Label,
    chain: &mut Vec<Definition<'a>>,
) -> Result<(), Refusal> {
    for name in list.items() {
        let middleware = scope.middleware(user, list, name)?;
        chain.push(middleware);
        if chain.len() > MIDDLEWARES_MAX {
            return Err(list.says(format!("more than {MIDDLEWARES_MAX} middlewares")).into());
        }
        if let Some(inner) = middleware.section.get("chain.middlewares") {
            expand(scope, middleware.source, inner, chain)?;
        }
    }
    Ok(())
}

/// Returns the supported settings of a middleware kind, and the settings that are ignored because
/// they protect nothing. `*` stands for all other settings.
fn settings_of(
    kind: &str,
    is_reviewed: bool,
) -> (&'static [&'static str], &'static [&'static str]) {
    match kind {
        "basicauth" => (&["users", "removeheader"], &["realm"]),
        "ipallowlist" | "ipwhitelist" => (&["sourcerange"], &[]),
        // Shoal passes all cookies of the authentication service to the client, not only those
        // listed in `addauthcookiestoresponse`.
        "forwardauth" => (
            &["address", "authresponseheaders", "trustforwardheader", "addauthcookiestoresponse"],
            &[],
        ),
        "stripprefix" => (&["prefixes"], &["forceslash"]),
        "buffering" => (
            &["maxrequestbodybytes"],
            &[
                "memrequestbodybytes",
                "maxresponsebodybytes",
                "memresponsebodybytes",
                "retryexpression",
            ],
        ),
        "redirectscheme" => (&["scheme", "permanent"], &["port"]),
        "redirectregex" => (&["regex", "replacement", "permanent"], &[]),
        "chain" => (&["middlewares"], &[]),
        "compress" if is_reviewed => (
            &[
                "",
                "encodings",
                "excludedcontenttypes",
                "includedcontenttypes",
                "minresponsebodybytes",
            ],
            &["*"],
        ),
        "ratelimit" if is_reviewed => (
            &[
                "average",
                "period",
                "burst",
                "sourcecriterion.requestheadername",
                "sourcecriterion.requesthost",
            ],
            &["*"],
        ),
        "errors" if is_reviewed => (&["status", "service", "query", "statusrewrites"], &["*"]),
        "compress" | "ratelimit" | "inflightreq" | "retry" | "circuitbreaker" | "errors"
        | "contenttype" => (&[], &["*"]),
        _ => (&[], &[]),
    }
}

fn repeated(label: &Label) -> Refusal {
    Refusal::of_label(label, "a router can have only one middleware of this kind")
}

/// Returns the host to which `redirect` sends `host`, if its regex is one of the common patterns
/// for changing the host. Returns `Some(None)` if it does not redirect `host`, and `None` if it is
/// not such a pattern.
fn change_of_host(redirect: &RegexRedirect, host: &Host) -> Option<Option<Host>> {
    let without = |text: &str, ends: &[&str]| {
        ends.iter().find_map(|end| text.strip_suffix(end)).map(str::to_owned)
    };
    let regex = redirect.regex.trim_start_matches('^').trim_end_matches('$').replace('\\', "");
    let from = ["https?://", "https://"].iter().find_map(|start| regex.strip_prefix(start))?;
    let from = without(from, &["/(.*)", "/(.+)", "(.*)", "(.+)"])?;
    let to = redirect.replacement.strip_prefix("https://")?;
    let to = without(to, &["/${1}", "/$1", "${1}", "$1"])?;
    let to = match (from.as_str(), to.as_str()) {
        ("www.", "") => host.as_str().strip_prefix("www."),
        _ => (from.parse::<Host>().ok()? == *host).then_some(to.as_str()),
    };
    let to: Option<Host> = to.map(str::parse).transpose().ok()?;
    Some(to.filter(|to| to != host && !to.is_wildcard()))
}
