//! Groups the paths of requests: `/order/123` and `/order/456` both have the pattern `/order/*`.
//!
//! A pattern is only a heuristic. It may still contain a token, so it is as sensitive as the path.

/// Replaces a variable path segment, such as an object's id.
const WILDCARD: &str = "*";
/// The maximum number of path segments that a pattern distinguishes. All further segments share one
/// wildcard.
const SEGMENTS_MAX: usize = 8;
/// A segment of at least this length counts as a token, unless it consists of lower-case words.
const TOKEN_BYTES_MIN: usize = 20;
/// A path segment that is longer than this counts as a title or a token, even if it consists of
/// words in lower case.
const WORDS_BYTES_MAX: usize = 40;

/// Returns the pattern of a path without a query. Applying this to a pattern returns it unchanged.
pub fn of(path: &str) -> String {
    let pattern: String = segments(path).flat_map(|segment| ["/", segment]).collect();
    if pattern.is_empty() { "/".to_owned() } else { pattern }
}

/// Returns the segments of the path's pattern, without allocating. The path `/` has no segments.
pub fn segments(path: &str) -> impl Iterator<Item = &str> {
    let all = path.split('/').filter(|segment| !segment.is_empty());
    all.take(SEGMENTS_MAX + 1).enumerate().map(|(index, segment)| {
        if index == SEGMENTS_MAX || is_variable(segment) { WILDCARD } else { segment }
    })
}

fn is_variable(segment: &str) -> bool {
    let digits = segment.bytes().filter(u8::is_ascii_digit).count();
    let has_capitals = || segment.bytes().any(|byte| byte.is_ascii_uppercase());
    // Up to two digits are allowed in a fixed segment, so that names such as `v1`, `2fa` and
    // `base64` are not taken for ids.
    digits > 2
        || (digits > 0
            && segment
                .bytes()
                .take_while(u8::is_ascii_alphanumeric)
                .all(|byte| byte.is_ascii_digit()))
        || segment.len() > WORDS_BYTES_MAX
        || (segment.len() >= TOKEN_BYTES_MIN && (digits > 0 || has_capitals()))
        || segment.bytes().any(|byte| matches!(byte, b'@' | b'%' | b'='))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_become_wildcards_and_names_stay() {
        for (path, pattern) in [
            ("/", "/"),
            ("/order/", "/order"),
            ("/order/7/items/123", "/order/*/items/*"),
            ("/posts/7-hello/12.json", "/posts/*/*"),
            ("/api/v2/oauth2/2fa/base64", "/api/v2/oauth2/2fa/base64"),
            ("/u/0b9e6c1a-52f1-4a57-9d0e-aa11bb22cc33", "/u/*"),
            ("/reset/kQzXbnRTwpLmcVYsdHgJ", "/reset/*"),
            ("/users/anna@example.com", "/users/*"),
            ("/.well-known/openid-configuration", "/.well-known/openid-configuration"),
            ("/a/b/c/d/e/f/g/h/i/j/k", "/a/b/c/d/e/f/g/h/*"),
        ] {
            assert_eq!([of(path), of(pattern)], [pattern; 2]);
        }
    }
}
