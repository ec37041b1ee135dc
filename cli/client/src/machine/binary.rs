//! The binaries that are sent to machines.

use super::release::Release;
use crate::args::machine::BinaryFlags;
use crate::error::{CliError, Result};
use crate::program::has_server;
use sha2::{Digest as _, Sha256};
use std::path::{Path, PathBuf};
use tokio::sync::OnceCell;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The running binary, even if its file has been replaced. Only Linux has a binary with the server.
const OWN_BINARY: &str = "/proc/self/exe";
const ARCHITECTURES: [Architecture; 2] = [
    Architecture { kernel_name: "x86_64", release_name: "amd64", elf_machine: 62 },
    Architecture { kernel_name: "aarch64", release_name: "arm64", elf_machine: 183 },
];

#[derive(Clone, Copy, PartialEq, Eq)]
struct Architecture {
    /// The architecture's name as `uname -m` prints it.
    kernel_name: &'static str,
    /// The architecture's name in release file names.
    release_name: &'static str,
    elf_machine: u16,
}

pub(super) struct Binary {
    pub(super) bytes: Vec<u8>,
    /// SHA-256, as `sha256sum` prints it.
    pub(super) digest: String,
    architecture: Architecture,
}

/// The server binaries to install: the ones that the user has named, or else the ones of the
/// client's own version. The two sources are never mixed, so that all machines get the same
/// version.
pub(super) struct Binaries {
    named: Vec<Binary>,
    /// Each binary is looked up when the first machine needs it.
    own_version: [(Architecture, OnceCell<Binary>); 2],
}

impl Binaries {
    pub(super) fn load(flags: &BinaryFlags) -> Result<Self> {
        let named = flags.files.iter().map(|file| Binary::read(file)).collect::<Result<_>>()?;
        let own_version = ARCHITECTURES.map(|architecture| (architecture, OnceCell::new()));
        Ok(Self { named, own_version })
    }

    /// Returns the server binary for the architecture `wanted`, as `uname -m` prints it. This may
    /// download the binary.
    pub(super) async fn for_architecture(&self, wanted: &str) -> Result<&Binary> {
        let known = self.own_version.iter().find(|(known, _)| known.kernel_name == wanted);
        let Some((architecture, found)) = known else {
            return Err(CliError::Refused(format!(
                "its architecture is `{wanted}`, and Shoal runs only on x86-64 and 64-bit ARM"
            )));
        };
        if self.named.is_empty() {
            return found.get_or_try_init(|| Box::pin(find(*architecture))).await;
        }
        self.named.iter().find(|binary| binary.architecture == *architecture).ok_or_else(|| {
            CliError::Refused(format!(
                "there is no binary for its architecture, `{wanted}`: give `--binary FILE`, once for \
                 each architecture of your machines"
            ))
        })
    }
}

impl Binary {
    fn read(file: &Path) -> Result<Self> {
        let bytes = std::fs::read(file).map_err(CliError::file("read", file))?;
        Self::new(bytes, &file.to_string_lossy())
    }

    fn new(bytes: Vec<u8>, name: &str) -> Result<Self> {
        let architecture = architecture_of(&bytes).ok_or_else(|| {
            CliError::Refused(format!(
                "`{name}` is not a program for Linux on x86-64 or 64-bit ARM"
            ))
        })?;
        Ok(Self { digest: hex::encode(Sha256::digest(&bytes)), bytes, architecture })
    }
}

/// Finds the server binary of the client's own version: the running binary, a file next to it, or a
/// download of the release.
async fn find(architecture: Architecture) -> Result<Binary> {
    let Architecture { kernel_name, release_name, .. } = architecture;
    if has_server() && kernel_name == std::env::consts::ARCH {
        return Binary::read(Path::new(OWN_BINARY));
    }
    let name = format!("shoal-{VERSION}-linux-{release_name}");
    let beside = beside_client(&name)?;
    let binary = if beside.is_file() {
        Binary::read(&beside)?
    } else if let Some(release) = Release::own()? {
        Binary::new(release.binary(&name).await?, &name)?
    } else {
        return Err(CliError::Refused(format!(
            "it needs Shoal for Linux on {release_name}, and there is no `{}`\nThis client was \
             built without a release signing key, so it can't download the binary. Run `cargo \
             xtask install {release_name}` in Shoal's source, or use `--binary FILE`",
            beside.display()
        )));
    };
    if binary.architecture != architecture {
        let actual = binary.architecture.release_name;
        return Err(CliError::Refused(format!(
            "`{name}` is a program for {actual}, in spite of its name: give `--binary FILE`"
        )));
    }
    Ok(binary)
}

/// The path of the file `name` in the directory of the client's binary. Symbolic links are resolved
/// first, because Homebrew and the name `docker` reach the client through one.
fn beside_client(name: &str) -> Result<PathBuf> {
    let client = std::env::current_exe().map_err(CliError::io("find this program"))?;
    Ok(client.canonicalize().unwrap_or(client).with_file_name(name))
}

/// Reads `e_machine` of a little-endian, 64-bit file (elf(5)).
fn architecture_of(file: &[u8]) -> Option<Architecture> {
    let machine = file.get(18..20).filter(|_| file.starts_with(b"\x7fELF\x02\x01"))?;
    ARCHITECTURES.into_iter().find(|known| known.elf_machine.to_le_bytes() == machine)
}
