//! Expands a service's spec into the containers and files of its tasks, and computes their total
//! size.

use shoal_model::secret::{SecretKind, SecretRef};
use shoal_model::service::template::{self, FileField, Placeholder, TooLarge};
use shoal_model::{ContainerSpec, Labels, Service, ServiceMode, ServiceSpec, Task, codec};
use shoal_store::State;
use std::collections::BTreeMap;

/// The maximum total size of the task specs of a service with placeholders: 32 MiB. Each task has
/// its own copy in memory.
pub const OWN_SPECS_BYTES_MAX: u64 = 32 << 20;

/// The maximum total size of the task specs of a service without placeholders: 256 MiB. The tasks
/// share one copy in memory, but not in the log or on their nodes.
const SHARED_SPECS_BYTES_MAX: u64 = 256 << 20;

/// The maximum total size of the templated secrets and configs of a service's tasks, counting
/// templates, steps and results: 64 MiB.
pub(crate) const TEMPLATED_FILES_BYTES_MAX: u64 = 64 << 20;

/// Replaces every secret's data when a template is evaluated to produce an error message.
const STAND_IN: [u8; 64] = [b'x'; 64];

/// Why the specs of the tasks of a service would be too large.
#[derive(Debug, thiserror::Error)]
pub enum SizeError {
    #[error(transparent)]
    Placeholders(#[from] template::TooLarge),
    #[error(transparent)]
    Encoding(#[from] codec::CodecError),
    #[error(
        "{count} tasks of {each} bytes each exceed {bytes_max} bytes: run fewer tasks, or move \
         large values into a config"
    )]
    Together { count: u64, each: u64, bytes_max: u64 },
}

/// Returns the container spec that `task` gets from the service's current spec, before it is
/// assigned. `None` if that is the service's container spec, unchanged.
pub(crate) fn container_of(
    state: &State,
    service: &Service,
    task: &Task,
) -> Result<Option<ContainerSpec>, TooLarge> {
    template::remade(service, task, task.node_id.and_then(|id| state.node(id)).map(|node| &**node))
}

/// The maximum number of tasks that a service wants at a time.
pub fn task_count(state: &State, spec: &ServiceSpec) -> u64 {
    match spec.mode {
        ServiceMode::Replicated { replicas } => {
            spec.autoscale.map_or(replicas, |autoscale| autoscale.max)
        }
        ServiceMode::Global => state.nodes().count() as u64,
    }
}

/// Returns the total size of the per-task copies of the service's spec. It is zero without
/// placeholders, because the tasks then share one copy.
///
/// # Errors
/// One task, or all of them together, would be too large.
pub fn own_bytes(state: &State, spec: &ServiceSpec) -> Result<u64, SizeError> {
    let added = template::added_bytes(spec)?;
    let written = codec::encode(&spec.task)?.len();
    let each = (written + added.unwrap_or(0)) as u64;
    let count = task_count(state, spec);
    let bytes_max = if added.is_some() { OWN_SPECS_BYTES_MAX } else { SHARED_SPECS_BYTES_MAX };
    match each.saturating_mul(count) {
        all if all > bytes_max => Err(SizeError::Together { count, each, bytes_max }),
        all => Ok(added.map_or(0, |_| all)),
    }
}

/// Why a templated secret or config has no content. No message depends on the data of a secret.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FillError {
    #[error(
        "failed to render the template: check the fields and targets that it uses, or try it as a \
         config to see which line fails"
    )]
    Secret,
    #[error(transparent)]
    Config(template::TemplateFailure),
    #[error(
        "failed to render the template: the data of a secret that it reads causes an error or is \
         too large"
    )]
    DataOfSecret,
}

/// The variables and files that a container's templated secrets and configs can refer to. A
/// template can have a hundred thousand placeholders, so a lookup must not be a linear search.
pub(crate) struct FileValues<'a> {
    variables: BTreeMap<&'a str, &'a str>,
    files: BTreeMap<(SecretKind, String), &'a [u8]>,
}

impl<'a> FileValues<'a> {
    /// `data` gives the content of a secret or config.
    pub(crate) fn new(
        container: &'a ContainerSpec,
        data: impl Fn(&SecretRef) -> Option<&'a [u8]>,
    ) -> Self {
        let file = |used: &SecretRef| Some(((used.kind, used.path()), data(used)?));
        Self {
            variables: container.env.iter().filter_map(|it| it.split_once('=')).collect(),
            files: container
                .secrets
                .iter()
                .filter(|used| !used.is_variable)
                .filter_map(file)
                .collect(),
        }
    }

    /// Fills in a template of this `kind`, as [`template::for_file`] does.
    ///
    /// # Errors
    /// The error text never depends on a secret's data, because it is stored in tasks and stacks,
    /// where readers can see it. A template could leak that data through the line on which it
    /// fails, so the line number comes from a run without the data.
    pub(crate) fn fill(
        &self,
        (kind, data): (SecretKind, &[u8]),
        labels: &Labels,
        of_task: impl Fn(Placeholder<'_>) -> Option<String>,
        spent: &mut u64,
    ) -> Result<Vec<u8>, FillError> {
        let mut run = |stand_in: Option<&[u8]>| {
            let value = |field: FileField<'_>| match field {
                FileField::File(kind, target) => {
                    let data = *self.files.get(&(kind, kind.path_of(target)))?;
                    Some(stand_in.filter(|_| kind == SecretKind::Secret).unwrap_or(data).to_vec())
                }
                FileField::Env(name) => {
                    Some(self.variables.get(name).copied().unwrap_or("").into())
                }
                FileField::Task(placeholder) => of_task(placeholder).map(String::into_bytes),
            };
            template::for_file(data, labels, &value, spent)
        };
        run(None).map_err(|_| match kind {
            SecretKind::Secret => FillError::Secret,
            SecretKind::Config => {
                run(Some(&STAND_IN)).err().map_or(FillError::DataOfSecret, FillError::Config)
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::SecretId;

    /// Returns the error from evaluating `template` in a container whose secret `pw` contains
    /// `password`.
    fn error(kind: SecretKind, template: &str, password: &str) -> String {
        let used = SecretRef {
            kind: SecretKind::Secret,
            id: SecretId::MIN,
            name: "pw".to_owned(),
            target: "pw".to_owned(),
            uid: 0,
            gid: 0,
            mode: 0,
            revision: 1,
            is_variable: false,
        };
        let container = ContainerSpec { secrets: vec![used], ..ContainerSpec::default() };
        let values = FileValues::new(&container, |_| Some(password.as_bytes()));
        values
            .fill((kind, template.as_bytes()), &Labels::new(), |_| None, &mut 0)
            .unwrap_err()
            .to_string()
    }

    #[test]
    fn the_error_of_a_template_depends_on_no_secrets_data() {
        let fails_for =
            |guess| format!("{{{{if eq (secret `pw`) `{guess}`}}}}{{{{.No}}}}{{{{end}}}}\n");
        let oracle = fails_for("a") + &fails_for("b");
        for template in [oracle.clone(), oracle + "{{.No}}"] {
            let errors = ["a", "b"].map(|password| error(SecretKind::Config, &template, password));
            assert_eq!(errors[0], errors[1]);
        }
        let errors = ["{{.No}}", "\n{{env}}"].map(|data| error(SecretKind::Secret, data, "a"));
        assert_eq!(errors[0], errors[1]);
        let typo = error(SecretKind::Config, "{{secret `pw`}}\n{{secret `wp`}}", "a");
        assert!(typo.starts_with("line 2 "), "{typo}");
    }
}
