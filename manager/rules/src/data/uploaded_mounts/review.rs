//! Keeps a version of a stack from replacing what tasks have written, unless the user allows that.

use super::scan::{CopyAnswers, answer, mounts};
use crate::Failure;
use shoal_model::TaskSpec;
use shoal_model::control::request::DeployStack;
use shoal_model::primitives::error::escaped;
use shoal_model::spec::MountKind;
use shoal_model::stack::Item;
use shoal_model::storage::uploaded_mount::{
    ProjectCopy, Written, copy_name, repository, repository_of, volume_key,
};
use shoal_store::State;
use std::path::Path;

/// A new version of a stack, with the nodes' reports on that stack's copies.
pub struct Review<'a> {
    pub state: &'a State,
    pub stack: &'a str,
    /// The task specs that the stack's services will have once the version is deployed.
    pub specs: Vec<&'a TaskSpec>,
    /// The paths that are uploaded bind mounts although the file does not say so.
    pub guessed_paths: &'a [String],
    /// Nothing is refused, because the user has allowed it or is rolling back.
    pub may_leave_writes: bool,
    pub answers: &'a CopyAnswers,
}

impl<'a> Review<'a> {
    /// The review of the version with `items`, which `request` commits.
    pub fn of(
        state: &'a State,
        request: &'a DeployStack,
        items: &[&'a Item],
        answers: &'a CopyAnswers,
    ) -> Self {
        let declared = items.iter().copied().filter_map(|item| Some(&item.service()?.spec));
        let released = declared.filter(|spec| !request.spared.contains(&spec.name));
        let spared =
            request.spared.iter().filter_map(|name| Some(&state.service_by_name(name)?.spec));
        let specs = released.chain(spared).map(|spec| &spec.task).collect();
        Self {
            state,
            stack: &request.name,
            specs,
            guessed_paths: &request.guessed_paths,
            may_leave_writes: request.options.ignore_existing_data || request.restores.is_some(),
            answers,
        }
    }

    /// The warnings about the copies that the version uses or leaves.
    ///
    /// # Errors
    /// The version replaces a copy with other files or an empty volume, and either tasks have
    /// modified that copy, or its node is up but has not reported whether they have.
    pub fn check(&self) -> Result<Vec<String>, Failure> {
        let own = self.state.project_copies().filter(|it| it.stack.as_deref() == Some(self.stack));
        let mut warnings = Vec::new();
        let mut refusals = Vec::new();
        for copy in own {
            match self.evaluate(copy) {
                Ok(warning) => warnings.extend(warning.map(|text| escaped(&text))),
                Err(failure) => refusals.push(escaped(&failure.error.message)),
            }
        }
        if refusals.is_empty() {
            Ok(warnings)
        } else {
            Err(Failure::precondition(refusals.join("\n")))
        }
    }

    /// The warning or the refusal for one copy.
    fn evaluate(&self, copy: &ProjectCopy) -> Result<Option<String>, Failure> {
        let stays = self.specs.iter().any(|spec| mounts(spec, copy));
        if !stays && !self.is_current(copy) {
            return Ok(None);
        }
        let is_its =
            |path: &&String| repository_of(&copy.image) == Some(&*repository(self.stack, path));
        let path = self.guessed_paths.iter().find(is_its);
        let is_refused =
            !stays && !self.may_leave_writes && (path.is_some() || self.is_displaced(copy));
        let written = match (answer(self.answers, copy), &copy.written) {
            (Some(Some(written)), _) | (None, Some((written, _))) => written,
            (None, None) if !stays => return self.evaluate_silence(copy, is_refused).map(Some),
            (Some(None), _) | (None, None) => return Ok(None),
        };
        let node = self.state.node_name(copy.node_id);
        let fact = format!("a task on node `{node}` has written `{}`", copy.path_of(written));
        let ways_out = self.ways_out(copy, written, path.map(String::as_str));
        match path {
            Some(path) if is_refused => Err(Failure::precondition(format!(
                "{fact}, which would be lost because this deployment changes the content, the \
                 file modes or the `:ro` of `{path}`. {ways_out}, or add `--ignore-existing-data` \
                 this once"
            ))),
            None if is_refused => Err(Failure::precondition(format!(
                "{fact}, which would be lost because the mount now has a different source. \
                 {ways_out}"
            ))),
            _ if stays => Ok(path.map(|_| {
                format!("{fact}, which is not backed up and exists on no other node. {ways_out}")
            })),
            _ => Ok(Some(format!(
                "{fact}. New tasks start without that data; it is kept in the local volume `{}` \
                 on that node",
                copy_name(&copy.image)
            ))),
        }
    }

    /// Returns the warning or refusal for a copy whose node has not reported whether it was
    /// modified. A node that is down never blocks a release, because its tasks have already stopped
    /// using the copy.
    fn evaluate_silence(&self, copy: &ProjectCopy, is_refused: bool) -> Result<String, Failure> {
        let node = self.state.node_name(copy.node_id);
        let fact = format!(
            "node `{node}` has not reported whether a task has written to `{}`",
            copy.target
        );
        if is_refused && self.state.ready_node(copy.node_id).is_some() {
            return Err(Failure::precondition(format!(
                "{fact}: try again, or replace the mount's files anyway with \
                 `--ignore-existing-data`"
            )));
        }
        Ok(format!("{fact}. Any written data stays on that node, and `shoal status` will list it"))
    }

    /// Whether the copy has the files that the stack has had until now. If no service mounts the
    /// path, as after `stack rm`, those are the files that were used last.
    fn is_current(&self, copy: &ProjectCopy) -> bool {
        if self.present().any(|spec| has_path(spec, copy)) {
            return self.present().any(|spec| mounts(spec, copy));
        }
        let of_path = self.state.project_copies().filter(|other| is_of_path(&other.image, copy));
        (self.specs.iter().any(|spec| has_path(spec, copy)) || self.is_displaced(copy))
            && of_path.max_by_key(|it| it.used_at).is_some_and(|last| last.image == copy.image)
    }

    /// Whether the version drops the copy's path, and mounts something new at its target. A volume
    /// that already has data does not count, since it may have adopted another node's copy.
    fn is_displaced(&self, copy: &ProjectCopy) -> bool {
        let is_filled =
            |name: &str| self.state.volumes().any(|it| it.name == name && !it.status.awaits_data);
        let mut sources = self.specs.iter().filter_map(|spec| source_at(spec, &copy.target));
        !self.specs.iter().any(|spec| has_path(spec, copy))
            && sources.any(|new| {
                !is_filled(new)
                    && self.present().all(|old| source_at(old, &copy.target) != Some(new))
            })
    }

    /// Returns the task specs of the stack's current services.
    fn present(&self) -> impl Iterator<Item = &'a TaskSpec> {
        let services = self.state.services_of_stack(self.stack).into_iter();
        services.filter(|service| !service.pending_delete).map(|service| &service.spec.task)
    }

    /// Returns advice on what the user can do about a modified copy. `path` is the copy's path, if
    /// the version still includes it.
    fn ways_out(&self, copy: &ProjectCopy, written: &Written, path: Option<&str>) -> String {
        let adoption = |volume: &str, edit: &str| {
            format!(
                "scale its services to 0, run `shoal volume adopt --node {} --from {} {volume}`, \
                 {edit}deploy, and scale them up again",
                self.state.node_name(copy.node_id),
                copy_name(&copy.image)
            )
        };
        let new_volume = self.specs.iter().find_map(|spec| {
            source_at(spec, &copy.target).filter(|name| {
                spec.mount_of(name).is_some()
                    && self.present().all(|old| old.mount_of(name).is_none())
            })
        });
        let keep = match (written, path, new_volume) {
            (Written::InDirectory(_), Some(path), _) => adoption(
                &format!("{}_{}", self.stack, volume_key(path)),
                &format!("write `x-paths: {{{path}: data}}`, "),
            ),
            (Written::InDirectory(_), None, Some(volume)) => adoption(volume, ""),
            _ => "undo any change to that bind mount until you have moved the data to a volume"
                .to_owned(),
        };
        let leave = path.map_or("add `--ignore-existing-data`".to_owned(), |path| {
            format!("write `x-paths: {{{path}: files}}`")
        });
        format!("To keep that data, {keep}. If it can be left behind, {leave}")
    }
}

/// Whether the image has any version of the path that the copy is made from.
fn is_of_path(image: &str, copy: &ProjectCopy) -> bool {
    repository_of(image) == repository_of(&copy.image)
}

fn has_path(spec: &TaskSpec, copy: &ProjectCopy) -> bool {
    spec.container.images().any(|image| is_of_path(image, copy))
}

/// The volume, the host path or the repository of uploaded files that is mounted at `target`.
fn source_at<'a>(spec: &'a TaskSpec, target: &str) -> Option<&'a str> {
    let is_there = |own: &str| Path::new(own) == Path::new(target);
    if let Some(mount) = spec.container.image_mounts.iter().find(|it| is_there(&it.target)) {
        return repository_of(&mount.image);
    }
    match &spec.container.mounts.iter().find(|it| is_there(&it.target))?.kind {
        MountKind::Volume { name: source, .. } | MountKind::Bind { source, .. } => Some(source),
        MountKind::Tmpfs { .. } => None,
    }
}
