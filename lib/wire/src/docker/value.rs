//! Small values that many objects of the API share.

use crate::define::objects;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::fmt;

/// Labels and options.
pub type Labels = BTreeMap<String, String>;
/// A duration in nanoseconds.
pub type Nanos = u64;
/// A point in time, in RFC 3339.
pub type Time = String;

objects! {
    /// The version of a cluster object. An update must pass the version that the client last read.
    #[derive(Copy, Eq)]
    pub struct Version { index: u64 }

    /// A driver and its options.
    #[derive(Eq)]
    pub struct Driver {} omitempty { name: String, options: Labels }

    /// A process limit, see setrlimit(2). -1 means unlimited.
    #[derive(Eq)]
    pub struct Ulimit { name: String, soft: i64, hard: i64 }

    /// The answer to the creation of a secret or a config.
    pub struct Created { #[serde(rename = "ID")] id: String }

    /// The body of an error response.
    pub struct ErrorResponse { #[serde(rename = "message")] message: String }

    /// The response to an update. `Warnings` is null if there are none.
    pub struct Updated { warnings: Option<Vec<String>> }
}

/// A Docker field that Shoal does not support. It is parsed only so that an error or a warning can
/// name it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Unsupported(pub serde_json::Value);

impl Unsupported {
    /// Whether the client has given it a value other than Go's zero.
    pub fn is_set(&self) -> bool {
        !crate::go::is_zero(&self.0)
    }
}

/// A token or a private key. `Debug` does not show it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Sensitive(pub String);

impl fmt::Debug for Sensitive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[redacted]")
    }
}

/// Bytes, as base64 in JSON. They may be a secret, so neither `Debug` nor an error shows them.
#[derive(Clone, Default, PartialEq, Eq, JsonSchema)]
pub struct Base64(#[schemars(with = "String")] pub Vec<u8>);

impl fmt::Debug for Base64 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{} bytes]", self.0.len())
    }
}

impl Base64 {
    /// Returns the base64 encoding, as it appears in JSON.
    pub fn encoded(&self) -> String {
        BASE64_STANDARD.encode(&self.0)
    }
}

impl Serialize for Base64 {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.encoded())
    }
}

impl<'de> Deserialize<'de> for Base64 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?.replace(['\r', '\n'], "");
        BASE64_STANDARD.decode(&text).map(Self).map_err(|err| {
            let at = match err {
                base64::DecodeError::InvalidByte(at, _) => at,
                _ => text.len(),
            };
            serde::de::Error::custom(format!("illegal base64 data at input byte {at}"))
        })
    }
}
