//! TLS towards a daemon on TCP.

use crate::error::{CliError, Result};
use rustls::client::WantsClientCert;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{
    ClientConfig, ConfigBuilder, DigitallySignedStruct, RootCertStore, SignatureScheme,
    WantsVerifier,
};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The usual file names of the CA certificate, the client's certificate and its key.
pub(crate) const FILES: [&str; 3] = ["ca.pem", "cert.pem", "key.pem"];

#[derive(Default)]
pub(crate) struct TlsFiles {
    pub(crate) ca: Option<PathBuf>,
    pub(crate) cert: Option<PathBuf>,
    pub(crate) key: Option<PathBuf>,
    /// Whether the daemon's certificate is verified for its host name.
    pub(crate) verify: bool,
}

impl TlsFiles {
    pub(crate) fn in_dir(dir: &Path, verify: bool) -> Self {
        // Treat an inaccessible file as present, because treating it as absent would turn TLS off.
        let is_there = |path: &PathBuf| path.try_exists().unwrap_or(true);
        let [ca, cert, key] = FILES.map(|name| Some(dir.join(name)).filter(is_there));
        Self { ca, cert, key, verify }
    }

    /// The content of each file, under its usual name.
    pub(crate) fn read(&self) -> Result<BTreeMap<&'static str, Vec<u8>>> {
        let mut files = BTreeMap::new();
        for (name, path) in FILES.into_iter().zip([&self.ca, &self.cert, &self.key]) {
            let Some(path) = path else { continue };
            files.insert(name, std::fs::read(path).map_err(CliError::file("read", path))?);
        }
        Ok(files)
    }

    pub(crate) fn config(&self) -> Result<ClientConfig> {
        let (builder, algorithms) = builder();
        let anybody = AcceptAnyServer(algorithms.supported_schemes());
        let builder = match (self.verify, &self.ca) {
            (false, _) => builder.dangerous().with_custom_certificate_verifier(Arc::new(anybody)),
            (true, Some(path)) => {
                let mut roots = RootCertStore::empty();
                roots.add_parsable_certificates(certificates(path)?);
                builder.with_root_certificates(roots)
            }
            (true, None) => {
                return Err(CliError::refused(
                    "no `ca.pem` to verify the daemon with: use --tlscacert or DOCKER_CERT_PATH",
                ));
            }
        };
        self.with_certificate(builder)
    }

    /// Completes a configuration with the client's certificate, if there is one.
    pub(super) fn with_certificate(
        &self,
        builder: ConfigBuilder<ClientConfig, WantsClientCert>,
    ) -> Result<ClientConfig> {
        let (Some(cert), Some(key)) = (&self.cert, &self.key) else {
            return Ok(builder.with_no_client_auth());
        };
        let secret = PrivateKeyDer::from_pem_file(key).map_err(io::Error::other);
        let secret = secret.map_err(CliError::file("read the key", key))?;
        let config = builder.with_client_auth_cert(certificates(cert)?, secret);
        config.map_err(io::Error::other).map_err(CliError::file("use the certificate", cert))
    }
}

/// Returns a TLS config builder, and the signature algorithms that its verifier supports.
pub(super) fn builder() -> (ConfigBuilder<ClientConfig, WantsVerifier>, WebPkiSupportedAlgorithms) {
    #[expect(
        deprecated,
        reason = "ring lacks post-quantum key exchange; it is the only provider that we link"
    )]
    let provider = rustls::crypto::ring::default_provider();
    let algorithms = provider.signature_verification_algorithms;
    let builder = ClientConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()
        .expect("ring has cipher suites for the default versions of TLS");
    (builder, algorithms)
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let all = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
    all.map_err(io::Error::other).map_err(CliError::file("read the certificate", path))
}

/// The verifier for `--tls` without `--tlsverify`. It accepts any server key, so verifying a
/// signature by that key would prove nothing.
#[derive(Debug)]
struct AcceptAnyServer(Vec<SignatureScheme>);

type TlsResult<T> = std::result::Result<T, rustls::Error>;

impl ServerCertVerifier for AcceptAnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer,
        _: &[CertificateDer],
        _: &ServerName,
        _: &[u8],
        _: UnixTime,
    ) -> TlsResult<ServerCertVerified> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer,
        _: &DigitallySignedStruct,
    ) -> TlsResult<HandshakeSignatureValid> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer,
        _: &DigitallySignedStruct,
    ) -> TlsResult<HandshakeSignatureValid> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.clone()
    }
}
