//! The errors for a rejected token, an unusable provider and a failed login. Untrusted text must be
//! made printable before it is put into them.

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
    #[error("the token's claim `{0}` is missing or malformed")]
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
    #[error("`{0}` did not respond in time")]
    Silent(String),
    #[error("`{url}` responded with the status {status}")]
    Status { url: String, status: u16 },
    #[error("the provider's response is not {0}")]
    Unreadable(&'static str),
    #[error("the provider reports its issuer as `{0}`: set exactly that value as the issuer")]
    OtherIssuer(String),
    #[error("the provider publishes no RSA, ECDSA or Ed25519 signing key")]
    NoKeys,
    #[error("the provider's discovery document has no `{0}` with https://")]
    Lacks(&'static str),
    #[error("too many logins are in progress: try again in a moment")]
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
    #[error("the provider is not configured for this kind of login")]
    OtherPurpose,
}
