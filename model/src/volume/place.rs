//! The location of a backup repository. Only these four kinds are accepted: others, such as
//! `rclone:`, would run programs on a node.

/// Maximum bytes of a repository's location.
const LOCATION_BYTES_MAX: usize = 1024;

/// A checked location of a repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RepositoryLocation<'a> {
    /// An absolute path on the node.
    Directory(&'a str),
    S3,
    /// A server with restic's own protocol, such as rest-server.
    Rest,
    Sftp {
        /// `USER@HOST` or `HOST`.
        login: &'a str,
        port: Option<u16>,
    },
}

/// Why a string is not a valid repository location.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PlaceError {
    #[error("it is too long, or has a control character")]
    Text,
    #[error("a directory can't be `/`, or have `..` in its path")]
    Directory,
    #[error("put the S3 keys in the secret, not in the repository's location")]
    KeysInLocation,
    #[error("expected `s3:HOST/BUCKET[/PATH]` or `s3:http://HOST:PORT/BUCKET[/PATH]`")]
    S3,
    #[error("expected `rest:https://HOST[:PORT]/[PATH]`, with the login in the secret")]
    Rest,
    #[error("expected `sftp:USER@HOST:/PATH` or `sftp://USER@HOST:PORT//PATH`")]
    Sftp,
    #[error("expected `s3:HOST/BUCKET`, `sftp:USER@HOST:/PATH`, `rest:URL`, or an absolute path")]
    UnknownKind,
}

impl<'a> RepositoryLocation<'a> {
    /// Parses a location in restic's syntax.
    ///
    /// # Errors
    ///
    /// The error describes the expected format. It does not include the location, which may contain
    /// a password by mistake.
    pub fn parse(location: &'a str) -> Result<Self, PlaceError> {
        if location.len() > LOCATION_BYTES_MAX || location.contains(char::is_control) {
            Err(PlaceError::Text)
        } else if location.starts_with('/') {
            let is_plain = location.split('/').any(|part| !matches!(part, "" | "."))
                && location.split('/').all(|part| part != "..");
            is_plain.then_some(Self::Directory(location)).ok_or(PlaceError::Directory)
        } else if let Some(rest) = location.strip_prefix("s3:") {
            match without_scheme(rest).split_once('/') {
                Some((host, _)) if host.contains('@') => Err(PlaceError::KeysInLocation),
                Some((host, bucket)) if !host.is_empty() && !bucket.is_empty() => Ok(Self::S3),
                _ => Err(PlaceError::S3),
            }
        } else if let Some(url) = location.strip_prefix("rest:") {
            let rest = url.strip_prefix("https://").or(url.strip_prefix("http://"));
            // Only plain URLs are accepted. If restic can't parse a URL, it prints the URL in its
            // error, and by then the URL includes the login credentials.
            let is_plain = |rest: &str| {
                let server = rest.split('/').next().unwrap_or(rest);
                let port = server.rsplit_once(':').map(|(_, port)| port);
                !server.is_empty()
                    && port.is_none_or(|port| port.parse::<u16>().is_ok())
                    && rest.chars().all(|c| c.is_ascii_alphanumeric() || "._-~:/".contains(c))
            };
            rest.is_some_and(is_plain).then_some(Self::Rest).ok_or(PlaceError::Rest)
        } else if let Some(rest) = location.strip_prefix("sftp:") {
            Self::sftp(rest).ok_or(PlaceError::Sftp)
        } else {
            Err(PlaceError::UnknownKind)
        }
    }

    fn sftp(rest: &'a str) -> Option<Self> {
        let (login, port, path) = match rest.strip_prefix("//") {
            Some(url) => {
                let (server, path) = url.split_once('/')?;
                match server.split_once(':') {
                    Some((login, port)) => (login, Some(port.parse().ok()?), path),
                    None => (server, None, path),
                }
            }
            None => rest.split_once(':').map(|(login, path)| (login, None, path))?,
        };
        // The login becomes an argument of ssh, so its user and host must be plain names that can't
        // be taken for options.
        let is_name = |name: &str| {
            name.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_')
                && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
        };
        (login.splitn(2, '@').all(is_name) && !path.is_empty())
            .then_some(Self::Sftp { login, port })
    }
}

/// Whether two locations refer to the same repository, comparing only their text.
pub fn is_same_place(one: &str, other: &str) -> bool {
    let parts = |location| {
        let url = ["s3:", "rest:"].iter().find_map(|kind| str::strip_prefix(location, kind));
        let rest = url.map_or(location, without_scheme);
        rest.split('/').filter(|part| !matches!(*part, "" | "."))
    };
    parts(one).eq(parts(other))
}

fn without_scheme(url: &str) -> &str {
    ["https://", "http://", "//"].iter().find_map(|scheme| url.strip_prefix(scheme)).unwrap_or(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn four_kinds_of_place_are_read() {
        assert_eq!(RepositoryLocation::parse("rest:http://box:80/b"), Ok(RepositoryLocation::Rest));
        let sftp = |login, port| Ok(RepositoryLocation::Sftp { login, port });
        assert_eq!(
            RepositoryLocation::parse("/mnt/b"),
            Ok(RepositoryLocation::Directory("/mnt/b"))
        );
        assert_eq!(
            RepositoryLocation::parse("s3:http://10.0.0.1:9000/b/c"),
            Ok(RepositoryLocation::S3)
        );
        assert_eq!(
            RepositoryLocation::parse("sftp:me@box.example:/b"),
            sftp("me@box.example", None)
        );
        assert_eq!(RepositoryLocation::parse("sftp://me@box:23//b"), sftp("me@box", Some(23)));
        assert!(is_same_place("s3:host/b/", "s3:https://host/b") && !is_same_place("/a", "/a/b"));
    }

    #[test]
    fn a_location_runs_no_program_and_holds_no_password() {
        let refused = [
            "rclone:a:b",
            "sftp:-oProxyCommand=x:/b",
            "sftp:me@box -oX=y:/b",
            "sftp://me:pass@box//b",
            "s3:https://key:secret@host/b",
            "s3:host",
            "rest:https://me:pass@box/b",
            "rest:http+unix:///run/socket:/b",
            "rest:https://box:port/b",
            "b",
            "/a/../b",
            "//.",
        ];
        for location in refused {
            assert!(RepositoryLocation::parse(location).is_err(), "{location}");
        }
    }
}
