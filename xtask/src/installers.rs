//! Fills in `install.sh` and Homebrew's formula, which name a release's address and the checksums
//! of its archives.

use crate::commands::root;
use crate::toolchain::Target;
use anyhow::{Context, Result, bail, ensure};
use std::fs;
use std::path::Path;
use std::process::Command;

/// Where a release will be published, and who signs it. The client reads the same two variables
/// when it is compiled.
pub(crate) struct Origin {
    key: String,
    /// The directory of the release's files.
    url: String,
}

/// An archive of the release.
pub(crate) struct Archive {
    pub(crate) target: Target,
    pub(crate) file: String,
    /// SHA-256, in hexadecimal.
    pub(crate) digest: String,
}

impl Origin {
    /// `None` for packages that are not going to be published.
    pub(crate) fn from_environment() -> Result<Option<Self>> {
        let variable = |name: &str| std::env::var(name).unwrap_or_default().trim().to_owned();
        let key = variable("SHOAL_RELEASE_KEY");
        let url = variable("SHOAL_RELEASE_URL").trim_end_matches('/').to_owned();
        match (key.is_empty(), url.is_empty()) {
            (true, true) => return Ok(None),
            (false, false) => {}
            _ => bail!("set both SHOAL_RELEASE_KEY and SHOAL_RELEASE_URL, or neither"),
        }
        ensure!(
            key.starts_with("RW") && !key.contains('\n'),
            "SHOAL_RELEASE_KEY must be the second line of minisign's public key"
        );
        // The URL goes between quotes in a shell script and in Ruby, so it may only have characters
        // that need no escaping.
        let is_plain = |sign: char| sign.is_ascii_alphanumeric() || "-._~:/%+".contains(sign);
        ensure!(url.chars().all(is_plain), "SHOAL_RELEASE_URL has unusual characters: `{url}`");
        Ok(Some(Self { key, url }))
    }

    /// Checks that `binary` was compiled with this URL and key, without which it could not download
    /// the other binaries of its release.
    pub(crate) fn require_in(&self, binary: &Path) -> Result<()> {
        for text in [&self.key, &self.url] {
            let mut grep = Command::new("grep");
            grep.env("LC_ALL", "C").args(["-qaF", "--"]).arg(text).arg(binary);
            ensure!(
                grep.status().context("failed to run grep")?.success(),
                "`{}` was not built with this SHOAL_RELEASE_KEY and SHOAL_RELEASE_URL",
                binary.display()
            );
        }
        Ok(())
    }

    /// Writes `install.sh` and `shoal.rb` into `dir`.
    pub(crate) fn write_installers(
        &self,
        dir: &Path,
        version: &str,
        archives: &[Archive],
    ) -> Result<()> {
        let checksums =
            archives.iter().map(|Archive { digest, file, .. }| format!("{digest}  {file}"));
        let checksums = checksums.collect::<Vec<_>>().join("\n");
        let homepage = self.url.split("/releases/").next().unwrap_or_default();
        for name in ["install.sh", "shoal.rb"] {
            let text = fs::read_to_string(root().join("packaging").join(name))?
                .replace("@VERSION@", version)
                .replace("@URL@", &self.url)
                .replace("@HOMEPAGE@", homepage)
                .replace("@CHECKSUMS@", &checksums)
                .replace("@ARCHIVES@", &self.formula_blocks(archives));
            fs::write(dir.join(name), text).with_context(|| format!("failed to write `{name}`"))?;
        }
        Ok(())
    }

    /// A block for each system that has archives, with one for each architecture in it.
    fn formula_blocks(&self, archives: &[Archive]) -> String {
        let cpu_block = |Archive { target, file, digest }: &Archive| {
            let is_arm = matches!(target, Target::LinuxArm64 | Target::MacArm64);
            let processor = if is_arm { "arm" } else { "intel" };
            let url = &self.url;
            format!(
                "    on_{processor} do\n      url \"{url}/{file}\"\n      sha256 \"{digest}\"\n    end\n"
            )
        };
        let mut blocks = Vec::new();
        for (system, is_mac) in [("macos", true), ("linux", false)] {
            let own = archives.iter().filter(|archive| archive.target.is_mac() == is_mac);
            let inner: String = own.map(cpu_block).collect();
            if !inner.is_empty() {
                blocks.push(format!("  on_{system} do\n{inner}  end\n"));
            }
        }
        blocks.join("\n")
    }
}
