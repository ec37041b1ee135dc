//! Detects anonymous volumes that an image creates inside a named volume. The user believes that
//! the data there is backed up, copied and moved, but it is not. Only the task's node knows the
//! image, so this relies on the node's report. Does no I/O.

use shoal_model::monitoring::sentence::Sentence;
use shoal_model::sentence;
use shoal_model::spec::lifecycle::Lifecycle;
use shoal_model::task::NestedVolume;
use shoal_model::{Service, ServiceSpec, Task, TaskState};
use shoal_store::State;
use std::path::PathBuf;

/// An anonymous volume of a task, and the named volume around it.
pub struct Nested<'a> {
    task: &'a Task,
    anonymous: &'a NestedVolume,
    volume: &'a str,
    /// The directory in the named volume that the anonymous volume hides.
    place: PathBuf,
}

/// The first anonymous volume inside a named one, among the tasks that the service should have.
pub fn of<'a>(state: &'a State, service: &Service) -> Option<Nested<'a>> {
    service.spec.task.named_volumes().next()?;
    let mut wanted =
        state.tasks_by_service(service.id).filter(|task| task.desired <= TaskState::Running);
    wanted.find_map(|task| {
        let anonymous = task.status.nested_volumes.first()?;
        let (volume, place) = task.spec.volume_around(&anonymous.target)?;
        Some(Nested { task, anonymous, volume, place })
    })
}

/// Returns a warning that says where the data remains, if `spec` replaces a task that has an
/// anonymous volume inside a named one.
pub(crate) fn update_warning(state: &State, spec: &ServiceSpec) -> Option<String> {
    let service =
        state.service_by_name(&spec.name).filter(|stored| stored.spec.task != spec.task)?;
    let found = of(state, service)?;
    let is_kept =
        [&*found.task.spec, &spec.task].iter().all(|it| it.lifecycle == Lifecycle::Compose)
            && spec.task.volume_around(&found.anonymous.target).is_some();
    if is_kept {
        return None;
    }
    Some(format!(
        "the new task of `{}` starts without the files in `{}`. They stay on node `{}`, in the anonymous \
         volume `{}`: see \"An anonymous volume inside a named one\" in the guide to volumes",
        spec.name,
        found.anonymous.target,
        found.node(state),
        found.anonymous.name
    ))
}

impl Nested<'_> {
    /// Returns a one-line reason. The path is reported by the node, so it is placed after the
    /// colon, apart from Shoal's own text.
    pub fn reason(&self) -> Sentence {
        let loss = match self.task.spec.lifecycle {
            Lifecycle::Swarm => ", and it starts empty in each new container",
            Lifecycle::Compose => "",
        };
        sentence!(
            "service `{service}` keeps data in an anonymous volume inside volume `{volume}`; that \
             data is not backed up, copied or moved{loss}: its image declares `{path}`",
            service = Sentence::owned(&self.task.service_name, self.task.stack()),
            volume = Sentence::name(self.volume),
            loss,
            path = Sentence::name(&self.anonymous.target)
        )
    }

    /// Returns the steps for moving the data into the named volume.
    pub fn way_out(&self, state: &State) -> String {
        let Self { task, anonymous: NestedVolume { target, name }, volume, .. } = self;
        let service = &task.service_name;
        let image = &task.spec.container.image;
        let place = self.place.display().to_string();
        // People paste these commands into a shell, and the path comes from the image, so it is
        // untrusted.
        let is_plain = |text: &str| {
            text.chars().all(|letter| letter.is_ascii_alphanumeric() || "/._-".contains(letter))
        };
        if !is_plain(target) || !is_plain(&place) {
            return format!(
                "Stop the service, copy the volume `{name}` into `{volume}`, and mount that there."
            );
        }
        format!(
            "To keep that data, save these commands and then run them, the second on node \
             `{}`:\n  shoal svc scale {service}=0\n  shoal run --rm --user 0 -v {name}:/from:ro \
             -v {volume}:/to --entrypoint cp {image} -a /from/. /to/{place}\n  shoal svc update \
             --replicas 1 --mount-add source={volume},target={target},volume-subpath={place} \
             {service}",
            self.node(state)
        )
    }

    fn node(&self, state: &State) -> String {
        self.task.node_id.map(|id| state.node_name(id)).unwrap_or_default()
    }
}
