//! Path normalization. The same normalized path is used both for route matching and for forwarding.

use std::borrow::Cow;

/// Decodes unnecessary escapes and resolves `.` and `..`, as RFC 3986 describes. Reserved
/// characters keep their escapes, because applications distinguish `%2F` from `/`. Characters that
/// are not allowed in a path are escaped, because strict servers reject them.
///
/// Returns `None` for a path with an invalid escape, a zero byte, or a `..` that only some backends
/// would recognize.
pub fn normalize(path: &str) -> Option<Cow<'_, str>> {
    if !path.starts_with('/') {
        return None;
    }
    if !path.bytes().any(|byte| byte == b'%' || needs_escape(byte)) && !path.contains("/.") {
        return Some(Cow::Borrowed(path));
    }
    let decoded = decode(path, |byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))?;
    let mut normal = String::with_capacity(decoded.len());
    let mut segments = decoded[1..].split('/').peekable();
    while let Some(segment) = segments.next() {
        if segment == ".." {
            normal.truncate(normal.rfind('/').unwrap_or(0));
        }
        if !matches!(segment, "." | "..") {
            normal.push('/');
            for byte in segment.bytes() {
                match needs_escape(byte) {
                    true => normal.extend(escape_byte(byte)),
                    false => normal.push(char::from(byte)),
                }
            }
        } else if segments.peek().is_none() {
            normal.push('/');
        }
    }
    let hides_dots = loosely(&normal).split('/').any(|segment| matches!(segment, "." | ".."));
    (!hides_dots).then_some(Cow::Owned(normal))
}

fn needs_escape(byte: u8) -> bool {
    matches!(byte, b'"' | b'<' | b'>' | b'\\' | b'^' | b'`' | b'{' | b'|' | b'}' | 0x80..)
}

/// Returns the percent-encoding of `byte`: `%` and two hex digits.
pub(crate) fn escape_byte(byte: u8) -> [char; 3] {
    let digit = |value: u8| char::from(b"0123456789ABCDEF"[usize::from(value)]);
    ['%', digit(byte >> 4), digit(byte & 15)]
}

/// Returns a normalized path as the most lenient backend would interpret it: with every escape
/// decoded, `\` treated as `/`, parameters after `;` and empty segments dropped, and case ignored.
pub fn loosely(path: &str) -> String {
    let decoded = decode(path, |byte| byte.is_ascii()).unwrap_or_default();
    let mut loose = String::with_capacity(decoded.len());
    for segment in decoded.split(['/', '\\']) {
        let name = segment.split(';').next().unwrap_or(segment);
        if !name.is_empty() {
            loose.push('/');
            loose.push_str(name);
        }
    }
    loose.make_ascii_lowercase();
    loose
}

/// Whether a path parameter contains something that only some backends treat as `/`. Backends that
/// drop parameters before decoding would then see different segments than [`loosely`] does.
pub(crate) fn has_unclear_parameter(path: &str) -> bool {
    path.split('/').any(|segment| {
        let decoded = decode(segment, |byte| byte.is_ascii()).unwrap_or_default();
        decoded.split_once(';').is_some_and(|(_, parameter)| parameter.contains(['/', '\\']))
    })
}

/// Strips `prefix` and normalizes the rest, because the remainder of a partially matched segment
/// may be `..`.
pub fn without_prefix(path: &str, prefix: &str) -> Option<String> {
    let rest = path.strip_prefix(prefix)?;
    normalize(&format!("/{}", rest.strip_prefix('/').unwrap_or(rest))).map(Cow::into_owned)
}

/// Returns the path with consecutive slashes merged into one.
pub(crate) fn with_single_slashes(path: &str) -> String {
    let mut single = String::with_capacity(path.len());
    for letter in path.chars() {
        if letter != '/' || !single.ends_with('/') {
            single.push(letter);
        }
    }
    single
}

/// Whether `path` is `prefix` or lies below it. A prefix ends with a whole segment, and has no
/// final `/`.
pub fn is_below(path: &str, prefix: &str) -> bool {
    path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn decode(path: &str, wanted: fn(u8) -> bool) -> Option<String> {
    let mut pieces = path.split('%');
    let mut decoded = String::with_capacity(path.len());
    decoded.push_str(pieces.next()?);
    for piece in pieces {
        let digits = piece.get(..2).filter(|two| two.bytes().all(|b| b.is_ascii_hexdigit()))?;
        match u8::from_str_radix(digits, 16).ok()? {
            0 => return None,
            byte if wanted(byte) => decoded.extend([char::from(byte)]),
            _ => decoded.extend(["%", digits]),
        }
        decoded.push_str(&piece[2..]);
    }
    Some(decoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_has_one_form_or_none() {
        for (path, expected) in [
            ("/", Some("/")),
            ("/a//b/", Some("/a//b/")),
            ("/.well-known/x", Some("/.well-known/x")),
            ("/%61dmin", Some("/admin")),
            ("/group%2Fproject/%C3%A4%25", Some("/group%2Fproject/%C3%A4%25")),
            ("/ä/{a|b}[c]\\", Some("/%C3%A4/%7Ba%7Cb%7D[c]%5C")),
            ("/public/../admin", Some("/admin")),
            ("/public/%2e%2E/admin", Some("/admin")),
            ("/../../a/./b/..", Some("/a/")),
            ("/..", Some("/")),
            ("/public/..%2Fadmin", None),
            ("/public/..;/admin", None),
            ("/public\\..\\admin", None),
            ("/public%5c..%5cadmin", None),
            ("/a%00", None),
            ("/a%", None),
            ("/a%+1", None),
            ("/%%32%65", None),
            ("*", None),
        ] {
            assert_eq!(normalize(path).as_deref(), expected, "{path}");
        }
    }
}
