//! Writes the TXT record of a DNS-01 challenge: by a signed update (RFC 2136, RFC 8945), or through a hook.

use super::settings::{SettingsError, secret_key, secret_text};
use crate::store::State;
use ring::hmac;
use shoal_http::{Client, Payload, Request, Url, successful};
use shoal_model::Timestamp;
use shoal_model::certificate::{DnsProvider, TsigAlgorithm};
use shoal_model::error::chain;
use simple_dns::rdata::RData;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(60);
const TTL_SECONDS: u32 = 10;
/// The difference between the clocks that a signature tolerates.
const FUDGE_SECONDS: u16 = 300;

const OPCODE_UPDATE: u16 = 5 << 11;
const TYPE_SOA: u16 = 6;
const TYPE_TXT: u16 = 16;
const TYPE_TSIG: u16 = 250;
const CLASS_IN: u16 = 1;
const CLASS_NONE: u16 = 254;
const CLASS_ANY: u16 = 255;

/// The addition or removal of one value. A wildcard and its domain share a record, so other values are left alone.
#[derive(Clone, Copy)]
pub(super) struct Edit<'a> {
    pub(super) host: &'a str,
    pub(super) value: &'a str,
    pub(super) adds: bool,
}

/// The record of a challenge was not written.
#[derive(Debug, thiserror::Error)]
#[error("failed to write the TXT record `{record}`: {why}")]
pub(super) struct RecordError {
    record: String,
    why: ProviderError,
}

/// Why the provider of DNS has not changed a record.
#[derive(Debug, thiserror::Error)]
enum ProviderError {
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error("the DNS server `{server}`: {err}")]
    Server { server: String, err: io::Error },
    #[error("{reason}")]
    HookUrl { reason: String },
    #[error("the hook can't be reached: {cause}")]
    HookUnreachable { cause: String },
    #[error("{}", chain(.0))]
    HookRefused(shoal_http::RequestError),
    #[error("no answer")]
    Silent,
}

impl Edit<'_> {
    fn record(&self) -> String {
        format!("_acme-challenge.{}.", self.host.trim_start_matches("*."))
    }

    pub(super) async fn apply(
        self,
        provider: &DnsProvider,
        state: &State,
        client: &Client,
        now: Timestamp,
    ) -> Result<(), RecordError> {
        let done = async {
            match provider {
                DnsProvider::Hook { url, secret } => {
                    let secret =
                        secret.as_ref().map(|secret| secret_text(state, secret)).transpose()?;
                    self.call(client, url, secret.as_deref()).await
                }
                DnsProvider::Update { server, key, algorithm } => {
                    let signer = Signer::new(&key.id, *algorithm, &secret_key(state, &key.secret)?);
                    let updated = self.update(server, &signer, now).await;
                    updated.map_err(|err| ProviderError::Server { server: server.clone(), err })
                }
            }
        };
        let done = timeout(TIMEOUT, done).await.unwrap_or(Err(ProviderError::Silent));
        done.map_err(|why| RecordError { record: self.record(), why })
    }

    /// The protocol is that of lego's provider `httpreq`, for which servers exist.
    async fn call(
        self,
        client: &Client,
        url: &str,
        secret: Option<&str>,
    ) -> Result<(), ProviderError> {
        let action = if self.adds { "present" } else { "cleanup" };
        let url = Url::parse(&format!("{}/{action}", url.trim_end_matches('/')));
        let url = url.map_err(|err| ProviderError::HookUrl { reason: err.to_string() })?;
        let body = serde_json::json!({ "fqdn": self.record(), "value": self.value }).to_string();
        let method = http::Method::POST;
        let payload = Payload::Bytes(body.into());
        let headers = [(http::header::CONTENT_TYPE, "application/json")];
        let request = Request { method: &method, headers: &headers, payload: &payload };
        // The outermost error of a connection names the URL's path, which may be the hook's only secret.
        let response = client.once(&url, request, secret).await.map_err(|err| {
            let cause = std::error::Error::source(&err).map(chain).unwrap_or_default();
            ProviderError::HookUnreachable { cause }
        })?;
        // The body is not shown, since it may repeat the credentials.
        let checked = successful(response, |_, _| "the hook refused".to_owned()).await;
        checked.map(drop).map_err(ProviderError::HookRefused)
    }

    /// The answer's signature is not verified. A forged success gains nothing: the authority reads the record itself.
    async fn update(self, server: &str, signer: &Signer, now: Timestamp) -> io::Result<()> {
        let mut stream = TcpStream::connect(server).await?;
        let record = name(&self.record())?;
        let question = [words(&[1, 0, 1, 0, 0, 0]), record.clone(), words(&[TYPE_SOA, CLASS_IN])];
        let zone = zone_in(&exchange(&mut stream, &question.concat()).await?).ok_or_else(|| {
            io::Error::other("it has no zone with this name, or the name is an alias (CNAME)")
        })?;
        let (class, ttl) = if self.adds { (CLASS_IN, TTL_SECONDS) } else { (CLASS_NONE, 0) };
        let length = u8::try_from(self.value.len()).map_err(io::Error::other)?;
        let message = [
            words(&[2, OPCODE_UPDATE, 1, 0, 1, 0]),
            name(&zone)?,
            words(&[TYPE_SOA, CLASS_IN]),
            record,
            words(&[TYPE_TXT, class]),
            ttl.to_be_bytes().to_vec(),
            words(&[u16::from(length) + 1]),
            vec![length],
            self.value.as_bytes().to_vec(),
        ];
        let answer = exchange(&mut stream, &signer.sign(message.concat(), now)?).await?;
        match answer.get(3).map(|flags| flags & 0xf) {
            Some(0) => Ok(()),
            Some(5 | 9) => Err(io::Error::other(format!(
                "it refused the update: check the name, algorithm, secret and rights of the key `{}`",
                signer.name
            ))),
            code => Err(io::Error::other(format!("it answered with code {}", code.unwrap_or(1)))),
        }
    }
}

/// A TSIG key.
struct Signer {
    name: String,
    algorithm: TsigAlgorithm,
    key: hmac::Key,
}

impl Signer {
    fn new(name: &str, algorithm: TsigAlgorithm, secret: &[u8]) -> Self {
        let hash = match algorithm {
            TsigAlgorithm::Sha256 => hmac::HMAC_SHA256,
            TsigAlgorithm::Sha384 => hmac::HMAC_SHA384,
            TsigAlgorithm::Sha512 => hmac::HMAC_SHA512,
        };
        Self { name: name.to_owned(), algorithm, key: hmac::Key::new(hash, secret) }
    }

    /// Appends the signature to a message without additional records.
    fn sign(&self, mut message: Vec<u8>, now: Timestamp) -> io::Result<Vec<u8>> {
        let owner = name(&self.name)?;
        let class_and_ttl = words(&[CLASS_ANY, 0, 0]);
        let time = now.seconds().to_be_bytes()[2..].to_vec();
        let terms = [name(self.algorithm.as_str())?, time, words(&[FUDGE_SECONDS])].concat();
        let no_error = words(&[0, 0]);
        let signed = [&message[..], &owner[..], &class_and_ttl[..], &terms[..], &no_error[..]];
        let mac = hmac::sign(&self.key, &signed.concat()).as_ref().to_vec();
        let id = message[..2].to_vec();
        let data = [terms, words(&[mac.len() as u16]), mac, id, no_error].concat();
        // This is the low byte of the number of additional records.
        message[11] = 1;
        let length = words(&[data.len() as u16]);
        Ok([message, owner, words(&[TYPE_TSIG]), class_and_ttl, length, data].concat())
    }
}

/// The zone whose SOA record is in the answer.
fn zone_in(answer: &[u8]) -> Option<String> {
    let packet = simple_dns::Packet::parse(answer).ok()?;
    let first = packet.answers.iter().chain(&packet.name_servers).next()?;
    matches!(first.rdata, RData::SOA(_)).then(|| first.name.to_string())
}

async fn exchange(stream: &mut TcpStream, message: &[u8]) -> io::Result<Vec<u8>> {
    stream.write_all(&[&words(&[message.len() as u16])[..], message].concat()).await?;
    let mut answer = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut answer).await?;
    Ok(answer)
}

fn words(values: &[u16]) -> Vec<u8> {
    values.iter().flat_map(|value| value.to_be_bytes()).collect()
}

/// A name in its canonical form on the wire.
fn name(text: &str) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    for label in text.trim_end_matches('.').to_ascii_lowercase().split('.') {
        if !(1..64).contains(&label.len()) || text.len() > 254 {
            return Err(io::Error::other(format!("`{text}` is not a name that DNS can hold")));
        }
        bytes.push(label.len() as u8);
        bytes.extend(label.bytes());
    }
    bytes.push(0);
    Ok(bytes)
}
