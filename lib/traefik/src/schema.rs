//! The labels that Traefik 2 and 3 know. Traefik drops all labels of a service if one is unknown or
//! has a wrong value.

use crate::section::Label;

/// The general labels, as lowercase keys separated by spaces. A trailing `*` matches any suffix. A
/// letter after a colon gives the value's type: `b` for a boolean, `n` for a number and `d` for a
/// duration.
const GENERAL: &str =
    "docker.network docker.lbswarm:b docker.allownonrunning:b swarm.network swarm.lbswarm:b";

const ROUTER: &str = "rule rulesyntax entrypoints middlewares service priority:n tls tls.certresolver tls.options \
    tls.domains[* observability.accesslogs:b observability.metrics:b observability.tracing:b \
    observability.traceverbosity";

/// The settings of an HTTP service, without their prefix `loadbalancer.`.
const SERVICE: &str = "server.port server.scheme server.url server.weight:n server.preservepath:b passhostheader:b \
    serverstransport strategy responseforwarding.flushinterval:d sticky sticky.cookie sticky.cookie.name \
    sticky.cookie.secure:b sticky.cookie.httponly:b sticky.cookie.samesite sticky.cookie.maxage:n sticky.cookie.path \
    sticky.cookie.domain healthcheck.path healthcheck.port:n healthcheck.scheme healthcheck.mode healthcheck.method \
    healthcheck.status:n healthcheck.hostname healthcheck.interval:d healthcheck.unhealthyinterval:d \
    healthcheck.timeout:d healthcheck.followredirects:b healthcheck.headers.*";

/// The settings of TCP and UDP routers. `STREAM_SERVICE` has those of their services.
const STREAM_ROUTER: &str = "rule rulesyntax entrypoints middlewares service priority:n tls tls.certresolver \
    tls.options tls.passthrough:b tls.domains[*";
const STREAM_SERVICE: &str = "loadbalancer.server.port loadbalancer.server.tls:b loadbalancer.serverstransport \
    loadbalancer.proxyprotocol.version:n loadbalancer.terminationdelay:n";

/// The kinds of middlewares, each with its settings. A lone dot stands for the kind's own label.
const MIDDLEWARES: [(&str, &str); 25] = [
    ("addprefix", "prefix"),
    ("basicauth", "users usersfile realm removeheader:b headerfield"),
    ("digestauth", "users usersfile realm removeheader:b headerfield"),
    (
        "buffering",
        "maxrequestbodybytes:n memrequestbodybytes:n maxresponsebodybytes:n memresponsebodybytes:n retryexpression",
    ),
    ("chain", "middlewares"),
    (
        "circuitbreaker",
        "expression checkperiod:d fallbackduration:d recoveryduration:d responsecode:n",
    ),
    (
        "compress",
        ". excludedcontenttypes includedcontenttypes minresponsebodybytes:n encodings defaultencoding",
    ),
    ("contenttype", ". autodetect:b"),
    ("errors", "status service query statusrewrites.*"),
    (
        "forwardauth",
        "address trustforwardheader:b authresponseheaders authresponseheadersregex authrequestheaders \
         addauthcookiestoresponse headerfield forwardbody:b maxbodysize:n maxresponsebodysize:n \
         preservelocationheader:b preserverequestmethod:b tls.ca tls.cert tls.key tls.insecureskipverify:b",
    ),
    ("grpcweb", "alloworigins"),
    (
        "headers",
        "customrequestheaders.* customresponseheaders.* accesscontrolallowcredentials:b accesscontrolallowheaders \
         accesscontrolallowmethods accesscontrolalloworiginlist accesscontrolalloworiginlistregex \
         accesscontrolexposeheaders accesscontrolmaxage:n addvaryheader:b allowedhosts hostsproxyheaders \
         sslproxyheaders.* stsseconds:n stsincludesubdomains:b stspreload:b forcestsheader:b framedeny:b \
         customframeoptionsvalue contenttypenosniff:b browserxssfilter:b custombrowserxssvalue contentsecuritypolicy \
         contentsecuritypolicyreportonly publickey referrerpolicy permissionspolicy isdevelopment:b featurepolicy \
         sslredirect:b ssltemporaryredirect:b sslhost sslforcehost:b",
    ),
    ("inflightreq", "amount:n sourcecriterion.*"),
    ("ipallowlist", "sourcerange rejectstatuscode:n ipstrategy ipstrategy.*"),
    ("ipwhitelist", "sourcerange ipstrategy ipstrategy.*"),
    ("passtlsclientcert", "pem:b info.*"),
    ("plugin", "*"),
    ("ratelimit", "average:n period:d burst:n sourcecriterion.* redis.*"),
    ("redirectregex", "regex replacement permanent:b"),
    ("redirectscheme", "scheme port permanent:b"),
    ("replacepath", "path"),
    ("replacepathregex", "regex replacement"),
    ("retry", "attempts:n initialinterval:d"),
    ("stripprefix", "prefixes forceslash:b"),
    ("stripprefixregex", "regex"),
];

/// Whether Traefik accepts the label. `key` is what follows `traefik.`, in lower case.
pub(crate) fn is_known(key: &str, label: &Label) -> bool {
    let (words, key) = match key.splitn(4, '.').collect::<Vec<_>>()[..] {
        ["enable"] => return label.value.is_empty() || label.boolean().is_some(),
        ["http", "routers", _, rest] => (ROUTER, rest),
        ["http", "services", _, rest] => {
            (SERVICE, rest.strip_prefix("loadbalancer.").unwrap_or_default())
        }
        ["http", "middlewares", _, rest] => return is_known_middleware(rest, label),
        ["tcp" | "udp", "routers", _, rest] => (STREAM_ROUTER, rest),
        ["tcp" | "udp", "services", _, rest] => (STREAM_SERVICE, rest),
        _ => (GENERAL, key),
    };
    accepts(words, key, label)
}

/// Whether Traefik accepts this setting of a middleware, such as `retry.attempts`.
pub(crate) fn is_known_middleware(key: &str, label: &Label) -> bool {
    let (kind, setting) = key.split_once('.').unwrap_or((key, "."));
    MIDDLEWARES.iter().any(|(name, words)| *name == kind && accepts(words, setting, label))
}

fn accepts(words: &str, key: &str, label: &Label) -> bool {
    words.split(' ').any(|word| match word.split_once(':') {
        Some((name, "b")) => name == key && label.boolean().is_some(),
        Some((name, "n")) => name == key && label.number().is_some(),
        Some((name, _)) => name == key && is_duration(&label.value),
        None => word.strip_suffix('*').map_or(word == key, |start| key.starts_with(start)),
    })
}

/// Whether the text is a number of seconds, or a duration such as `1m30s`.
fn is_duration(text: &str) -> bool {
    let units = text.split(|letter: char| letter.is_ascii_digit() || letter == '.');
    let mut units = units.filter(|unit| !unit.is_empty());
    text.starts_with(|letter: char| letter.is_ascii_digit())
        && units.all(|unit| ["ns", "us", "ms", "s", "m", "h"].contains(&unit))
}
