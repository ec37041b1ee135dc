//! Identifies the images of old releases from the node's event history.
//!
//! A node records an image as a release while a service uses it. Version 0.2.0 kept no such
//! records, but its events contain the image of each task, and usually go back for months.

use futures_util::StreamExt as _;
use shoal_history::events::{Frame, Journal, Query};
use shoal_image::ImageStore;
use shoal_model::image::reference::Reference;
use shoal_model::messages::task_access::TASK_ID_LABEL;
use shoal_model::monitoring::event::{Event, EventType, SERVICE_NAME_LABEL};
use shoal_model::primitives::error::chain;
use std::collections::BTreeMap;

/// Records the images of past tasks as releases. This is done only once. Images that can't be read
/// from the events or recorded stay on the disk, and the daemon retries at its next start.
pub(crate) async fn note_past_releases(journal: Journal, store: ImageStore) {
    if !store.lacks_past_releases() {
        return;
    }
    let Ok(mut frames) = journal.read(Query::default()).await else { return };
    let mut images = BTreeMap::new();
    let is_whole = loop {
        match frames.next().await {
            Some(Ok(Frame::Record(record))) => images.extend(release_of(&record.event)),
            Some(Ok(Frame::Begin(_))) => {}
            Some(Err(_)) => break false,
            None => break true,
        }
    };
    let note = move || {
        if is_whole { store.note_past_releases(&images) } else { store.note_releases(&images) }
    };
    if let Ok(Err(err)) = shoal_spawn::spawn_blocking(note).await {
        tracing::debug!(err = %chain(&err), "failed to record the images of past tasks");
    }
}

/// Returns the image and the service if the event is about a new task. A manager has such events
/// for all tasks, and a worker only for its own containers.
fn release_of(event: &Event) -> Option<(Reference, String)> {
    let attribute = |key: &str| event.attributes.get(key).filter(|value| !value.is_empty());
    let is_of_task = match (event.kind, event.action.as_str()) {
        (EventType::Task, "assigned") => true,
        // A plain container can inherit a task's labels from a committed image, but it can't
        // inherit the task's name.
        (EventType::Container, "create") => {
            attribute("name")?.contains(attribute(TASK_ID_LABEL)?.as_str())
        }
        _ => false,
    };
    let image = Reference::parse(attribute("image").filter(|_| is_of_task)?).ok()?;
    let service = attribute(SERVICE_NAME_LABEL)?.clone();
    // Only a reference with a digest counts, because a tag alone may point to another image by now.
    image.digest().is_some().then_some((image, service))
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::Timestamp;

    #[test]
    fn only_the_pinned_image_of_a_task_is_a_past_release() {
        let pinned = format!("shop-web:latest@sha256:{}", "a".repeat(64));
        for (kind, action, name, image, expected) in [
            (EventType::Task, "assigned", "web.1", pinned.as_str(), Some("web")),
            (EventType::Container, "create", "web.1.t4sk", pinned.as_str(), Some("web")),
            (EventType::Container, "create", "plain", pinned.as_str(), None),
            (EventType::Container, "create", "web.1.t4sk", "shop-web:latest", None),
            (EventType::Image, "create", "web.1.t4sk", pinned.as_str(), None),
        ] {
            let event = Event::new(kind, action, "id", Timestamp(0))
                .with("name", name)
                .with("image", image)
                .with(TASK_ID_LABEL, "t4sk")
                .with(SERVICE_NAME_LABEL, "web");
            let service = release_of(&event).map(|(_, service)| service);
            assert_eq!(service.as_deref(), expected, "{event:?}");
        }
    }
}
