//! Downloads a server's binary from the release that this client belongs to, and checks it.
//!
//! The release key signs `SHA256SUMS`, which lists each archive with its version and architecture.
//! So neither an older release nor another archive can be substituted for the requested one. The
//! cache is trusted no more than the network: its files are verified on every use.
//!
//! The key and the address are part of the program. No variable, flag or file changes them, or
//! turns the check off.

use super::progress::say;
use crate::connection::config::{variable, write_private};
use crate::error::{CliError, Result};
use flate2::read::GzDecoder;
use futures_util::TryStreamExt as _;
use minisign_verify::{PublicKey, Signature};
use sha2::{Digest as _, Sha256};
use shoal_http::{Proxies, Reach, RequestError, Url};
use shoal_model::primitives::error::chain;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

const CHECKSUMS: &str = "SHA256SUMS";
const SIGNATURE: &str = "SHA256SUMS.minisig";
const TEXT_BYTES_MAX: u64 = 64 << 10;
const ARCHIVE_BYTES_MAX: u64 = 256 << 20;
const ORIGIN_BYTES: usize = 512;

/// Three lines, padded with zeros: a heading, the public key, and the URL of the release's files.
///
/// The size is fixed so that a test can patch its own key into a copy of the program. This does not
/// weaken the check, because anyone who can modify the program could remove the check anyway.
static ORIGIN: [u8; ORIGIN_BYTES] = padded_lines([
    Some("The origin of Shoal's release:"),
    option_env!("SHOAL_RELEASE_KEY"),
    option_env!("SHOAL_RELEASE_URL"),
]);

/// Joins the lines, and pads them with zeros. Compilation fails if they don't fit.
const fn padded_lines(lines: [Option<&str>; 3]) -> [u8; ORIGIN_BYTES] {
    let mut padded = [0; ORIGIN_BYTES];
    let mut end = 0;
    let mut index = 0;
    while index < lines.len() {
        if let Some(line) = lines[index] {
            let line = line.as_bytes().trim_ascii();
            padded.split_at_mut(end).1.split_at_mut(line.len()).0.copy_from_slice(line);
            end += line.len();
        }
        padded[end] = b'\n';
        end += 1;
        index += 1;
    }
    padded
}

/// The published files of this client's version.
pub(super) struct Release {
    key: PublicKey,
    /// The URL of the directory with the files, without a trailing slash.
    address: String,
}

/// Why the files of a release are not accepted.
#[derive(Debug, thiserror::Error)]
enum Flaw {
    #[error("`{CHECKSUMS}` does not have a valid signature of the release's key")]
    Signature,
    #[error("the signed `{CHECKSUMS}` does not list this file, so it belongs to another release")]
    Unlisted,
    #[error("the file does not match the signed checksum")]
    Checksum,
}

impl Release {
    /// Returns the release of this client's version, or `None` if the program was built without a
    /// release key.
    pub(super) fn own() -> Result<Option<Self>> {
        // Without `black_box`, the compiler could constant-fold the text, so that patching it would
        // have no effect.
        let origin = String::from_utf8_lossy(std::hint::black_box(&ORIGIN));
        let mut lines = origin.lines().skip(1);
        let Some(key) = lines.next().filter(|key| !key.is_empty()) else { return Ok(None) };
        let address = lines.next().unwrap_or_default().trim_end_matches('/').to_owned();
        let key = PublicKey::from_base64(key).map_err(|_| {
            CliError::refused("this program was built with an invalid `SHOAL_RELEASE_KEY`")
        })?;
        Ok(Some(Self { key, address }))
    }

    /// The program in the archive `NAME.tar.gz`, from the cache or else from the release's address.
    pub(super) async fn binary(&self, name: &str) -> Result<Vec<u8>> {
        let file = format!("{name}.tar.gz");
        let cache = cache_dir(name);
        let archive = match cache.as_deref().and_then(|dir| self.cached(dir, &file)) {
            Some(archive) => archive,
            None => self.fetch(&file, cache.as_deref()).await?,
        };
        unpack(&archive, name).map_err(CliError::io(format!("unpack `{file}`")))
    }

    /// Returns `None` if a file is missing or fails verification.
    fn cached(&self, dir: &Path, file: &str) -> Option<Vec<u8>> {
        let read = |name: &str| std::fs::read(dir.join(name)).ok();
        let digest = self.signed_digest(&read(CHECKSUMS)?, &read(SIGNATURE)?, file).ok()?;
        read(file).filter(|archive| has_digest(archive, &digest))
    }

    async fn fetch(&self, file: &str, cache: Option<&Path>) -> Result<Vec<u8>> {
        let address = &self.address;
        let refuse = |flaw: Flaw| {
            CliError::Refused(format!(
                "refusing `{address}/{file}`: {flaw}\nThe download is damaged or forged, and was \
                 not sent to any machine. Try again, or use `--binary FILE`"
            ))
        };
        say("release", &format!("downloading {address}/{file}"));
        let checksums = self.download(CHECKSUMS, TEXT_BYTES_MAX).await?;
        let signature = self.download(SIGNATURE, TEXT_BYTES_MAX).await?;
        let digest = self.signed_digest(&checksums, &signature, file).map_err(refuse)?;
        let archive = self.download(file, ARCHIVE_BYTES_MAX).await?;
        if !has_digest(&archive, &digest) {
            return Err(refuse(Flaw::Checksum));
        }
        say("release", "its signature is valid");
        let files = [(CHECKSUMS, &checksums), (SIGNATURE, &signature), (file, &archive)];
        if let Some(dir) = cache
            && let Err(error) =
                files.iter().try_for_each(|(name, bytes)| write_private(&dir.join(name), bytes))
        {
            say("WARNING", &format!("the download is not cached: {}", chain(&error)));
        }
        Ok(archive)
    }

    async fn download(&self, file: &str, bytes_max: u64) -> Result<Vec<u8>> {
        let address = format!("{}/{file}", self.address);
        let url = Url::parse(&address).map_err(|_| {
            CliError::refused("this program was built with an invalid `SHOAL_RELEASE_URL`")
        })?;
        read_url(&url, bytes_max).await.map_err(|error| {
            CliError::Refused(format!(
                "failed to download `{address}`: {}\nTry again, or use `--binary FILE`",
                chain(&error)
            ))
        })
    }

    /// Returns the SHA-256 of `file` in hexadecimal, from the checksum list that the release key
    /// has signed.
    fn signed_digest(
        &self,
        checksums: &[u8],
        signature: &[u8],
        file: &str,
    ) -> std::result::Result<String, Flaw> {
        Signature::decode(&String::from_utf8_lossy(signature))
            .and_then(|signature| self.key.verify(checksums, &signature, false))
            .map_err(|_| Flaw::Signature)?;
        let checksums = String::from_utf8_lossy(checksums);
        let mut entries = checksums.lines().filter_map(|line| line.split_once("  "));
        let (digest, _) = entries.find(|(_, listed)| *listed == file).ok_or(Flaw::Unlisted)?;
        Ok(digest.to_owned())
    }
}

async fn read_url(url: &Url, bytes_max: u64) -> std::result::Result<Vec<u8>, RequestError> {
    let mut body =
        shoal_http::download(url, None, &Proxies::default(), Reach::Anywhere).await?.body;
    let mut bytes = Vec::new();
    while let Some(chunk) = body.try_next().await? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() as u64 > bytes_max {
            return Err(RequestError::TooLarge(bytes_max));
        }
    }
    Ok(bytes)
}

fn has_digest(bytes: &[u8], digest: &str) -> bool {
    hex::encode(Sha256::digest(bytes)) == digest
}

/// The cache directory for the files of the archive `name`. `None` if the user has no home
/// directory.
fn cache_dir(name: &str) -> Option<PathBuf> {
    let below_home = if cfg!(target_os = "macos") { "Library/Caches" } else { ".cache" };
    let usual = || Some(Path::new(&variable("HOME")?).join(below_home));
    let caches = variable("XDG_CACHE_HOME").map(PathBuf::from).or_else(usual)?;
    Some(caches.join("shoal").join(name))
}

/// Reads `NAME/shoal` from an archive that has passed the check.
fn unpack(archive: &[u8], name: &str) -> io::Result<Vec<u8>> {
    let wanted = Path::new(name).join("shoal");
    let mut archive = tar::Archive::new(GzDecoder::new(archive));
    for entry in archive.entries()? {
        let mut entry = entry?;
        if *entry.path()? == *wanted {
            let mut bytes = Vec::new();
            entry.read_to_end(&mut bytes)?;
            return Ok(bytes);
        }
    }
    Err(io::Error::other(format!("it has no `{}`", wanted.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_origin_has_a_line_for_each_value_even_if_that_is_missing() {
        let text = |lines| String::from_utf8_lossy(&padded_lines(lines)).replace('\0', "");
        assert_eq!(text([Some("a"), Some("key\n"), Some("url")]), "a\nkey\nurl\n");
        assert_eq!(text([Some("a"), None, Some("url")]), "a\n\nurl\n");
    }
}
