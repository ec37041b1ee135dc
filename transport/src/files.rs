//! The identity on disk: `<data-root>/certs/node.key` and `node.crt`, both PEM.
//!
//! `node.crt` holds the node's certificate followed by the roots, so that one rename changes all.
//! Every file is written under a temporary name, synced, renamed, and its directory synced.

use crate::identity::{Identity, IdentityError, NodeKey};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::{Mutex, MutexGuard};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use shoal_atomic_file::{Durability, state};
use shoal_model::cluster::Trust;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const KEY_FILE: &str = "node.key";
const CERTIFICATE_FILE: &str = "node.crt";
const PEM_LINE_CHARS: usize = 64;
/// What `node.key` must contain, in the words of an error message.
const KEY: &str = "private key";
const CHAIN: &str = "certificate followed by its root";

/// Why the identity could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum FilesError {
    /// The file can't be read.
    #[error("failed to read `{path}`")]
    Read {
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    /// The file can't be written.
    #[error("failed to write `{path}`")]
    Write {
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    /// The file has no PEM block of the expected kind, or does not match its checksum.
    #[error("`{path}` contains no {expected}")]
    Damaged {
        path: PathBuf,
        /// The expected content.
        expected: &'static str,
    },
    /// The file holds something that this node can't use.
    #[error("`{path}` can't be used")]
    Unusable {
        path: PathBuf,
        #[source]
        err: IdentityError,
    },
}

/// The directory of a node's key and certificate.
#[derive(Debug, Clone)]
pub struct IdentityFiles {
    directory: PathBuf,
    /// The key, held in memory while it must not be on disk unencrypted.
    held: Arc<Mutex<Option<NodeKey>>>,
}

impl IdentityFiles {
    /// Names the directory (`<data-root>/certs`); nothing is read yet.
    pub fn new(directory: impl Into<PathBuf>) -> Self {
        Self { directory: directory.into(), held: Arc::default() }
    }

    /// Whether there is a certificate, but its key is neither on disk nor in memory.
    pub fn lacks_key(&self) -> bool {
        self.directory.join(CERTIFICATE_FILE).exists() && matches!(self.load_key(), Ok(None))
    }

    /// The error for a member whose certificate is gone.
    pub fn missing_certificate(&self) -> FilesError {
        FilesError::Damaged { path: self.directory.join(CERTIFICATE_FILE), expected: CHAIN }
    }

    /// Keeps `key` in memory only. The caller has stored it in another way.
    ///
    /// # Errors
    /// [`FilesError::Write`].
    pub fn hold_key(&self, key: NodeKey) -> Result<(), FilesError> {
        let mut held = self.held();
        *held = Some(key);
        self.delete(KEY_FILE)
    }

    /// Writes a key that was kept only in memory to its file.
    ///
    /// # Errors
    /// [`FilesError::Write`].
    pub fn release_key(&self) -> Result<(), FilesError> {
        let mut held = self.held();
        if let Some(key) = &*held {
            self.write(KEY_FILE, &pem("PRIVATE KEY", key.pkcs8_der()))?;
        }
        *held = None;
        Ok(())
    }

    fn held(&self) -> MutexGuard<'_, Option<NodeKey>> {
        self.held.lock()
    }

    /// The node's key; made and stored if there is none.
    ///
    /// # Errors
    /// See [`FilesError`]. A damaged key is never replaced: it is the node's identity.
    pub fn load_or_make_key(&self) -> Result<NodeKey, FilesError> {
        if let Some(key) = self.load_key()? {
            return Ok(key);
        }
        let path = self.directory.join(KEY_FILE);
        let key =
            NodeKey::generate().map_err(|err| FilesError::Unusable { path: path.clone(), err })?;
        self.write(KEY_FILE, &pem("PRIVATE KEY", key.pkcs8_der()))?;
        Ok(key)
    }

    /// The node's key, if it has one.
    ///
    /// # Errors
    /// See [`FilesError`].
    pub fn load_key(&self) -> Result<Option<NodeKey>, FilesError> {
        let held = self.held();
        if held.is_some() {
            return Ok(held.clone());
        }
        let path = self.directory.join(KEY_FILE);
        read(&path, KEY, |bytes| {
            let der = PrivatePkcs8KeyDer::from_pem_slice(bytes)
                .map_err(|_| FilesError::Damaged { path: path.clone(), expected: KEY })?;
            NodeKey::from_pkcs8_der(der.secret_pkcs8_der())
                .map_err(|err| FilesError::Unusable { path: path.clone(), err })
        })
    }

    /// The node's identity, if it is part of a cluster.
    ///
    /// # Errors
    /// See [`FilesError`].
    pub fn load(&self) -> Result<Option<Identity>, FilesError> {
        let path = self.directory.join(CERTIFICATE_FILE);
        read(&path, CHAIN, |bytes| self.identity_of(&path, bytes))
    }

    fn identity_of(&self, path: &Path, bytes: &[u8]) -> Result<Identity, FilesError> {
        let key = self.load_key()?.ok_or_else(|| FilesError::Damaged {
            path: self.directory.join(KEY_FILE),
            expected: KEY,
        })?;
        let damaged = || FilesError::Damaged { path: path.to_owned(), expected: CHAIN };
        let chain: Vec<CertificateDer<'static>> = CertificateDer::pem_slice_iter(bytes)
            .collect::<Result<_, _>>()
            .map_err(|_| damaged())?;
        let (certificate, root, other_root_der) = match chain.as_slice() {
            [certificate, root] => (certificate, root, None),
            [certificate, root, other] => (certificate, root, Some(other.to_vec())),
            _ => return Err(damaged()),
        };
        let trust = Trust { root_der: root.to_vec(), other_root_der };
        Identity::trusting(key, certificate.to_vec(), trust)
            .map_err(|err| FilesError::Unusable { path: path.to_owned(), err })
    }

    /// Stores the certificate and the root. The key must be stored already.
    ///
    /// # Errors
    /// [`FilesError::Write`].
    pub fn store(&self, identity: &Identity) -> Result<(), FilesError> {
        let mut text = pem("CERTIFICATE", identity.certificate_der());
        text.extend(identity.roots().map(|root| pem("CERTIFICATE", root)));
        let held = self.held();
        if held.is_none() {
            self.write(KEY_FILE, &pem("PRIVATE KEY", identity.key().pkcs8_der()))?;
        }
        self.write(CERTIFICATE_FILE, &text)
    }

    /// Deletes the certificate and the key. The node has left its cluster, and would rejoin as a
    /// new node.
    ///
    /// # Errors
    /// [`FilesError::Write`].
    pub fn remove(&self) -> Result<(), FilesError> {
        self.remove_certificate()?;
        *self.held() = None;
        self.delete(KEY_FILE)
    }

    /// Deletes only the certificate. If the node joins again, the cluster that issued the
    /// certificate recognizes the node by its key.
    ///
    /// # Errors
    /// [`FilesError::Write`].
    pub fn remove_certificate(&self) -> Result<(), FilesError> {
        self.delete(CERTIFICATE_FILE)
    }

    fn delete(&self, name: &str) -> Result<(), FilesError> {
        let path = self.directory.join(name);
        match fs::remove_file(&path) {
            Err(err) if err.kind() != io::ErrorKind::NotFound => {
                Err(FilesError::Write { path, err })
            }
            _ => Ok(()),
        }
    }

    fn write(&self, name: &str, text: &str) -> Result<(), FilesError> {
        let path = self.directory.join(name);
        write_atomically(&self.directory, &path, text.as_bytes())
            .map_err(|err| FilesError::Write { path, err })
    }
}

fn read<T>(
    path: &Path,
    expected: &'static str,
    parse: impl FnOnce(&[u8]) -> Result<T, FilesError>,
) -> Result<Option<T>, FilesError> {
    match state::parse(path, parse) {
        Ok(parsed) => parsed.map(Some),
        Err(err) if state::is_damage(&err) => {
            Err(FilesError::Damaged { path: path.to_owned(), expected })
        }
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(err) => Err(FilesError::Read { path: path.to_owned(), err }),
    }
}

fn write_atomically(directory: &Path, path: &Path, bytes: &[u8]) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    state::write(path, bytes, 0o600, Durability::Synced)
}

/// The PEM text of `der`.
pub fn pem(label: &str, der: &[u8]) -> String {
    let body = STANDARD.encode(der);
    let mut text = format!("-----BEGIN {label}-----\n");
    for line in body.as_bytes().chunks(PEM_LINE_CHARS) {
        text.extend(line.iter().map(|&byte| char::from(byte)));
        text.push('\n');
    }
    text.push_str(&format!("-----END {label}-----\n"));
    text
}
