//! Opens the link in the user's browser.

use crate::connection::config::variable;
use std::io::{self, Write as _};
use std::process::Stdio;
use std::time::Duration;
use tempfile::NamedTempFile;

/// How long a browser may take to start and read the file.
const START_TIME_MAX: Duration = Duration::from_secs(30);

/// Does nothing without a desktop, and for root, as whom no browser should run. The link was printed anyway.
pub(super) async fn open(link: &str) {
    let has_desktop = ["DISPLAY", "WAYLAND_DISPLAY"].into_iter().any(|it| variable(it).is_some());
    if !has_desktop || nix::unistd::geteuid().is_root() {
        return;
    }
    match start(link) {
        Ok(_file) => tokio::time::sleep(START_TIME_MAX).await,
        Err(err) => eprintln!("WARNING: failed to start a browser with `xdg-open`: {err}"),
    }
}

/// Every user can read a command line, and could use the code first. So the browser gets a private file that leads on.
fn start(link: &str) -> io::Result<NamedTempFile> {
    // A browser from a snap has a `/tmp` of its own, and can't read hidden files.
    let dir = std::env::home_dir().unwrap_or_else(std::env::temp_dir);
    let mut file = tempfile::Builder::new().prefix("shoal-ui-").suffix(".html").tempfile_in(dir)?;
    write!(file, r#"<!doctype html><meta http-equiv="refresh" content="0;url={link}">"#)?;
    let mut opener = tokio::process::Command::new("xdg-open");
    opener.arg(file.path()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    // Ctrl-C must not end the browser too.
    opener.process_group(0).spawn()?;
    Ok(file)
}
