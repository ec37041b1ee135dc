//! Maps a host and a path to a route. Does no I/O, and is as fast with thousands of hosts as with
//! one.

use crate::path::{has_unclear_parameter, is_below, loosely, with_single_slashes, without_prefix};
use shoal_model::route::Priority;
use std::borrow::Cow;
use std::collections::HashMap;

/// Returns the host of a `Host` header in lowercase, without the port and the trailing dot. Returns
/// `None` if it is not a valid host.
pub fn host_name(authority: &str) -> Option<Cow<'_, str>> {
    let name = match authority.rsplit_once(':') {
        Some((name, port)) if port.len() <= 5 && port.bytes().all(|b| b.is_ascii_digit()) => name,
        _ => authority,
    };
    let name = name.strip_suffix('.').unwrap_or(name);
    let is_label = |label: &[u8]| {
        !label.is_empty() && label.iter().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(b))
    };
    let is_valid = match name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => name.len() <= 253 && name.as_bytes().split(|b| *b == b'.').all(is_label),
    };
    is_valid.then(|| {
        if name.bytes().any(|byte| byte.is_ascii_uppercase()) {
            Cow::Owned(name.to_ascii_lowercase())
        } else {
            Cow::Borrowed(name)
        }
    })
}

/// Values by host name. `*.example.com` matches exactly one additional label, as in a certificate.
pub(crate) struct Hosts<T> {
    exact: HashMap<String, T>,
    wildcards: HashMap<String, T>,
}

impl<T> Default for Hosts<T> {
    fn default() -> Self {
        Self { exact: HashMap::new(), wildcards: HashMap::new() }
    }
}

impl<T> Hosts<T> {
    pub(crate) fn entry(&mut self, host: &str) -> std::collections::hash_map::Entry<'_, String, T> {
        match host.strip_prefix("*.") {
            Some(parent) => self.wildcards.entry(parent.to_ascii_lowercase()),
            None => self.exact.entry(host.to_ascii_lowercase()),
        }
    }

    /// Returns the value for the exact name, and then the value for the matching wildcard.
    pub(crate) fn matching(&self, host: &str) -> impl Iterator<Item = &T> {
        let wildcard = std::iter::once_with(move || self.wildcards.get(host.split_once('.')?.1));
        self.exact.get(host).into_iter().chain(wildcard.flatten())
    }
}

/// Chooses a route. Routes for the exact host take precedence over wildcard routes, and among those
/// the longest prefix wins. If the winning route has a [`Priority`], the matching route with the
/// highest priority is chosen instead.
pub struct Router<T>(Hosts<Vec<Entry<T>>>);

struct Entry<T> {
    prefix: String,
    matching: Matching,
    /// The prefix as a lenient backend would interpret it. Set only if the route has access
    /// control.
    guarded: Option<String>,
    route: T,
}

/// How a route's prefix is compared.
#[derive(Clone, Copy, Debug, Default)]
pub struct Matching {
    /// Whether the route has access control, and so refuses some clients.
    pub is_guarded: bool,
    /// The prefix may end within a segment.
    pub is_partial: bool,
    /// The task sees the path without the prefix.
    pub is_stripped: bool,
    /// A slash follows the prefix.
    pub has_final_slash: bool,
    /// The match is exact: a longer path that begins with the prefix does not match.
    pub is_exact: bool,
    pub rank: Option<Priority>,
}

/// The result of a lookup in a [`Router`].
#[derive(Debug, PartialEq, Eq)]
pub enum Found<T> {
    Route(T),
    Nothing,
    /// A lenient backend would interpret the path as being below a route with access control, which
    /// this request would bypass.
    Ambiguous,
}

impl<T> Default for Router<T> {
    fn default() -> Self {
        Self(Hosts::default())
    }
}

impl<T> Router<T> {
    /// Adds a route. The host and the prefix are those of a `RouteKey`.
    pub fn insert(&mut self, host: &str, prefix: &str, matching: Matching, route: T) {
        let prefix = prefix.trim_end_matches('/').to_owned();
        let entries = self.0.entry(host).or_default();
        let at = entries.partition_point(|entry| entry.prefix.len() >= prefix.len());
        let guarded = matching.is_guarded.then(|| loosely(&prefix));
        entries.insert(at, Entry { prefix, matching, guarded, route });
    }

    /// Finds the route. `host` and `path` must be the results of [`host_name`] and
    /// [`normalize`](crate::path::normalize).
    pub fn find(&self, host: &str, path: &str) -> Found<&T> {
        self.find_among(host, path, &|_| true)
    }

    /// Like [`Self::find`], but considers only the routes for which `takes` returns `true`.
    pub fn find_among(&self, host: &str, path: &str, takes: &dyn Fn(&T) -> bool) -> Found<&T> {
        let entry = match self.first(host, path, takes) {
            Found::Route(entry) => entry,
            Found::Nothing => return Found::Nothing,
            Found::Ambiguous => return Found::Ambiguous,
        };
        // Once the prefix `/api` is stripped, a task can't distinguish `/apiadmin` from
        // `/api/admin`, which may have a route of its own.
        if entry.matching.is_stripped && !is_below(path, &entry.prefix) {
            let twin = without_prefix(path, &entry.prefix)
                .map(|rest| self.first(host, &format!("{}{rest}", entry.prefix), takes));
            if !matches!(twin, Some(Found::Route(twin)) if std::ptr::eq(twin, entry)) {
                return Found::Ambiguous;
            }
        }
        // Traefik merges slashes before it chooses a router. So the path is ambiguous if merging
        // its slashes would select a different route that has a priority.
        if path.contains("//")
            && let Found::Route(other) = self.first(host, &with_single_slashes(path), takes)
            && other.matching.rank.is_some()
            && !std::ptr::eq(other, entry)
        {
            return Found::Ambiguous;
        }
        Found::Route(&entry.route)
    }

    fn first(&self, host: &str, path: &str, takes: &dyn Fn(&T) -> bool) -> Found<&Entry<T>> {
        let entries = || self.0.matching(host).flatten().filter(|entry| takes(&entry.route));
        let mut matches = entries().enumerate().filter(|(_, entry)| entry.covers(path));
        let (place, mut best) =
            matches.next().map_or((usize::MAX, None), |(at, entry)| (at, Some(entry)));
        let is_ranked = best.is_some_and(|entry| entry.matching.rank.is_some());
        if is_ranked {
            best = matches.fold(best, |best, (_, entry)| {
                best.filter(|best| best.matching.rank >= entry.matching.rank).or(Some(entry))
            });
        }
        let mut reading = None;
        for (at, entry) in entries().enumerate().take_while(|(at, _)| is_ranked || *at < place) {
            let Some(guarded) = &entry.guarded else { continue };
            let comes_first = match best.and_then(Entry::order).zip(entry.order()) {
                Some((best, own)) => own > best,
                None => at < place,
            };
            // As in Traefik, a protected route for `/admin/` does not cover `/admin`, which falls
            // through to the next route.
            if comes_first && path != entry.prefix {
                let (loose, is_unclear) =
                    reading.get_or_insert_with(|| (loosely(path), has_unclear_parameter(path)));
                if *is_unclear || entry.covers_loosely(loose, guarded) {
                    return Found::Ambiguous;
                }
            }
        }
        best.map_or(Found::Nothing, Found::Route)
    }
}

impl<T> Entry<T> {
    fn order(&self) -> Option<(Priority, usize)> {
        Some((self.matching.rank?, self.prefix.len()))
    }

    fn covers(&self, path: &str) -> bool {
        let Matching { is_partial, has_final_slash, is_exact, .. } = self.matching;
        let rest = path.strip_prefix(&self.prefix);
        let rest =
            if has_final_slash { rest.and_then(|rest| rest.strip_prefix('/')) } else { rest };
        rest.is_some_and(|rest| {
            rest.is_empty() || !is_exact && (is_partial || has_final_slash || rest.starts_with('/'))
        })
    }

    /// Whether `path` matches `prefix` under this entry's rules. Both must be in the form in which
    /// a lenient backend would interpret them.
    fn covers_loosely(&self, path: &str, prefix: &str) -> bool {
        if self.matching.is_exact {
            return path == prefix;
        }
        is_below(path, prefix) || self.matching.is_partial && path.starts_with(prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_route_wins_and_no_spelling_passes_a_guard() {
        let mut router = Router::default();
        let open = Matching::default();
        router.insert("shop.test", "/old", Matching { is_partial: true, ..open }, "old");
        router.insert("shop.test", "/", open, "shop");
        router.insert("shop.test", "/admin/", Matching { is_guarded: true, ..open }, "admin");
        router.insert("shop.test", "/admin/open", open, "open");
        router.insert("api.test", "/v1", open, "v1");
        router.insert("*.test", "", open, "any");
        for (host, path, expected) in [
            ("shop.test", "/", Found::Route(&"shop")),
            ("shop.test", "/admin", Found::Route(&"admin")),
            ("shop.test", "/admin/open/x", Found::Route(&"open")),
            ("shop.test", "/administrator", Found::Route(&"shop")),
            ("shop.test", "/group%2Fproject", Found::Route(&"shop")),
            ("shop.test", "//admin", Found::Ambiguous),
            ("shop.test", "/ADMIN/x", Found::Ambiguous),
            ("shop.test", "/admin;x/y", Found::Ambiguous),
            ("shop.test", "/admin%2Fy", Found::Ambiguous),
            ("shop.test", "/;%2Fx/admin", Found::Ambiguous),
            ("shop.test", "/;%5cx/admin", Found::Ambiguous),
            ("shop.test", "/%3B\\x/admin", Found::Ambiguous),
            ("shop.test", "/a%2Fb;c/d", Found::Route(&"shop")),
            ("api.test", "/v1/a;b=%2F", Found::Route(&"v1")),
            ("shop.test", "/old.php", Found::Route(&"old")),
            ("api.test", "/v1/x", Found::Route(&"v1")),
            ("api.test", "/V1", Found::Route(&"any")),
            ("a.b.test", "/", Found::Nothing),
            ("test", "/", Found::Nothing),
        ] {
            assert_eq!(router.find(host, path), expected, "{host}{path}");
        }
    }

    #[test]
    fn what_is_left_of_a_partial_segment_passes_no_guard() {
        let mut router = Router::default();
        let open = Matching::default();
        let stripped = Matching { is_partial: true, is_stripped: true, ..open };
        router.insert("shop.test", "/api", stripped, "api");
        router.insert("shop.test", "/api/admin", Matching { is_guarded: true, ..open }, "admin");
        for path in ["/apiadmin", "/apiADMIN/x", "/api../admin", "/api./admin", "/api;x/admin"] {
            assert_eq!(router.find("shop.test", path), Found::Ambiguous, "{path}");
        }
        assert_eq!(router.find("shop.test", "/apiother"), Found::Route(&"api"));
    }

    #[test]
    fn a_host_has_one_form_or_none() {
        for (authority, expected) in [
            ("Shop.Test.:443", Some("shop.test")),
            ("[::1]:80", Some("[::1]")),
            ("[::1]", Some("[::1]")),
            ("user@shop.test", None),
            ("shop.test:80@evil.test", None),
            ("evil.test/.shop.test", None),
            ("*.test", None),
            (".test", None),
            ("", None),
        ] {
            assert_eq!(host_name(authority).as_deref(), expected, "{authority}");
        }
    }
}
