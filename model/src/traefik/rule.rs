//! Traefik's rules, as far as routes can express them: `Host` and `PathPrefix`, joined by `&&` and `||`.

use crate::route::{Host, ROUTES_PER_SERVICE_MAX, RouteKey};

const DEPTH_MAX: usize = 8;

/// One alternative of a rule.
#[derive(Clone, Default)]
struct Term<'a> {
    host: Option<Host>,
    path: Option<&'a str>,
}

/// What a rule matches: each key, and whether its prefix may end within a segment. The error says what is in the way.
pub(super) fn keys(mut rule: &str) -> Result<Vec<(RouteKey, bool)>, String> {
    let terms = any(&mut rule, 0)?;
    if !rule.trim().is_empty() {
        return Err(malformed());
    }
    let key = |Term { host, path }: Term<'_>| {
        let (host, path) = (host.ok_or("each alternative needs a `Host`")?, path.unwrap_or("/"));
        let key = RouteKey { host, path: path.parse().map_err(|err| format!("{err}"))? };
        Ok((key, !path.ends_with('/')))
    };
    terms.into_iter().map(key).collect()
}

fn any<'a>(rest: &mut &'a str, depth: usize) -> Result<Vec<Term<'a>>, String> {
    let mut terms = all(rest, depth)?;
    while take(rest, "||") {
        terms.extend(all(rest, depth)?);
        bounded(terms.len())?;
    }
    Ok(terms)
}

fn all<'a>(rest: &mut &'a str, depth: usize) -> Result<Vec<Term<'a>>, String> {
    let mut terms = matcher(rest, depth)?;
    while take(rest, "&&") {
        let others = matcher(rest, depth)?;
        bounded(terms.len() * others.len())?;
        let pairs = terms.iter().flat_map(|one| others.iter().map(move |other| (one, other)));
        terms = pairs.map(|(one, other)| both(one, other)).collect::<Result<_, _>>()?;
    }
    Ok(terms)
}

fn both<'a>(one: &Term<'a>, other: &Term<'a>) -> Result<Term<'a>, String> {
    if one.host.is_some() && other.host.is_some() || one.path.and(other.path).is_some() {
        return Err("`&&` can only join one `Host` with one `PathPrefix`".to_owned());
    }
    Ok(Term { host: one.host.clone().or(other.host.clone()), path: one.path.or(other.path) })
}

fn matcher<'a>(rest: &mut &'a str, depth: usize) -> Result<Vec<Term<'a>>, String> {
    let mut terms = Vec::new();
    if depth < DEPTH_MAX && take(rest, "(") {
        terms = any(rest, depth + 1)?;
    } else {
        let name;
        (name, *rest) = rest.split_once('(').ok_or_else(malformed)?;
        // Traefik 2 takes several values in one matcher.
        while terms.is_empty() || take(rest, ",") {
            let value = quoted(rest).ok_or_else(malformed)?;
            terms.push(match name.trim().to_ascii_lowercase().as_str() {
                "host" => {
                    Term { host: Some(value.parse().map_err(|err| format!("{err}"))?), path: None }
                }
                "pathprefix" => Term { host: None, path: Some(value) },
                _ => return Err("a route matches only by `Host` and `PathPrefix`".to_owned()),
            });
            bounded(terms.len())?;
        }
    }
    take(rest, ")").then_some(terms).ok_or_else(malformed)
}

fn quoted<'a>(rest: &mut &'a str) -> Option<&'a str> {
    let quote = ["`", "\""].into_iter().find(|quote| take(rest, quote))?;
    let value;
    (value, *rest) = rest.split_once(quote)?;
    Some(value)
}

fn take(rest: &mut &str, token: &str) -> bool {
    rest.trim_start().strip_prefix(token).map(|after| *rest = after).is_some()
}

fn bounded(terms: usize) -> Result<(), String> {
    match terms {
        ..=ROUTES_PER_SERVICE_MAX => Ok(()),
        _ => Err(format!("it makes more than {ROUTES_PER_SERVICE_MAX} routes")),
    }
}

fn malformed() -> String {
    "expected a rule such as Host(`a.example.com`) && PathPrefix(`/api`)".to_owned()
}
