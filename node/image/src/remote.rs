//! An image in a registry, of which only single layers are fetched.

use crate::image::Layer;
use crate::manifest::{ParsedConfig, complete, layers_of};
use crate::progress::ProgressSink;
use crate::pull::{PullError, image_manifest};
use crate::registry::{Registry, RegistryAuth};
use crate::snapshot::rechain;
use crate::store::{Hold, ImageStore, layer_names};
use futures_util::future::BoxFuture;
use serde_json::Value;
use shoal_model::reference::Reference;
use shoal_model::spec::Platform;
use std::sync::{Arc, Mutex, PoisonError};

/// The manifest and the configuration of an image. The layers that it fetches stay at least until it is dropped.
pub struct RemoteImage {
    pub json: Arc<Value>,
    pub layers: Vec<Layer>,
    store: ImageStore,
    registry: Registry,
    name: String,
    holds: Mutex<Vec<Hold>>,
}

impl ImageStore {
    /// Reads what a registry says about an image. Nothing is stored.
    pub fn remote_image<'a>(
        &'a self,
        reference: &'a Reference,
        platform: &'a Platform,
        auth: Option<RegistryAuth>,
    ) -> BoxFuture<'a, Result<RemoteImage, PullError>> {
        Box::pin(async move {
            let name = reference.familiar();
            let malformed = |err| PullError::Manifest { reference: name.clone(), err };
            let (registry, top) = Registry::connect(&self.inner.options, reference, auth).await?;
            let (manifest, ..) =
                image_manifest(&registry, top, &complete(platform), reference).await?;
            let bytes = registry.document(&manifest.config.digest, manifest.config.size).await?;
            let config = ParsedConfig::parse(&bytes).map_err(malformed)?;
            let layers = layers_of(&manifest, &config).map_err(malformed)?;
            let (store, holds) = (self.clone(), Mutex::default());
            Ok(RemoteImage { json: config.json, layers, store, registry, name, holds })
        })
    }
}

impl RemoteImage {
    /// Fetches and verifies one of its layers, and unpacks it on `below`, for which the caller holds a lease.
    pub fn fetch<'a>(
        &'a self,
        layer: &'a Layer,
        below: &'a [Layer],
    ) -> BoxFuture<'a, Result<Vec<Layer>, PullError>> {
        Box::pin(async move {
            // A layer that was pushed from here has another blob in the registry.
            let index = self.store.inner.index();
            let mut own = index.images.values().flat_map(|record| &record.layers);
            let own = own.find(|own| own.diff_id == layer.diff_id && own.blob == own.diff_id);
            let layer = own.unwrap_or(layer);
            let mut layers = [below, std::slice::from_ref(layer)].concat();
            rechain(&mut layers);
            let hold = self.store.inner.hold(layer_names(&layers[below.len()..]));
            self.holds.lock().unwrap_or_else(PoisonError::into_inner).push(hold);
            let fetched = self
                .store
                .ensure_layers(&mut layers, Some(&self.registry), &ProgressSink::none())
                .await;
            fetched.map(|()| layers).map_err(|(layer, err)| PullError::Layer {
                reference: self.name.clone(),
                layer,
                err: Box::new(err),
            })
        })
    }
}
