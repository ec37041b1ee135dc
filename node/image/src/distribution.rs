//! Queries a registry about an image without fetching it.

use crate::manifest::{DescriptorPlatform, Document, ParsedConfig};
use crate::pull::PullError;
use crate::registry::{Registry, RegistryAuth};
use crate::store::ImageStore;
use crate::variants::Stored;
use shoal_http::Reach;
use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;
use shoal_model::spec::Platform;

/// The image that a name currently resolves to in its registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Distribution {
    /// Media type of the manifest or index.
    pub media_type: String,
    /// The digest that the name is pinned to.
    pub digest: Digest,
    /// The size of the manifest or index in bytes.
    pub size: u64,
    /// The platforms that the image supports.
    pub platforms: Vec<Platform>,
}

impl ImageStore {
    /// Whether the registry of `reference` responds at all, even if only to say that it is too
    /// busy.
    pub async fn registry_answers(&self, reference: &Reference) -> bool {
        Registry::reach(&self.inner.options, reference, None, false).await.is_ok()
    }

    /// Returns the digest that the tag of `reference` has in its registry. Docker Hub does not
    /// count this request as a pull.
    ///
    /// # Errors
    /// The registry can't be reached, or does not know the image.
    pub async fn tag_digest(
        &self,
        reference: &Reference,
        auth: Option<RegistryAuth>,
    ) -> Result<Digest, PullError> {
        let options = &self.inner.options;
        if let Ok(registry) = Registry::reach(options, reference, auth.clone(), false).await
            && let Some(digest) = registry.announced().await
        {
            return Ok(digest);
        }
        // If `HEAD` returned no digest, fetch the whole manifest. A mirror may be able to serve it,
        // and only this request reports the reason for a failure.
        Ok(Registry::connect(options, reference, auth).await?.1.digest)
    }

    /// Resolves `reference` in its registry.
    ///
    /// # Errors
    /// The registry can't be reached, does not know the image, or the name refers to something
    /// other than an image.
    pub async fn distribution(
        &self,
        reference: &Reference,
        auth: Option<RegistryAuth>,
    ) -> Result<Distribution, PullError> {
        self.distribution_within(Reach::Anywhere, reference, auth).await
    }

    /// Like [`Self::distribution`], but connects only to the addresses that `reach` allows.
    ///
    /// # Errors
    /// Also fails if `reach` does not allow the registry's address.
    pub async fn distribution_within(
        &self,
        reach: Reach,
        reference: &Reference,
        auth: Option<RegistryAuth>,
    ) -> Result<Distribution, PullError> {
        let manifest_error = |err| PullError::Manifest { reference: reference.familiar(), err };
        let (registry, top) =
            Registry::connect_within(reach, &self.inner.options, reference, auth).await?;
        let document = Document::parse(&top.bytes).map_err(manifest_error)?;
        let platforms = match &document {
            Document::Index(index) => {
                let entries = index.manifests.iter();
                let platforms = entries.filter_map(|entry| entry.platform.as_ref());
                platforms.map(platform).collect()
            }
            Document::Manifest(manifest) => {
                let config = &manifest.config;
                let bytes = registry.document(&config.digest, config.size).await?;
                let config = ParsedConfig::parse(&bytes).map_err(manifest_error)?.config;
                let platform = Platform {
                    os: config.os().to_string(),
                    architecture: config.architecture().to_string(),
                };
                vec![platform]
            }
        };
        let top = Stored::new(top.digest, top.bytes);
        Ok(Distribution {
            media_type: top.media_type.to_owned(),
            digest: top.digest,
            size: top.bytes.len() as u64,
            platforms,
        })
    }
}

fn platform(platform: &DescriptorPlatform) -> Platform {
    Platform { os: platform.os.clone(), architecture: platform.architecture.clone() }
}
