//! The binaries that are sent to machines.

use crate::args::machine::BinaryFlags;
use crate::error::{CliError, Result};
use sha2::{Digest as _, Sha256};
use std::path::PathBuf;

pub(super) struct Binary {
    pub(super) bytes: Vec<u8>,
    /// SHA-256, as `sha256sum` prints it.
    pub(super) digest: String,
    /// As `uname -m` prints it.
    architecture: &'static str,
}

/// Those that the user has named, or else the running one. Never both, so that all machines get one version.
pub(super) struct Binaries(Vec<Binary>);

impl Binaries {
    pub(super) fn load(flags: &BinaryFlags) -> Result<Self> {
        let own = [PathBuf::from("/proc/self/exe")];
        let files = if flags.files.is_empty() { &own[..] } else { &flags.files };
        let load = |file: &PathBuf| {
            let bytes = std::fs::read(file).map_err(CliError::file("read", file))?;
            let architecture = architecture(&bytes).ok_or_else(|| {
                let file = file.display();
                CliError::Refused(format!("`{file}` is not a program for x86-64 or 64-bit ARM"))
            })?;
            Ok(Binary { digest: hex::encode(Sha256::digest(&bytes)), bytes, architecture })
        };
        files.iter().map(load).collect::<Result<_>>().map(Self)
    }

    pub(super) fn for_architecture(&self, wanted: &str) -> Result<&Binary> {
        self.0.iter().find(|binary| binary.architecture == wanted).ok_or_else(|| {
            CliError::Refused(format!(
                "there is no binary for its architecture, `{wanted}`: give `--binary FILE`, once for \
                 each architecture of your machines"
            ))
        })
    }
}

/// Reads `e_machine` of a little-endian, 64-bit file (elf(5)).
fn architecture(file: &[u8]) -> Option<&'static str> {
    match file.get(18..20).filter(|_| file.starts_with(b"\x7fELF\x02\x01"))? {
        [62, 0] => Some("x86_64"),
        [183, 0] => Some("aarch64"),
        _ => None,
    }
}
