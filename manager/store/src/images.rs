//! The images that services refer to, indexed so that a query about one image does not scan all
//! services.

use super::indexes::{ImageKey, Indexes};
use super::state::State;
use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;
use shoal_model::messages::images::Need;
use shoal_model::{Service, ServiceId};

/// An image as a spec names it, and the service that needs it most.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceImage {
    pub name: Reference,
    pub need: Need,
    pub service_id: ServiceId,
}

fn named_by(service: &Service) -> impl Iterator<Item = (Need, &String)> {
    let needs = std::iter::once(Need::Present).chain(std::iter::repeat(Need::Previous));
    let specs = needs.zip(service.specs());
    specs.flat_map(|(need, spec)| spec.task.container.images().map(move |image| (need, image)))
}

fn key_of(name: &Reference) -> ImageKey {
    (name.digest().cloned(), name.to_string())
}

fn entries(service: &Service) -> impl Iterator<Item = (ImageKey, Need)> {
    named_by(service).filter_map(|(need, text)| Some((key_of(&Reference::parse(text).ok()?), need)))
}

pub(crate) fn add(service: &Service, indexes: &mut Indexes) {
    for (key, need) in entries(service) {
        indexes.images.entry(key).or_default().insert((need, service.id));
    }
}

pub(crate) fn remove(service: &Service, indexes: &mut Indexes) {
    for (key, need) in entries(service) {
        let Some(users) = indexes.images.get_mut(&key) else { continue };
        users.remove(&(need, service.id));
        if users.is_empty() {
            indexes.images.remove(&key);
        }
    }
}

pub(crate) fn is_indexed_alike(one: &Service, other: &Service) -> bool {
    named_by(one).eq(named_by(other))
}

impl State {
    /// The digests that services pin, in order. A digest with several image names appears once per
    /// name.
    pub fn pinned_digests(&self) -> impl Iterator<Item = &Digest> {
        self.indexes.images.keys().filter_map(|(digest, _)| digest.as_ref())
    }

    /// The images that services name with this digest.
    pub fn images_pinned_to(&self, digest: &Digest) -> impl Iterator<Item = ServiceImage> {
        let from = self.indexes.images.range((Some(digest.clone()), String::new())..);
        let alike = from.take_while(move |((other, _), _)| other.as_ref() == Some(digest));
        alike.filter_map(|(key, _)| self.image(key))
    }

    /// The image that services refer to by exactly this name.
    pub fn image_named(&self, name: &Reference) -> Option<ServiceImage> {
        self.image(&key_of(name))
    }

    fn image(&self, key: &ImageKey) -> Option<ServiceImage> {
        let (need, service_id) = *self.indexes.images.get(key)?.get_max()?;
        Some(ServiceImage { name: Reference::parse(&key.1).ok()?, need, service_id })
    }
}
