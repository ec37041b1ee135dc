//! Why a token is refused, a provider can't be used, or a login fails. Text from outside is made
//! printable before it gets here.

use shoal_http::RequestError;
use shoal_model::primitives::error::ReportedError;

/// Maximum length of an excerpt from a token or a provider's response in a message.
const QUOTE_CHARS_MAX: usize = 300;

pub(crate) fn quote(text: &str) -> String {
    shoal_model::primitives::error::printable(text, QUOTE_CHARS_MAX)
}

/// Why a token is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("the token is not a JSON Web Token that is signed with a public key")]
    Malformed,
    #[error("the token is signed with a key that its provider does not publish")]
    UnknownKey,
    #[error("the signature of the token is wrong")]
    Signature,
    #[error("the token lacks the claim `{0}`, or has it in a wrong form")]
    Claim(&'static str),
    #[error("the token is from another issuer")]
    Issuer,
    #[error(
        "the token was issued for another audience: its audience must be `{0}` and nothing else"
    )]
    Audience(String),
    #[error("the token has expired: get a new one, and check the clocks of the managers")]
    Expired,
    #[error("the token is not valid yet: check the clocks of the managers")]
    Early,
    #[error("the token belongs to another login: start the login again")]
    Nonce,
}

/// Why a provider can't be used just now.
#[derive(Debug, thiserror::Error)]
pub enum ProviderError {
    #[error("`{0}` is not a URL with https://")]
    NotHttps(String),
    #[error("the request to `{url}` has failed")]
    Request {
        url: String,
        #[source]
        err: RequestError,
    },
    #[error("`{0}` did not answer in time")]
    Silent(String),
    #[error("`{url}` answered with the status {status}")]
    Status { url: String, status: u16 },
    #[error("its answer is not {0}")]
    Unreadable(&'static str),
    #[error("its issuer is `{0}`: give exactly that as its issuer")]
    OtherIssuer(String),
    #[error("it publishes no key for signatures with RSA, ECDSA or Ed25519")]
    NoKeys,
    #[error("its discovery document has no `{0}` with https://")]
    Lacks(&'static str),
    #[error("too many logins are under way: try again in a moment")]
    Busy,
    /// The last attempt to read the provider's keys failed, and it is too early to retry.
    #[error(transparent)]
    Earlier(ReportedError),
}

/// Why a login has failed.
#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error(transparent)]
    Provider(#[from] ProviderError),
    #[error("the provider has refused the login: {0}")]
    Refused(String),
    #[error("this login was not started here, or not with this provider: start the login again")]
    OtherFlow,
    #[error("the provider is not for this kind of login")]
    OtherPurpose,
}
