//! Secrets and configs, which have the same shape.

use super::labels::{Direction, HasSettings, LabelError, Transfer};
use super::settings::SecretSettings;
use super::value::{Base64, Driver, Labels, Time, Version};
use crate::define::objects;

objects! {
    /// A secret or a config as the user declares it.
    pub struct SecretSpec { name: String, labels: Labels } omitempty {
        /// The content. Responses include it only for configs.
        data: Option<Base64>,
        /// The driver `golang` fills in placeholders.
        templating: Option<Driver>,
        /// An external plugin that stores the data. Shoal does not support this.
        driver: Option<Driver>,
        shoal: SecretSettings,
    }

    /// A secret or a config, in a list or inspected.
    pub struct Secret {
        #[serde(rename = "ID")]
        id: String,
        version: Version,
        created_at: Time,
        updated_at: Time,
        spec: SecretSpec,
        shoal: SecretDetails,
    }

    /// Additional information about a secret or a config that Docker's fields don't cover.
    pub struct SecretDetails {
        /// The revision number of the newest data, starting at 1.
        revision: u64,
    }
}

impl HasSettings for SecretSpec {
    fn transfer(&mut self, direction: Direction) -> Result<(), LabelError> {
        self.shoal.transfer(&mut Transfer { labels: &mut self.labels, direction })
    }
}
