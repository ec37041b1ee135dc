//! Classifies a response as accepting or refusing its request.

use crate::headers;
use hyper::header::{self, HeaderValue};
use hyper::{Method, Request, Response, Uri};
use shoal_model::route::traffic_poll::{Reception, Refusal};

/// The extensions of static files, which pages load and crawlers request.
const STATIC_FILES: [&str; 17] = [
    "avif", "css", "gif", "ico", "jpeg", "jpg", "js", "map", "mjs", "png", "svg", "ttf", "txt",
    "wasm", "webp", "woff", "woff2",
];

/// The extensions of the files without which a page is broken, each with the placeholder path under
/// which they are counted together.
const PAGE_PARTS: [(&str, &str); 3] = [(".js", "/*.js"), (".mjs", "/*.js"), (".css", "/*.css")];
/// The header in which a browser says which site's page triggered a request.
const FETCH_SITE: &str = "sec-fetch-site";

/// The parts of a request that are needed to interpret its response. They share the request's
/// buffers.
pub(crate) struct Asked {
    pub(crate) method: Method,
    pub(crate) uri: Uri,
    host: Option<HeaderValue>,
    is_secure: bool,
    /// Set if a browser is requesting a script or a style sheet for one of the site's own pages.
    /// The value is the placeholder path for all files of that kind.
    page_part: Option<&'static str>,
}

impl Asked {
    pub(crate) fn new<B>(request: &Request<B>, is_secure: bool) -> Self {
        let host = request.headers().get(header::HOST).cloned();
        let (method, uri) = (request.method().clone(), request.uri().clone());
        let is_own = || request.headers().get(FETCH_SITE).is_some_and(|it| it == "same-origin");
        let mut kinds = PAGE_PARTS.into_iter();
        let kind = kinds.find(|(ending, _)| uri.path().ends_with(ending)).filter(|_| is_own());
        Self { method, uri, host, is_secure, page_part: kind.map(|(_, path)| path) }
    }

    /// If this request is for a page's script or style sheet, returns the placeholder request that
    /// represents all files of that kind. Such files often get new names with each release.
    pub(crate) fn of_its_kind(&self) -> Option<Self> {
        let uri = Uri::from_static(self.page_part?);
        Some(Self { method: Method::GET, uri, host: None, is_secure: false, page_part: None })
    }

    /// Like `new`, for a request on its way to a task, whose scheme is in `X-Forwarded-Proto`.
    pub(crate) fn forwarded<B>(request: &Request<B>) -> Self {
        Self::new(request, request.headers().get(headers::PROTO).is_some_and(|it| it == "https"))
    }

    pub(crate) fn is_for_static_file(&self) -> bool {
        self.uri.path().rsplit_once('.').is_some_and(|(_, ending)| STATIC_FILES.contains(&ending))
    }

    pub(crate) fn reception<B>(&self, response: &Response<B>) -> Reception {
        let headers = response.headers();
        match response.status().as_u16() {
            // This is the usual response to a successful form submission.
            302 | 303 if !self.method.is_safe() => Reception::Accepted,
            300..=399 if self.leads_back(response) => Reception::Refused(Refusal::Loop),
            0..=399 | 401 | 407 => Reception::Accepted,
            408 | 429 | 500.. => Reception::Unknown,
            _ if headers.contains_key(header::WWW_AUTHENTICATE) => Reception::Accepted,
            status => Reception::Refused(Refusal::Status(status)),
        }
    }

    /// Whether the response is a redirect loop: a browser that follows it would repeat the same
    /// request, without a new cookie.
    fn leads_back<B>(&self, response: &Response<B>) -> bool {
        self.redirect_within_site(response).is_some_and(|target| {
            (target.path(), target.query()) == (self.uri.path(), self.uri.query())
                && !response.headers().contains_key(header::SET_COOKIE)
        })
    }

    /// Where the response redirects to, if that is on the same site.
    pub(crate) fn redirect_within_site<B>(&self, response: &Response<B>) -> Option<Uri> {
        let location = response.headers().get(header::LOCATION);
        let location = location.filter(|_| response.status().is_redirection())?;
        let target = Uri::try_from(location.as_bytes()).ok()?;
        // `//host/path` refers to another host, although it is parsed as a path.
        if target.path().starts_with("//") {
            return None;
        }
        let host = self.host.as_ref().and_then(|host| host.to_str().ok());
        let host = host.or_else(|| self.uri.host()).unwrap_or_default();
        let is_same_host =
            target.authority().is_none_or(|it| it.as_str().eq_ignore_ascii_case(host));
        // A change of scheme counts as a different target only from HTTP to HTTPS. A redirect from
        // HTTPS to HTTP does not, because the proxy sends the client back to HTTPS.
        let is_upgrade = !self.is_secure && target.scheme_str() == Some("https");
        (is_same_host && !is_upgrade).then_some(target)
    }
}

#[cfg(test)]
impl Asked {
    /// Returns a same-origin request, as a browser sends on behalf of one of the site's pages.
    pub(crate) fn by_page(path: &str) -> Self {
        Self::new(&Request::get(path).header(FETCH_SITE, "same-origin").body(()).unwrap(), true)
    }

    /// Returns a request to `https://shop.test`. `line` contains its method and its target.
    pub(crate) fn of(line: &str) -> Self {
        let (method, target) = line.split_once(' ').unwrap();
        let request = Request::builder().method(method).uri(target).header("host", "shop.test");
        Self::new(&request.body(()).unwrap(), true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_and_a_redirect_that_leads_on_are_no_refusals() {
        use Reception::{Accepted, Refused, Unknown};
        let page = Asked::of("GET /a");
        let plain = Asked { is_secure: false, ..Asked::of("GET /a") };
        let form = Asked::of("POST /a");
        for (asked, status, lines, expected) in [
            (&page, 400_u16, "", Refused(Refusal::Status(400))),
            (&page, 401, "", Accepted),
            (&page, 403, "www-authenticate Bearer", Accepted),
            (&page, 429, "", Unknown),
            (&page, 302, "location /a", Refused(Refusal::Loop)),
            (&page, 301, "location https://shop.test/a", Refused(Refusal::Loop)),
            (&plain, 301, "location https://shop.test/a", Accepted),
            (&page, 301, "location https://www.shop.test/a", Accepted),
            (&page, 302, "location /login", Accepted),
            (&page, 302, "location /a?page=1", Accepted),
            (&page, 302, "location /a\nset-cookie a=1", Accepted),
            (&form, 301, "location https://shop.test/a", Refused(Refusal::Loop)),
            (&form, 302, "location /a", Accepted),
        ] {
            let mut response = Response::builder().status(status);
            for (name, value) in lines.lines().filter_map(|line| line.split_once(' ')) {
                response = response.header(name, value);
            }
            assert_eq!(asked.reception(&response.body(()).unwrap()), expected, "{status} {lines}");
        }
    }
}
