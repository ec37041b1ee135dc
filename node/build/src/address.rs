//! The addresses of remote sources: HTTP URLs and git repositories. Nothing here does I/O.

use crate::error::{Result, invalid};
use shoal_http::mask_credentials;
use shoal_tree::path_of;
use std::path::PathBuf;
use url::{Position, Url};

pub(crate) fn is_url(text: &str) -> bool {
    text.starts_with("http://") || text.starts_with("https://")
}

pub(crate) fn is_git(text: &str) -> bool {
    let address = text.split(['?', '#']).next().unwrap_or(text);
    ["git://", "git@", "ssh://"].iter().any(|start| text.starts_with(start))
        || (is_url(text) && address.ends_with(".git"))
}

pub(crate) fn http_url(text: &str) -> Result<Url> {
    shoal_http::parse_url(text).map_err(|_| {
        invalid(format!("`{}` is not a valid HTTP or HTTPS URL", mask_credentials(text)))
    })
}

/// The name that ADD gives the file at a URL.
pub(crate) fn file_name(url: &Url) -> PathBuf {
    let path: Vec<u8> = percent_encoding::percent_decode_str(url.path()).collect();
    path_of(&path).file_name().unwrap_or("__unnamed__".as_ref()).into()
}

/// The address without its user and password.
pub(crate) fn without_login(text: &str) -> String {
    match Url::parse(text) {
        Ok(url) if url.has_host() => format!("{}://{}", url.scheme(), &url[Position::BeforeHost..]),
        // An scp-style address can't contain a password, so it is returned unchanged.
        _ if text.starts_with("git@") => text.to_owned(),
        _ => mask_credentials(text),
    }
}

pub(crate) fn switch(name: &str, text: &str) -> Result<bool> {
    let wrong = || invalid(format!("invalid value `{text}` for `{name}`: use true or false"));
    shoal_engine::parse_bool(text).ok_or_else(wrong)
}

/// A parsed git URL.
#[derive(Debug, PartialEq)]
pub(crate) struct GitAddress<'a> {
    /// The URL that is passed to `git` for fetching.
    pub(crate) url: String,
    /// The parsed `url`, if its scheme is HTTP or HTTPS.
    pub(crate) http: Option<Url>,
    pub(crate) revision: String,
    pub(crate) directory: &'a str,
    /// A prefix of the expected commit id.
    pub(crate) checksum: &'a str,
    pub(crate) keeps_git_dir: Option<bool>,
    pub(crate) has_submodules: bool,
}

impl<'a> GitAddress<'a> {
    /// Reads `URL[#REF[:DIR]]` or `URL?ref=…&subdir=…`.
    pub(crate) fn parse(text: &'a str) -> Result<Self> {
        let (url, fragment) = text.split_once('#').unwrap_or((text, ""));
        let (url, query) = url.split_once('?').unwrap_or((url, ""));
        let (revision, directory) = fragment.split_once(':').unwrap_or((fragment, ""));
        let revision = if revision.is_empty() { "HEAD" } else { revision }.to_owned();
        // Pass git the URL as we parsed it, so that git can't interpret it differently and send one
        // server's secret to another.
        let http = is_url(url).then(|| http_url(url)).transpose()?;
        let url = http.as_ref().map_or(url, Url::as_str).to_owned();
        let mut it = Self {
            url,
            http,
            revision,
            directory,
            checksum: "",
            keeps_git_dir: None,
            has_submodules: true,
        };
        for option in query.split_terminator('&') {
            match option.split_once('=').unwrap_or((option, "true")) {
                ("ref", name) => name.clone_into(&mut it.revision),
                ("branch", name) => it.revision = format!("refs/heads/{name}"),
                ("tag", name) => it.revision = format!("refs/tags/{name}"),
                ("subdir", path) => it.directory = path,
                ("checksum" | "commit", start) => it.checksum = start,
                (name @ "keep-git-dir", on) => it.keeps_git_dir = Some(switch(name, on)?),
                (name @ "submodules", on) => it.has_submodules = switch(name, on)?,
                _ => {
                    return Err(invalid(format!(
                        "`{option}` is not supported in a git URL: use ref, branch, tag, subdir, checksum, keep-git-dir or submodules"
                    )));
                }
            }
        }
        if it.revision.starts_with(['-', '+']) || it.revision.contains([':', '*']) {
            return Err(invalid(format!("invalid refspec: {}", it.revision)));
        }
        Ok(it)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repositories_are_told_from_downloads() {
        for (text, expected) in [
            ("https://host/r.git", true),
            ("https://host/r.git#main:docs", true),
            ("https://host/r.git?tag=v1", true),
            ("git@host:me/r", true),
            ("ssh://host/r", true),
            ("git://host/r", true),
            ("https://host/r.tar?name=r.git", false),
            ("r.git", false),
        ] {
            assert_eq!(is_git(text), expected, "{text}");
        }
    }

    #[test]
    fn a_git_address_names_a_revision_and_a_directory() {
        for (text, expected) in [
            ("https://host/r.git", ["https://host/r.git", "HEAD", "", ""]),
            ("https://host/r.git#v1:a/b", ["https://host/r.git", "v1", "a/b", ""]),
            ("git@host:me/r.git#:docs", ["git@host:me/r.git", "HEAD", "docs", ""]),
            ("ssh://host/r?branch=b&subdir=d", ["ssh://host/r", "refs/heads/b", "d", ""]),
            ("git://host/r?tag=v1&commit=abc", ["git://host/r", "refs/tags/v1", "", "abc"]),
            // If this URL were passed on unchanged, git would connect to the server `evil`.
            (r"https://host\@evil/r.git", ["https://host/@evil/r.git", "HEAD", "", ""]),
        ] {
            let found = GitAddress::parse(text).unwrap();
            assert_eq!([&*found.url, &found.revision, found.directory, found.checksum], expected);
        }
        let found = GitAddress::parse("git://host/r?keep-git-dir&submodules=false").unwrap();
        assert_eq!((found.keeps_git_dir, found.has_submodules), (Some(true), false));
    }

    #[test]
    fn a_git_address_cannot_smuggle_options_or_refspecs() {
        for (text, expected) in [
            ("git://host/r#--upload-pack=sh", "invalid refspec"),
            ("git://host/r#+main", "invalid refspec"),
            ("git://host/r?ref=a:b", "invalid refspec"),
            ("git://host/r?branch=*", "invalid refspec"),
            ("git://host/r?depth=1", "`depth=1` is not supported"),
            ("git://host/r?submodules=maybe", "use true or false"),
            ("https://me:secret@host:port/r.git", "`https://xxxxx:xxxxx@host:port/r.git` is not"),
        ] {
            let message = GitAddress::parse(text).unwrap_err().to_string();
            assert!(message.contains(expected), "{text}: {message}");
        }
    }

    #[test]
    fn a_download_is_named_after_the_end_of_its_path() {
        for (url, expected) in [
            ("http://host/a/b%20c.txt?d=e/f#g", "b c.txt"),
            ("http://host/a%2F..%2Fb", "b"),
            ("http://host/a/%2E%2E", "__unnamed__"),
            ("http://host", "__unnamed__"),
        ] {
            assert_eq!(file_name(&http_url(url).unwrap()), PathBuf::from(expected), "{url}");
        }
    }

    #[test]
    fn no_password_is_left_in_an_address() {
        for (text, expected) in [
            ("https://me:p@ss@host:8/a@b#c", "https://host:8/a@b#c"),
            ("ssh://git@host/r", "ssh://host/r"),
            ("ssh://me:secret@host:r", "ssh://xxxxx:xxxxx@host:r"),
            ("git@host:r", "git@host:r"),
        ] {
            assert_eq!(without_login(text), expected);
        }
    }
}
