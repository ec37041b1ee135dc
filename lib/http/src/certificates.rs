//! The certificates for one registry, in Docker's layout: CA certificates in `*.crt`, and this
//! machine's client certificate in `NAME.cert` and `NAME.key`.

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::io;
use std::path::{Path, PathBuf};

/// The contents of one directory such as `/etc/docker/certs.d/HOST`.
#[derive(Default)]
pub struct Certificates {
    pub authorities: Vec<CertificateDer<'static>>,
    /// This machine's certificate and key. If there are several, the first by name.
    pub identity: Option<CertifiedKey>,
}

impl Certificates {
    /// Reads the certificates in `dir`, which need not exist. An error is returned with the path of
    /// the file that caused it.
    pub fn read(dir: &Path) -> Result<Self, (PathBuf, io::Error)> {
        let listed =
            std::fs::read_dir(dir).and_then(|all| all.map(|one| Ok(one?.path())).collect());
        let mut paths: Vec<PathBuf> = match listed {
            Err(err) if err.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed.map_err(|err| (dir.to_owned(), err))?,
        };
        paths.sort();
        let mut found = Self::default();
        for path in paths {
            match path.extension().and_then(|ending| ending.to_str()) {
                Some("crt") => found.authorities.extend(chain(&path)?),
                Some("cert") if found.identity.is_none() => {
                    let own = chain(&path)?;
                    let path = path.with_extension("key");
                    let key = PrivateKeyDer::from_pem_file(&path).map_err(failed(&path))?;
                    #[expect(
                        deprecated,
                        reason = "ring lacks post-quantum key exchange; it is the only provider that we link"
                    )]
                    let both =
                        CertifiedKey::from_der(own, key, &rustls::crypto::ring::default_provider());
                    found.identity = Some(both.map_err(failed(&path))?);
                }
                _ => {}
            }
        }
        Ok(found)
    }
}

fn chain(path: &Path) -> Result<Vec<CertificateDer<'static>>, (PathBuf, io::Error)> {
    CertificateDer::pem_file_iter(path).and_then(Iterator::collect).map_err(failed(path))
}

fn failed<E: std::error::Error + Send + Sync + 'static>(
    path: &Path,
) -> impl Fn(E) -> (PathBuf, io::Error) {
    move |err| (path.to_owned(), io::Error::other(err))
}
