//! Parses a Traefik rule into a list of alternatives, any of which may match.
//!
//! *Invariant:* the alternatives together match every request that the rule matches. An alternative
//! that matches more than its part of the rule is marked as unsupported, and never opens a route.

use ipnet::IpNet;
use regex::{Regex, RegexBuilder};
use shoal_model::route::{
    Host, Narrowing, PathPrefix, ROUTES_PER_SERVICE_MAX, RegexRedirect, RouteKey,
};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

const DEPTH_MAX: usize = 8;
/// Maximum number of host tests, and of excluded client address ranges, in one alternative.
const CONDITIONS_MAX: usize = 32;
const UNSUPPORTED: &str =
    "a route matches only by one `Host`, one `Path` or `PathPrefix`, and `ClientIP`";

/// One alternative of a rule.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Term {
    pub(crate) host: Option<Host>,
    /// Further conditions that the host must satisfy.
    tests: Vec<HostTest>,
    pub(crate) region: Region,
    /// Why the alternative may match more than the rule does.
    pub(crate) unsupported: Option<&'static str>,
}

/// A subset of the requests for a host.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Region {
    /// A valid [`PathPrefix`], perhaps with a final slash. It may end within a segment.
    pub(crate) path: String,
    pub(crate) is_exact: bool,
    pub(crate) clients: Option<IpNet>,
    pub(crate) except_clients: Vec<IpNet>,
}

#[derive(Debug, Clone, PartialEq)]
enum HostTest {
    IsNot(Host),
    /// Matches if this text contains the host name. The text is either a rule that can't be parsed
    /// or a name that is invalid for a route.
    IsIn(Arc<str>),
    Matches(Arc<Pattern>),
}

/// The argument of `HostRegexp`. It is compiled only if the cluster reads labels.
#[derive(Debug)]
struct Pattern {
    text: String,
    /// The pattern compiled once with Traefik 3 syntax and once with Traefik 2 syntax. A variant
    /// that is invalid is omitted.
    compiled: OnceLock<Vec<Regex>>,
}

/// Parses a rule into its alternatives. A rule that can't be parsed yields a single alternative,
/// which matches all paths of any host that the rule may mention.
pub(crate) fn terms(rule: &str) -> Vec<Term> {
    let mut parser = Parser { rest: rule };
    let parsed = parser.any(false, 0).filter(|_| parser.rest.trim().is_empty());
    parsed.unwrap_or_else(|| {
        let text = rule.to_ascii_lowercase();
        let names_hosts = text.contains("host(") && !text.contains("!host") && !text.contains("hostregexp");
        let tests = Vec::from_iter(names_hosts.then(|| HostTest::IsIn(text.into())));
        let why = "expected a rule such as Host(`a.example.com`) && PathPrefix(`/api`), with at most 100 alternatives";
        vec![Term { tests, unsupported: Some(why), ..Term::default() }]
    })
}

/// Parses an IP address or a CIDR range.
pub(crate) fn block(text: &str) -> Option<IpNet> {
    let block = text.parse().ok().or(text.parse::<IpAddr>().ok().map(IpNet::from));
    block.as_ref().map(IpNet::trunc)
}

/// Compiles a regex with the same size limit that the proxies use.
pub(crate) fn compile(regex: &str) -> Option<Regex> {
    RegexBuilder::new(regex).size_limit(RegexRedirect::COMPILED_BYTES_MAX).build().ok()
}

/// The wildcard that covers `host`. `None` if `host` is a wildcard itself.
pub(crate) fn wildcard_of(host: &Host) -> Option<Host> {
    let (_, parent) = host.as_str().split_once('.').filter(|_| !host.is_wildcard())?;
    format!("*.{parent}").parse().ok()
}

/// A parser for Traefik rules. Its methods pass `is_negated` down to apply a `!` to the matchers,
/// swapping `&&` and `||` on the way (De Morgan's laws).
struct Parser<'a> {
    rest: &'a str,
}

impl Parser<'_> {
    fn any(&mut self, is_negated: bool, depth: usize) -> Option<Vec<Term>> {
        let mut terms = self.all(is_negated, depth)?;
        while self.take("||") {
            terms = join(terms, self.all(is_negated, depth)?, is_negated)?;
        }
        Some(terms)
    }

    fn all(&mut self, is_negated: bool, depth: usize) -> Option<Vec<Term>> {
        let mut terms = self.operand(is_negated, depth)?;
        while self.take("&&") {
            terms = join(terms, self.operand(is_negated, depth)?, !is_negated)?;
        }
        Some(terms)
    }

    fn operand(&mut self, is_negated: bool, depth: usize) -> Option<Vec<Term>> {
        if depth > DEPTH_MAX {
            return None;
        }
        if self.take("!") {
            return self.operand(!is_negated, depth + 1);
        }
        let terms = if self.take("(") {
            self.any(is_negated, depth + 1)?
        } else {
            let (name, rest) = self.rest.split_once('(')?;
            self.rest = rest;
            let name = name.trim();
            let mut terms = vec![matcher(name, &self.quoted()?, is_negated)?];
            // Traefik 2 takes several values in one matcher.
            while self.take(",") {
                terms = join(terms, vec![matcher(name, &self.quoted()?, is_negated)?], is_negated)?;
            }
            terms
        };
        self.take(")").then_some(terms)
    }

    /// Parses a string in backticks or double quotes. In double quotes, the only supported escape
    /// is `\\`.
    fn quoted(&mut self) -> Option<String> {
        let quote = ["`", "\""].into_iter().find(|quote| self.take(quote))?;
        let (value, rest) = self.rest.split_once(quote)?;
        self.rest = rest;
        if quote == "`" {
            return Some(value.to_owned());
        }
        let parts = Vec::from_iter(value.split(r"\\"));
        parts.iter().all(|part| !part.contains('\\')).then(|| parts.join(r"\"))
    }

    fn take(&mut self, token: &str) -> bool {
        self.rest.trim_start().strip_prefix(token).map(|after| self.rest = after).is_some()
    }
}

/// Combines two lists of alternatives with AND if `needs_both`, and with OR otherwise. Returns
/// `None` if there would be too many alternatives.
fn join(mut first: Vec<Term>, second: Vec<Term>, needs_both: bool) -> Option<Vec<Term>> {
    let count = if needs_both { first.len() * second.len() } else { first.len() + second.len() };
    if count > ROUTES_PER_SERVICE_MAX {
        return None;
    }
    if needs_both {
        let pairs = first.iter().flat_map(|one| second.iter().map(move |other| one.and(other)));
        return Some(pairs.collect());
    }
    first.extend(second);
    Some(first)
}

fn matcher(name: &str, value: &str, is_negated: bool) -> Option<Term> {
    if !name.bytes().all(|byte| byte.is_ascii_alphabetic()) {
        return None;
    }
    // Traefik accepts `PathPrefix`, `pathprefix`, `PATHPREFIX` and `Pathprefix`, and no other
    // spelling.
    let is = |known: &str| {
        let lower = known.to_ascii_lowercase();
        let title = format!("{}{}", &known[..1], &lower[1..]);
        [known, &lower, &title, &known.to_ascii_uppercase()].contains(&name)
    };
    let mut term = Term::default();
    let is_exact = if is("Host") {
        term.set_host(value, is_negated)
    } else if is("ClientIP")
        && let Some(clients) = block(value)
    {
        if is_negated {
            term.region.except_clients.push(clients);
        } else {
            term.region.clients = Some(clients);
        }
        true
    } else if is_negated {
        false
    } else if is("PathPrefix") || is("Path") {
        term.region.path = plain_start(value);
        let is_whole = term.region.path == value;
        term.region.is_exact = is_whole && is("Path");
        is_whole
    } else if is("PathRegexp") {
        term.region.path = plain_start(literal_start(value));
        false
    } else if is("HostRegexp") {
        let pattern = Pattern { text: value.to_owned(), compiled: OnceLock::new() };
        term.tests.push(HostTest::Matches(Arc::new(pattern)));
        false
    } else if name.to_ascii_lowercase().starts_with("host") {
        term.set_host(value, false);
        false
    } else {
        false
    };
    term.unsupported = term.unsupported.or((!is_exact).then_some(UNSUPPORTED));
    Some(term)
}

/// Returns the longest prefix of `path` that is valid as a route's path.
fn plain_start(path: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/-._~@+".contains(letter);
    let mut start = path.split(|letter| !is_plain(letter)).next().unwrap_or_default();
    while start.parse::<PathPrefix>().is_err() {
        start = &start[..start.trim_end_matches('/').rfind('/').unwrap_or(0)];
    }
    if start.is_empty() { "/" } else { start }.to_owned()
}

/// Returns a literal prefix that every match of the regex starts with.
fn literal_start(regex: &str) -> &str {
    let Some(rest) = regex.strip_prefix('^').filter(|_| !regex.contains('|')) else { return "" };
    let is_literal = |letter: char| letter.is_ascii_alphanumeric() || "/-_".contains(letter);
    let end = rest.find(|letter| !is_literal(letter)).unwrap_or(rest.len());
    let is_last_optional = rest[end..].starts_with(['?', '*', '{']);
    &rest[..end.saturating_sub(is_last_optional.into())]
}

impl Term {
    /// Adds the condition that the host is `name`, or is not if `is_negated`. Returns whether a
    /// route can match exactly that condition.
    fn set_host(&mut self, name: &str, is_negated: bool) -> bool {
        match (name.parse::<Host>(), is_negated) {
            (Ok(host), false) => self.host = Some(host),
            (Ok(host), true) => self.tests.push(HostTest::IsNot(host)),
            (Err(_), false) if name != "*" => {
                self.tests.push(HostTest::IsIn(name.to_ascii_lowercase().into()));
                self.unsupported = Some("a host needs a name of letters, digits, `-` and `.`");
            }
            (Err(_), _) => {}
        }
        self.host.is_some()
    }

    fn and(&self, other: &Self) -> Self {
        let one = &self.region;
        let two = &other.region;
        let narrower = if one.has_paths_of(two) { two } else { one };
        let clients = [one.clients, two.clients].into_iter().flatten();
        let mut both = Self {
            host: self.host.clone().or_else(|| other.host.clone()),
            tests: self.tests.iter().chain(&other.tests).take(CONDITIONS_MAX).cloned().collect(),
            region: Region {
                clients: clients.clone().next(),
                except_clients: [&one.except_clients[..], &two.except_clients].concat(),
                ..narrower.clone()
            },
            unsupported: self.unsupported.or(other.unsupported),
        };
        let is_exact = (self.host.is_none() || other.host.is_none())
            && (one.has_paths_of(two) || two.has_paths_of(one))
            && clients.count() < 2
            && both.region.except_clients.len() <= CONDITIONS_MAX;
        both.region.except_clients.truncate(CONDITIONS_MAX);
        both.unsupported = both.unsupported.or((!is_exact).then_some(UNSUPPORTED));
        both
    }

    /// Whether `host` passes the tests or, for a wildcard, whether a name that it covers may pass
    /// them.
    pub(crate) fn may_match(&self, host: &Host) -> bool {
        let name = host.as_str();
        self.tests.iter().all(|test| match test {
            HostTest::IsNot(other) => other != host,
            HostTest::IsIn(text) if host.is_wildcard() => text.contains(&name[1..]),
            HostTest::IsIn(text) => {
                let is_in_name = |letter: char| letter.is_alphanumeric() || "-._*".contains(letter);
                let mut words = text.split(|letter| !is_in_name(letter));
                let parent = name.split_once('.').map(|(_, parent)| parent);
                words.any(|word| {
                    let word = word.trim_end_matches('.');
                    word == name || word.strip_prefix("*.").is_some_and(|rest| Some(rest) == parent)
                })
            }
            HostTest::Matches(pattern) => host.is_wildcard() || pattern.may_match(name),
        })
    }
}

impl Pattern {
    fn may_match(&self, name: &str) -> bool {
        let readings = self.compiled.get_or_init(|| {
            let old = self.text.contains('{').then(|| from_template(&self.text)).flatten();
            let readings = old.iter().chain([&self.text]);
            readings.filter_map(|regex| compile(&format!("(?i){regex}"))).collect()
        });
        readings.is_empty() || readings.iter().any(|regex| regex.is_match(name))
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

/// Converts a Traefik 2 host template, such as `{name:regex}.example.com`, to a regex for
/// everything that it may match. Returns `None` if `text` is not such a template.
fn from_template(text: &str) -> Option<String> {
    let (start, variables) = text.split_once('{')?;
    let (_, end) = variables.rsplit_once('}')?;
    let is_named = variables.starts_with(|letter: char| !letter.is_ascii_digit());
    (is_named && !start.contains(['^', '\\']))
        .then(|| format!("^{}.*{}$", regex::escape(start), regex::escape(end)))
}

impl Default for Region {
    fn default() -> Self {
        Self { path: "/".to_owned(), is_exact: false, clients: None, except_clients: Vec::new() }
    }
}

impl Region {
    fn has_paths_of(&self, other: &Self) -> bool {
        if self.is_exact {
            other.is_exact && other.path == self.path
        } else {
            other.path.starts_with(&self.path)
        }
    }

    fn lacks_clients_of(&self, other: &Self) -> bool {
        let lacks = |theirs| self.except_clients.iter().any(|block| block.contains(&theirs));
        other.clients.is_some_and(lacks)
    }

    /// Returns true only if this region includes every request in `other`.
    pub(crate) fn contains(&self, other: &Self) -> bool {
        let has_clients = |own: IpNet| other.clients.is_some_and(|theirs| own.contains(&theirs));
        self.has_paths_of(other)
            && self.clients.is_none_or(has_clients)
            && self.except_clients.iter().all(|block| other.except_clients.contains(block))
    }

    /// Whether the regions may share a request. Returns false only if they certainly don't.
    pub(crate) fn may_overlap(&self, other: &Self) -> bool {
        let meet = |(one, two): (IpNet, IpNet)| one.contains(&two) || two.contains(&one);
        (self.has_paths_of(other) || other.has_paths_of(self))
            && self.clients.zip(other.clients).is_none_or(meet)
            && !self.lacks_clients_of(other)
            && !other.lacks_clients_of(self)
    }

    /// Returns the smallest region that contains this one and that a 0.1.0 proxy can match.
    pub(crate) fn widened(&self) -> Self {
        Self { path: self.path.clone(), ..Self::default() }
    }

    /// The path without a final slash.
    pub(crate) fn prefix(&self) -> PathPrefix {
        self.path.parse().unwrap_or_default()
    }

    pub(crate) fn key(&self, host: &Host) -> RouteKey {
        let only = Narrowing {
            has_final_slash: self.path.ends_with('/') && (self.is_exact || self.path != "/"),
            is_exact: self.is_exact,
            clients: self.clients,
            except_clients: self.except_clients.clone(),
            is_plain_twin: false,
        };
        RouteKey { host: host.clone(), path: self.prefix(), only }
    }
}
