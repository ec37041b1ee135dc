//! Keeps a version of a stack from replacing what tasks have written, unless the user allows that.

use super::survey::{CopyAnswers, answer, mounts};
use crate::Failure;
use shoal_model::TaskSpec;
use shoal_model::control::request::DeployStack;
use shoal_model::error::escaped;
use shoal_model::project_files::{
    ProjectCopy, Written, copy_name, repository, repository_of, volume_key,
};
use shoal_model::stack::Item;
use shoal_store::State;

/// A new version of a stack, with what the nodes say about the copies of that stack.
pub struct Review<'a> {
    pub state: &'a State,
    pub stack: &'a str,
    /// The tasks of its services, once the version is deployed.
    pub specs: Vec<&'a TaskSpec>,
    /// The paths of which the user has not said that writes can be left behind. A rollback has
    /// none.
    pub guarded_paths: &'a [String],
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
        let guarded_paths =
            if request.options.ignore_existing_data { &[] } else { &request.guessed_paths[..] };
        Self { state, stack: &request.name, specs, guarded_paths, answers }
    }

    /// The warnings about the copies that the version uses or leaves.
    ///
    /// # Errors
    /// It replaces the files of a guarded path, and tasks have written to them, or a node that is
    /// up does not say whether they have.
    pub fn check(&self) -> Result<Vec<String>, Failure> {
        let own = self.state.project_copies().filter(|it| it.stack.as_deref() == Some(self.stack));
        let mut warnings = Vec::new();
        let mut refusals = Vec::new();
        for copy in own {
            match self.judge(copy) {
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
    fn judge(&self, copy: &ProjectCopy) -> Result<Option<String>, Failure> {
        let stays = self.specs.iter().any(|spec| mounts(spec, copy));
        if !stays && !self.is_current(copy) {
            return Ok(None);
        }
        let is_its =
            |path: &&String| repository_of(&copy.image) == Some(&*repository(self.stack, path));
        let path = self.guarded_paths.iter().find(is_its).map(String::as_str);
        let written = match (answer(self.answers, copy), &copy.written) {
            (Some(Some(written)), _) | (None, Some((written, _))) => written,
            (None, None) if !stays => return self.judge_silence(copy, path).map(Some),
            (Some(None), _) | (None, None) => return Ok(None),
        };
        let node = self.state.node_name(copy.node_id);
        let fact = format!("a task on node `{node}` has written `{}`", copy.path_of(written));
        match (path, stays) {
            (Some(path), false) => Err(Failure::precondition(format!(
                "{fact}, and would lose that, because the content or the modes of `{path}` have \
                 changed here. {}, or add `--ignore-existing-data` this once",
                self.ways_out(copy, written, path)
            ))),
            (Some(path), true) => Ok(Some(format!(
                "{fact}, which no backup and no other node has. {}",
                self.ways_out(copy, written, path)
            ))),
            (None, false) => Ok(Some(format!(
                "{fact}. New tasks start without that; it is set aside in the local volume `{}` of \
                 that node",
                copy_name(&copy.image)
            ))),
            (None, true) => Ok(None),
        }
    }

    /// A node that is down holds no release up, because its tasks have left the copy already.
    fn judge_silence(&self, copy: &ProjectCopy, path: Option<&str>) -> Result<String, Failure> {
        let node = self.state.node_name(copy.node_id);
        let fact =
            format!("node `{node}` does not say whether a task has written to `{}`", copy.target);
        match path.filter(|_| self.state.ready_node(copy.node_id).is_some()) {
            Some(path) => Err(Failure::precondition(format!(
                "{fact}: try again, or replace `{path}` all the same with `--ignore-existing-data`"
            ))),
            None => {
                Ok(format!("{fact}. If one has, that stays there, and `shoal status` will name it"))
            }
        }
    }

    /// Whether the copy has the files that the stack has had until now. If no service mounts the
    /// path, as after `stack rm`, those are the files that were used last.
    fn is_current(&self, copy: &ProjectCopy) -> bool {
        let is_of_path = |image: &str| repository_of(image) == repository_of(&copy.image);
        let has_path = |spec: &TaskSpec| spec.container.images().any(|image| is_of_path(image));
        let mut services = self.state.services_of_stack(self.stack);
        services.retain(|service| !service.pending_delete && has_path(&service.spec.task));
        if !services.is_empty() {
            return services.iter().any(|service| mounts(&service.spec.task, copy));
        }
        let of_path = self.state.project_copies().filter(|other| is_of_path(&other.image));
        self.specs.iter().any(|spec| has_path(spec))
            && of_path.max_by_key(|it| it.used_at).is_some_and(|last| last.image == copy.image)
    }

    fn ways_out(&self, copy: &ProjectCopy, written: &Written, path: &str) -> String {
        let keep = match written {
            Written::File => format!(
                "keep `{path}` as it was deployed, until you have moved the task's file to a folder \
                 for data"
            ),
            Written::InFolder(_) => format!(
                "scale its services to 0, run `shoal volume adopt --node {} --from {} {}_{}`, and \
                 write `x-paths: {{{path}: data}}`",
                self.state.node_name(copy.node_id),
                copy_name(&copy.image),
                self.stack,
                volume_key(path)
            ),
        };
        format!(
            "If that is data, {keep}. If it can be left behind, write `x-paths: {{{path}: files}}`"
        )
    }
}
