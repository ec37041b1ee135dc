//! A DNS server that takes signed updates (RFC 2136, RFC 8945), over TCP.
//!
//! The signatures of responses are not verified. An attacker who can forge a response on this
//! connection could also drop the update.

use super::error::ProviderError;
use super::message::{
    Answer, CLASS_IN, NO_ERROR, NO_SUCH_NAME, NOT_AUTHORIZED, REFUSED, TYPE_A, TYPE_AAAA, TYPE_SOA,
    TYPE_TXT, alias_in, code_of, count, exchange, question, wire_name, wire_record, words,
};
use super::zone::{Edit, Zone};
use ring::hmac;
use shoal_model::Timestamp;
use shoal_model::ingress::certificate::TsigAlgorithm;
use shoal_model::ingress::dns_record::{Record, RecordData};
use shoal_store::consensus::WallClock;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(20);
/// The difference between the clocks that a signature tolerates.
const FUDGE_SECONDS: u16 = 300;

const OPCODE_UPDATE: u16 = 5 << 11;
const TYPE_TSIG: u16 = 250;
const TYPE_ANY: u16 = 255;
const CLASS_NONE: u16 = 254;
const CLASS_ANY: u16 = 255;

/// One server, with the key for it.
pub(super) struct Server {
    /// `HOST:PORT`.
    pub(super) address: String,
    pub(super) signer: Signer,
    pub(super) clock: Arc<dyn WallClock>,
}

/// A TSIG key.
pub(super) struct Signer {
    name: String,
    algorithm: TsigAlgorithm,
    key: hmac::Key,
}

impl Server {
    pub(super) fn name(&self) -> String {
        format!("the DNS server `{}`", self.address)
    }

    pub(super) async fn zone_of(&self, name: &str) -> Result<Option<Zone>, ProviderError> {
        let mut candidate = name;
        loop {
            let answer = self.ask(candidate, TYPE_SOA).await?;
            match (alias_in(&answer.records), candidate.split_once('.')) {
                // A name with a CNAME is never the apex of a zone, and the answer is about the
                // CNAME's target, so the search goes on with the parent.
                (Some(_), Some((_, parent))) => candidate = parent,
                _ if !matches!(answer.code, NO_ERROR | NO_SUCH_NAME | REFUSED | NOT_AUTHORIZED) => {
                    return Err(self.failed(answer.code));
                }
                _ => {
                    let apex = answer.zone.filter(|_| answer.is_authoritative);
                    let zone = apex.map(|name| Zone { name, id: String::new() });
                    return Ok(zone.filter(|zone| zone.relative(name).is_some()));
                }
            }
        }
    }

    pub(super) async fn list(&self, zone: &Zone, name: &str) -> Result<Vec<Record>, ProviderError> {
        let mut found = Vec::new();
        for kind in [TYPE_A, TYPE_AAAA, TYPE_TXT] {
            let answer = self.ask(name, kind).await?;
            if alias_in(&answer.records).is_some() {
                found = answer.records;
                break;
            }
            if !matches!(answer.code, NO_ERROR | NO_SUCH_NAME) {
                return Err(self.failed(answer.code));
            }
            found.extend(answer.records);
        }
        if !found.is_empty() && !self.is_in_use(zone, name).await? {
            found.clear();
        }
        Ok(found)
    }

    /// Changes the records of a name. The server applies the change atomically.
    pub(super) async fn change(
        &self,
        zone: &Zone,
        name: &str,
        edit: Edit<'_>,
    ) -> Result<(), ProviderError> {
        // Knot ignores a record that it has already, even if its TTL differs. So such an address is
        // removed first.
        let renewed = edit.add.iter().map(|new| &new.data);
        let renewed = renewed.filter(|data| matches!(data, RecordData::Address(_)));
        let removed = edit.remove.iter().chain(renewed);
        let removed = removed.map(|data| wire_record(name, CLASS_NONE, Duration::ZERO, data));
        let added = edit.add.iter().map(|new| wire_record(name, CLASS_IN, new.ttl, &new.data));
        let changes: io::Result<Vec<_>> = removed.chain(added).collect();
        let changes = changes.map_err(|err| self.unavailable(&err))?;
        match self.update(zone, &[], &changes).await? {
            NO_ERROR => Ok(()),
            code => Err(self.failed(code)),
        }
    }

    /// Whether the name has records of its own. A query's response may come from a wildcard, but an
    /// update's prerequisite matches names literally. So this sends an update that changes nothing.
    async fn is_in_use(&self, zone: &Zone, name: &str) -> Result<bool, ProviderError> {
        let owner = wire_name(name).map_err(|err| self.unavailable(&err))?;
        let prerequisite = [owner, words(&[TYPE_ANY, CLASS_ANY, 0, 0, 0])].concat();
        match self.update(zone, &[prerequisite], &[]).await? {
            NO_ERROR => Ok(true),
            NO_SUCH_NAME => Ok(false),
            code => Err(self.failed(code)),
        }
    }

    /// Sends a signed update, and returns the response code. A code that means that the key was
    /// rejected is returned as an error.
    async fn update(
        &self,
        zone: &Zone,
        prerequisites: &[Vec<u8>],
        changes: &[Vec<u8>],
    ) -> Result<u8, ProviderError> {
        let sent = async {
            let message = [
                words(&[2, OPCODE_UPDATE, 1, count(prerequisites)?, count(changes)?, 0]),
                wire_name(&zone.name)?,
                words(&[TYPE_SOA, CLASS_IN]),
                prerequisites.concat(),
                changes.concat(),
            ];
            let signed = self.signer.sign(message.concat(), self.clock.now())?;
            code_of(&self.send(&signed).await?)
        };
        match sent.await.map_err(|err| self.unavailable(&err))? {
            REFUSED | NOT_AUTHORIZED => Err(ProviderError::Denied {
                provider: self.name(),
                reason: format!(
                    "it refused the update: check the name, algorithm, secret and permissions of \
                     the key `{}`",
                    self.signer.name
                ),
            }),
            code => Ok(code),
        }
    }

    pub(super) async fn ask(&self, name: &str, kind: u16) -> Result<Answer, ProviderError> {
        let asked = async { Answer::parse(&self.send(&question(1, 0, name, kind)?).await?, name) };
        asked.await.map_err(|err| self.unavailable(&err))
    }

    async fn send(&self, message: &[u8]) -> io::Result<Vec<u8>> {
        let sent = async { exchange(&mut TcpStream::connect(&self.address).await?, message).await };
        timeout(TIMEOUT, sent).await.unwrap_or_else(|_| Err(io::Error::other("no answer")))
    }

    fn unavailable(&self, err: &io::Error) -> ProviderError {
        ProviderError::Unavailable { provider: self.name(), cause: err.to_string() }
    }

    fn failed(&self, code: u8) -> ProviderError {
        let cause = format!("it responded with code {code}");
        ProviderError::Unavailable { provider: self.name(), cause }
    }
}

impl Signer {
    pub(super) fn new(name: &str, algorithm: TsigAlgorithm, secret: &[u8]) -> Self {
        let hash = match algorithm {
            TsigAlgorithm::Sha256 => hmac::HMAC_SHA256,
            TsigAlgorithm::Sha384 => hmac::HMAC_SHA384,
            TsigAlgorithm::Sha512 => hmac::HMAC_SHA512,
        };
        Self { name: name.to_owned(), algorithm, key: hmac::Key::new(hash, secret) }
    }

    /// Appends the signature to a message without additional records.
    fn sign(&self, mut message: Vec<u8>, now: Timestamp) -> io::Result<Vec<u8>> {
        let owner = wire_name(&self.name)?;
        let class_and_ttl = words(&[CLASS_ANY, 0, 0]);
        let time = now.seconds().to_be_bytes()[2..].to_vec();
        let terms = [wire_name(self.algorithm.as_str())?, time, words(&[FUDGE_SECONDS])].concat();
        let no_error = words(&[0, 0]);
        let signed = [&message[..], &owner[..], &class_and_ttl[..], &terms[..], &no_error[..]];
        let mac = hmac::sign(&self.key, &signed.concat()).as_ref().to_vec();
        let id = message[..2].to_vec();
        let data = [terms, words(&[count(&mac)?]), mac, id, no_error].concat();
        // This is the low byte of the number of additional records.
        message[11] = 1;
        let length = words(&[count(&data)?]);
        Ok([message, owner, words(&[TYPE_TSIG]), class_and_ttl, length, data].concat())
    }
}
