//! Basic authentication against the lines of `htpasswd`: bcrypt, `$apr1$` and `{SHA}`.

use crate::limits::{Permits, customer};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::StatusCode;
use hyper::header::HeaderValue;
use ipnet::IpNet;
use md5::{Digest, Md5};
use parking_lot::Mutex;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use subtle::ConstantTimeEq;
use tokio::sync::Semaphore;

const CREDENTIALS_BYTES_MAX: usize = 1024;
/// The highest accepted bcrypt cost. A check at this cost takes a second or two, and each increment
/// doubles the time.
const BCRYPT_COST_MAX: u32 = 14;
const QUEUE_PERMITS: usize = 1024;
const REQUESTS_PER_GATE_MAX: usize = 128;

/// Hashes are slow on purpose. They are computed one at a time, so guessing takes at most one core.
pub(crate) struct Checker {
    /// One semaphore per client address. It admits one request at a time, so each address has at
    /// most one entry in the hashing queue.
    gates: Mutex<HashMap<IpNet, Weak<Semaphore>>>,
    queue: Arc<Permits>,
    turn: Arc<Semaphore>,
}

impl Default for Checker {
    fn default() -> Self {
        let queue = Permits::new(QUEUE_PERMITS, QUEUE_PERMITS);
        Self { gates: Mutex::default(), queue, turn: Arc::new(Semaphore::new(1)) }
    }
}

impl Checker {
    /// Returns the semaphore that serializes this client's password checks, or `None` if too many
    /// checks are waiting for it.
    fn gate(&self, client: IpAddr) -> Option<Arc<Semaphore>> {
        let mut gates = self.gates.lock();
        if gates.len() == gates.capacity() {
            gates.retain(|_, gate| gate.strong_count() > 0);
            let used = gates.len();
            gates.reserve(used);
        }
        let slot = gates.entry(customer(client)).or_default();
        let gate = slot.upgrade().unwrap_or_else(|| Arc::new(Semaphore::new(1)));
        *slot = Arc::downgrade(&gate);
        (Arc::strong_count(&gate) <= REQUESTS_PER_GATE_MAX).then_some(gate)
    }
}

pub(crate) struct Users(HashMap<String, User>);

struct User {
    hash: String,
    /// A digest of the last correct password, so that only the first request pays for the slow
    /// hash.
    known: Arc<Mutex<Option<Vec<u8>>>>,
}

impl Users {
    /// Parses an `htpasswd` file. A line that can't be used admits nobody, and is reported in
    /// `problems`.
    pub(crate) fn parse(text: &str, problems: &mut Vec<String>) -> Self {
        let mut users = HashMap::new();
        for (index, line) in text.lines().map(str::trim).enumerate() {
            let mut fields = line.split(':');
            match (fields.next(), fields.next()) {
                _ if line.is_empty() || line.starts_with('#') => {}
                (Some(name), Some(hash)) if is_usable(hash) => {
                    users.insert(
                        name.to_owned(),
                        User { hash: hash.to_owned(), known: Arc::default() },
                    );
                }
                _ => problems.push(format!(
                    "line {} of its htpasswd file is ignored: generate the line with `htpasswd \
                     -B` and a bcrypt cost of at most {BCRYPT_COST_MAX}",
                    index + 1
                )),
            }
        }
        Self(users)
    }

    /// Returns the name of the user that `authorization` authenticates.
    pub(crate) async fn admit(
        &self,
        authorization: Option<&HeaderValue>,
        client: IpAddr,
        checker: &Checker,
    ) -> Result<String, StatusCode> {
        let (name, password) =
            authorization.and_then(credentials).ok_or(StatusCode::UNAUTHORIZED)?;
        let user = self.0.get(&name);
        // An unknown user name is checked against another user's hash, so that it takes as long as
        // a wrong password.
        let hash = user.or(self.0.values().next()).ok_or(StatusCode::UNAUTHORIZED)?.hash.clone();
        let proof = digest(&SHA256, &[hash.as_bytes(), &password].concat()).as_ref().to_vec();
        // This limit also applies to passwords that are cached in `known`. Otherwise a client could
        // test guesses against the cache without ever waiting for a hash.
        let gate = checker.gate(client).ok_or(StatusCode::TOO_MANY_REQUESTS)?;
        let passage = gate.acquire_owned().await;
        let permit = checker.queue.take(Some(client)).ok_or(StatusCode::TOO_MANY_REQUESTS)?;
        let known = user.map(|user| Arc::clone(&user.known));
        if known.as_ref().is_some_and(|known| {
            known.lock().as_ref().is_some_and(|known| known.ct_eq(&proof).into())
        }) {
            return Ok(name);
        }
        let turn = Arc::clone(&checker.turn);
        // The check runs in a separate task that holds the client's semaphore, even if the client
        // disconnects. Otherwise a client could evade the limit by disconnecting at once, because
        // the lack of a quick response already shows that its guess is not the cached password.
        let checking = shoal_spawn::spawn(async move {
            let _held = (permit, passage, turn.acquire_owned().await);
            let checked = shoal_spawn::spawn_blocking(move || verify(&password, &hash)).await;
            let known = known.filter(|_| matches!(checked, Ok(true)));
            known.map(|known| *known.lock() = Some(proof)).is_some()
        });
        matches!(checking.await, Ok(true)).then_some(name).ok_or(StatusCode::UNAUTHORIZED)
    }
}

fn credentials(header: &HeaderValue) -> Option<(String, Vec<u8>)> {
    let (scheme, encoded) = header.to_str().ok()?.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") || encoded.len() > CREDENTIALS_BYTES_MAX {
        return None;
    }
    let pair = STANDARD.decode(encoded.trim()).ok()?;
    let colon = pair.iter().position(|byte| *byte == b':')?;
    Some((str::from_utf8(&pair[..colon]).ok()?.to_owned(), pair[colon + 1..].to_vec()))
}

fn is_usable(hash: &str) -> bool {
    hash.starts_with("{SHA}")
        || hash.starts_with("$apr1$")
        || hash.is_ascii()
            && hash
                .parse::<bcrypt::HashParts>()
                .is_ok_and(|parts| parts.get_cost() <= BCRYPT_COST_MAX)
}

fn verify(password: &[u8], hash: &str) -> bool {
    let (computed, expected) = if let Some(expected) = hash.strip_prefix("{SHA}") {
        (STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, password)), expected)
    } else if let Some((salt, expected)) =
        hash.strip_prefix("$apr1$").and_then(|rest| rest.split_once('$'))
    {
        (apr1(password, salt.as_bytes()), expected)
    } else {
        return bcrypt::verify(password, hash).unwrap_or(false);
    };
    computed.as_bytes().ct_eq(expected.as_bytes()).into()
}

/// Apache's variant of MD5-crypt, which `htpasswd` writes by default. No maintained crate has it.
fn apr1(password: &[u8], salt: &[u8]) -> String {
    const DIGITS: &[u8] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let md5 = |parts: &[&[u8]]| -> [u8; 16] { Md5::digest(parts.concat()).into() };
    let filler: Vec<u8> =
        md5(&[password, salt, password]).into_iter().cycle().take(password.len()).collect();
    let lengths = std::iter::successors(Some(password.len()), |rest| Some(rest / 2))
        .take_while(|rest| *rest > 0);
    let bits: Vec<u8> = lengths.map(|rest| if rest % 2 == 1 { 0 } else { password[0] }).collect();
    let mut sum = md5(&[password, b"$apr1$", salt, &filler, &bits]);
    for round in 0..1000 {
        let (first, last) =
            if round % 2 == 1 { (password, &sum[..]) } else { (&sum[..], password) };
        let salt = if round % 3 == 0 { &[][..] } else { salt };
        let middle = if round % 7 == 0 { &[][..] } else { password };
        sum = md5(&[first, salt, middle, last]);
    }
    let groups: [&[usize]; 6] =
        [&[0, 6, 12], &[1, 7, 13], &[2, 8, 14], &[3, 9, 15], &[4, 10, 5], &[11]];
    let digits = groups.into_iter().flat_map(|group| {
        let number = group.iter().fold(0, |number, at| number << 8 | usize::from(sum[*at]));
        (0..=group.len()).map(move |digit| char::from(DIGITS[(number >> (6 * digit)) & 63]))
    });
    digits.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers::text;

    #[tokio::test]
    async fn each_kind_of_hash_admits_only_its_password() {
        let bcrypt = bcrypt::hash_with_salt("test", 4, [7; 16]).unwrap().to_string();
        let text = format!(
            "# users\na:$apr1$H6uskkkW$IgXLP6ewTrSuBkTrqE8wj/\nb:{{SHA}}qUqP5cyxm6YcTAhz05Hph5gvu9M=\nc:{bcrypt}\nplain:test\n"
        );
        let mut problems = Vec::new();
        let checker = Checker::default();
        let users = Users::parse(&text, &mut problems);
        assert!(matches!(&problems[..], [only] if only.starts_with("line 5 ")), "{problems:?}");
        for name in ["a", "b", "c", "plain", "nobody"] {
            for password in ["wrong", "test", "test", "", "wrong"] {
                let header = format!("Basic {}", STANDARD.encode(format!("{name}:{password}")))
                    .parse()
                    .unwrap();
                let admitted = users.admit(Some(&header), [127, 0, 0, 1].into(), &checker).await;
                assert_eq!(
                    admitted.is_ok(),
                    name.len() == 1 && password == "test",
                    "{name}:{password}"
                );
            }
        }
    }

    #[tokio::test]
    async fn a_remembered_password_cannot_be_guessed_faster_than_its_hash() {
        use std::task::{Context, Poll, Waker};
        let users = Users::parse("b:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=", &mut Vec::new());
        let checker = Checker::default();
        let [right, wrong] =
            ["b:test", "b:wrong"].map(|pair| text(format!("Basic {}", STANDARD.encode(pair))));
        let login = |header, client: u8| {
            Box::pin(users.admit(Some(header), [192, 0, 2, client].into(), &checker))
        };
        let mut context = Context::from_waker(Waker::noop());
        let mut at_once = |header, client| login(header, client).as_mut().poll(&mut context);
        assert!(login(&right, 1).await.is_ok());

        let turn = checker.turn.acquire().await;
        assert!(at_once(&wrong, 2).is_pending());
        assert!(at_once(&right, 2).is_pending(), "the guess that was given up still counts");
        assert_eq!(at_once(&right, 1), Poll::Ready(Ok("b".to_owned())));
        let full: Vec<_> = std::iter::from_fn(|| checker.queue.take(None)).collect();
        assert_eq!(full.len(), QUEUE_PERMITS - 1);
        for header in [&right, &wrong] {
            assert_eq!(at_once(header, 3), Poll::Ready(Err(StatusCode::TOO_MANY_REQUESTS)));
        }
        drop((turn, full));
        assert!(login(&right, 2).await.is_ok());
    }
}
