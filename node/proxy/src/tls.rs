//! The certificates of the sites, chosen by the name in the client's hello.

use crate::router::{Hosts, host_name};
use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::crypto::{CryptoProvider, ring::Ticketer};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use shoal_model::route::Host;
use shoal_model::route::proxy::SiteCertificate;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct Certificates {
    by_name: Mutex<Hosts<Arc<CertifiedKey>>>,
    /// Each host's certificate with its loaded key. Loading is costly, so the key of an unchanged
    /// certificate is reused.
    loaded: Mutex<BTreeMap<Host, (SiteCertificate, Arc<CertifiedKey>)>>,
    /// The certificate for clients that send no server name (SNI).
    nameless: Mutex<Option<(SiteCertificate, Arc<CertifiedKey>)>>,
}

impl Certificates {
    /// Replaces the certificates with the `wanted` ones. A host whose new certificate is broken
    /// keeps its old one.
    pub(crate) fn update(
        &self,
        wanted: &BTreeMap<Host, SiteCertificate>,
        problems: &mut Vec<String>,
    ) {
        let mut loaded = self.loaded.lock();
        loaded.retain(|host, _| wanted.contains_key(host));
        for (host, site) in wanted {
            if loaded.get(host).is_none_or(|(old, _)| old != site) {
                match load(site) {
                    Ok(key) => drop(loaded.insert(host.clone(), (site.clone(), Arc::new(key)))),
                    Err(error) => {
                        problems.push(format!("the certificate of `{host}` can't be used: {error}"))
                    }
                }
            }
        }
        let mut by_name = Hosts::default();
        for (host, (_, key)) in loaded.iter() {
            by_name.entry(host.as_str()).or_insert(Arc::clone(key));
        }
        *self.by_name.lock() = by_name;
    }

    pub(crate) fn update_nameless(
        &self,
        wanted: Option<&SiteCertificate>,
        problems: &mut Vec<String>,
    ) {
        let mut nameless = self.nameless.lock();
        match wanted {
            None => *nameless = None,
            Some(wanted) if nameless.as_ref().is_some_and(|(old, _)| old == wanted) => {}
            Some(wanted) => match load(wanted) {
                Ok(key) => *nameless = Some((wanted.clone(), Arc::new(key))),
                Err(error) => problems.push(format!(
                    "the certificate for clients that send no server name (SNI) can't be \
                         used: {error}"
                )),
            },
        }
    }

    pub(crate) fn server_config(self: &Arc<Self>) -> Result<ServerConfig, rustls::Error> {
        let builder = ServerConfig::builder_with_provider(Arc::new(provider()))
            .with_safe_default_protocol_versions()?;
        let mut config = builder
            .with_no_client_auth()
            .with_cert_resolver(Arc::clone(self) as Arc<dyn ResolvesServerCert>);
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec(), b"http/1.0".to_vec()];
        config.ignore_client_order = true;
        config.ticketer = Ticketer::new()?;
        config.send_tls13_tickets = 1;
        Ok(config)
    }
}

#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange; it is the only provider that we link"
)]
fn provider() -> CryptoProvider {
    let mut provider = rustls::crypto::ring::default_provider();
    // P-384 is disabled. Otherwise rustls would ask every browser to use it, which costs an extra
    // round trip and ten times the work.
    provider.kx_groups.retain(|group| group.name() != rustls::NamedGroup::secp384r1);
    provider
}

fn load(site: &SiteCertificate) -> Result<CertifiedKey, Box<dyn std::error::Error>> {
    let chain = CertificateDer::pem_slice_iter(site.chain.as_bytes()).collect::<Result<_, _>>()?;
    // The parser's error is replaced, because its message may quote the key.
    let key = PrivateKeyDer::from_pem_slice(site.key.0.as_bytes())
        .map_err(|_| "its key is not in PEM format")?;
    Ok(CertifiedKey::from_der(chain, key, &provider())?)
}

impl ResolvesServerCert for Certificates {
    /// A client that requests an unknown server name gets no certificate, and a client that sends
    /// no name gets a certificate that belongs to no site. So neither learns the name of a site.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let Some(name) = hello.server_name() else {
            return self.nameless.lock().as_ref().map(|(_, key)| Arc::clone(key));
        };
        let name = host_name(name)?;
        self.by_name.lock().matching(&name).next().cloned()
    }
}

impl std::fmt::Debug for Certificates {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Certificates")
    }
}
