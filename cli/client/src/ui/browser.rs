//! Opens the link in the user's browser.

use crate::connection::config::variable;
use std::io::{self, Write as _};
use std::process::Stdio;
use std::time::Duration;
use tempfile::NamedTempFile;

/// How long a browser may take to start and read the file.
const START_TIME_MAX: Duration = Duration::from_secs(30);

/// Opens the link. Does nothing without a desktop, or for root, because a browser should not run as
/// root. The link was printed anyway.
pub(super) async fn open(link: &str) {
    let Some(opener) = opener(std::env::consts::OS, |name| variable(name).is_some()) else {
        return;
    };
    if nix::unistd::geteuid().is_root() {
        return;
    }
    match start(opener, link) {
        Ok(_file) => tokio::time::sleep(START_TIME_MAX).await,
        Err(err) => eprintln!("WARNING: failed to start a browser with `{opener}`: {err}"),
    }
}

/// Returns the program that opens a file on the user's desktop, if there is one. `is_set` checks an
/// environment variable.
fn opener(system: &str, is_set: impl Fn(&str) -> bool) -> Option<&'static str> {
    match system {
        // A user who is logged in over ssh can't see the Mac's screen, so no browser is opened.
        "macos" => (!is_set("SSH_CONNECTION")).then_some("open"),
        _ => (is_set("DISPLAY") || is_set("WAYLAND_DISPLAY")).then_some("xdg-open"),
    }
}

/// Opens the browser on a private file that redirects to `link`. On a command line, any local user
/// could read the link, and use its login code first.
fn start(opener: &str, link: &str) -> io::Result<NamedTempFile> {
    // The file goes into the home directory under a visible name, because a browser from a snap has
    // a private `/tmp`, and can't read hidden files.
    let dir = std::env::home_dir().unwrap_or_else(std::env::temp_dir);
    let mut file = tempfile::Builder::new().prefix("shoal-ui-").suffix(".html").tempfile_in(dir)?;
    write!(file, r#"<!doctype html><meta http-equiv="refresh" content="0;url={link}">"#)?;
    let mut opener = tokio::process::Command::new(opener);
    opener.arg(file.path()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    // Start the opener in its own process group, so that Ctrl-C does not kill the browser too.
    opener.process_group(0).spawn()?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::opener;

    #[test]
    fn a_browser_starts_only_where_the_user_sees_it() {
        let with = |system, variable: &str| opener(system, |name| name == variable);
        assert_eq!(with("macos", ""), Some("open"));
        assert_eq!(with("macos", "SSH_CONNECTION"), None);
        assert_eq!(with("linux", "WAYLAND_DISPLAY"), Some("xdg-open"));
        assert_eq!(with("linux", ""), None);
    }
}
