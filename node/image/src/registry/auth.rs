//! Credentials for registries. They are never logged.

use base64::Engine as _;

/// Credentials for one registry.
#[derive(Clone, PartialEq, Eq)]
pub enum RegistryAuth {
    /// User name and password, for basic and for token authentication.
    Basic {
        username: String,
        /// The password or access token.
        password: String,
    },
    /// A bearer token that the registry itself accepts.
    Bearer(String),
    /// An OAuth refresh token, which the registry's token server exchanges for a bearer token.
    Identity(String),
}

/// Why credentials can't be used.
#[derive(Debug, thiserror::Error)]
#[error("invalid X-Registry-Auth: {0}")]
pub struct AuthHeaderError(&'static str);

impl RegistryAuth {
    /// The value of an `Authorization` header, for the kinds that are sent in one.
    pub(super) fn authorization(&self) -> Option<String> {
        Some(match self {
            Self::Basic { username, password } => {
                let pair = format!("{username}:{password}");
                format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(pair))
            }
            Self::Bearer(token) => format!("Bearer {token}"),
            Self::Identity(_) => return None,
        })
    }

    /// Reads Docker's header `X-Registry-Auth`: base64 of JSON. Empty credentials count as absent.
    ///
    /// # Errors
    /// It is malformed.
    pub fn from_header(header: &str) -> Result<Option<Self>, AuthHeaderError> {
        use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
        #[derive(Default, serde::Deserialize)]
        #[serde(default)]
        struct Header {
            username: Option<String>,
            password: Option<String>,
            identitytoken: Option<String>,
            registrytoken: Option<String>,
        }
        if header.is_empty() {
            return Ok(None);
        }
        let config =
            GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
        // Try both base64 alphabets: Docker's client uses the URL-safe one, and bollard the
        // standard one.
        let bytes = GeneralPurpose::new(&base64::alphabet::URL_SAFE, config)
            .decode(header)
            .or_else(|_| GeneralPurpose::new(&base64::alphabet::STANDARD, config).decode(header))
            .map_err(|_| AuthHeaderError("it is not base64"))?;
        let fields: Option<Header> = serde_json::from_slice(&bytes)
            .map_err(|_| AuthHeaderError("it does not contain a JSON object"))?;
        let fields = fields.unwrap_or_default();
        let given = |field: Option<String>| field.filter(|text| !text.is_empty());
        if let Some(token) = given(fields.registrytoken) {
            return Ok(Some(Self::Bearer(token)));
        }
        if let Some(token) = given(fields.identitytoken) {
            return Ok(Some(Self::Identity(token)));
        }
        match (given(fields.username), given(fields.password)) {
            (None, None) => Ok(None),
            (username, password) => Ok(Some(Self::Basic {
                username: username.unwrap_or_default(),
                password: password.unwrap_or_default(),
            })),
        }
    }
}

impl std::fmt::Debug for RegistryAuth {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Basic { .. } => "Basic([redacted])",
            Self::Bearer(_) => "Bearer([redacted])",
            Self::Identity(_) => "Identity([redacted])",
        })
    }
}
