//! The events of this engine's containers, images, volumes and networks.

pub(crate) mod bus;
pub(crate) mod recent;

pub use shoal_model::monitoring::event::{Event, EventType};

use crate::config::ContainerConfig;
use shoal_model::ContainerId;
use std::sync::Arc;

/// The user who made a request: a login name, or `USER@NODE`. It is `None` if Shoal or a program
/// caused the event.
pub type Author = Option<Arc<str>>;

/// Creates an event with the current time and Docker's container attributes.
pub(crate) fn of_container(
    id: ContainerId,
    name: &str,
    config: &ContainerConfig,
    action: &str,
) -> Event {
    let event = Event::new(EventType::Container, action, id.to_string(), crate::clock::now());
    Event { attributes: config.labels.clone(), ..event }
        .with("image", &config.image)
        .with("name", name)
}

/// A request to an actor, with the author of the event that it causes.
pub(crate) struct By<M>(pub(crate) M, pub(crate) Author);

impl<M: actix::Message> actix::Message for By<M> {
    type Result = M::Result;
}
