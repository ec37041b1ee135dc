//! Placeholders such as `{{.Task.Slot}}`, in Docker's syntax, in a service's environment, host name
//! and mounts.
//!
//! A short spec can reference a long value many times, and so expand to a huge size. So every
//! public function expands a whole spec or file under one budget, and none expands a single text.
//!
//! A text that uses only simple placeholders is expanded by substitution; some placeholders are
//! filled in only once the task has a node. Any other text, and every file, is run as a Go
//! template.

mod any_node;

pub use crate::service::go_template::TemplateFailure;
pub use any_node::matches_on_any_node;

use crate::primitives::id::ID_TEXT_LEN;
use crate::secret::{SecretKind, TASK_FILES_BYTES_MAX};
use crate::service::go_template::Program;
use crate::spec::{Mount, MountKind};
use crate::{ContainerSpec, Labels, Node, Service, ServiceMode, ServiceSpec, Task};
use gotmpl::Value;
use std::fmt;

const OPEN: &str = "{{";
const CLOSE: &str = "}}";

/// The maximum total bytes of the values that one task's placeholders expand to: 1 MiB.
pub const VALUES_BYTES_MAX: usize = 1 << 20;

/// The size limit in [`for_node`], which the store calls when it applies a Raft entry. With host
/// names of ordinary length, even a 1 MiB spec stays below the limit, so managers that don't
/// enforce it compute the same result.
const NODE_VALUES_BYTES_MAX: usize = 4 << 20;

/// The length assumed for a node's values before the node is known. It is the maximum length of a
/// Linux host name.
const NODE_TEXT_BYTES: usize = 64;

/// The number of digits in the highest slot number.
const SLOT_BYTES: usize = 6;

/// The budget for one templated file. An included secret is charged three times: when it is read,
/// passed on and written.
const FILE_BUDGET_BYTES: usize = 4 * TASK_FILES_BYTES_MAX;

/// The base budget for a template in a spec. [`TEXT_BUDGET_FACTOR`] times the size of the template
/// and of the labels that it can read is added to this.
const TEXT_BUDGET_BYTES: usize = 8 << 10;
const TEXT_BUDGET_FACTOR: usize = 8;

/// The additional functions that templated secrets and configs can call, but templates in a spec
/// can't.
const FILE_FUNCTIONS: [&str; 3] = ["env", "secret", "config"];

type Values<'a> = dyn Fn(Placeholder<'_>) -> Option<String> + 'a;

/// The meaning of a placeholder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placeholder<'a> {
    /// `.Service.ID`
    ServiceId,
    /// `.Service.Name`
    ServiceName,
    /// `index .Service.Labels "KEY"`
    ServiceLabel(&'a str),
    /// `.Node.ID`
    NodeId,
    /// `.Node.Hostname`
    NodeHostname,
    /// `.Node.Platform.OS`
    NodeOs,
    /// `.Node.Platform.Architecture`
    NodeArchitecture,
    /// `.Task.ID`
    TaskId,
    /// `.Task.Name`
    TaskName,
    /// `.Task.Slot`
    TaskSlot,
}

/// A placeholder in a secret or a config.
#[derive(Debug, Clone, Copy)]
pub enum FileField<'a> {
    Task(Placeholder<'a>),
    /// `env "NAME"`
    Env(&'a str),
    /// `secret "TARGET"`, `config "TARGET"`
    File(SecretKind, &'a str),
}

/// Why the placeholders of a spec can't be filled in.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    #[error(transparent)]
    TooLarge(#[from] TooLarge),
    #[error(transparent)]
    Failed(#[from] TemplateFailure),
    #[error("{0}")]
    Placeholder(UnknownPlaceholder),
    #[error("{unknown} ({why})")]
    NoTemplate { unknown: UnknownPlaceholder, why: Box<Self> },
    #[error(
        "a .Node field can only be used on its own, as in {{{{.Node.Hostname}}}}: use a templated \
         config for conditions and functions"
    )]
    NodeInExpression,
    #[error("`{key}` of a volume is not a valid template")]
    VolumeSetting { key: String },
    #[error(
        "the option `{key}` differs between tasks that share a volume: put its placeholder \
         into the volume's name too"
    )]
    SharedVolumeOption { key: String },
    #[error(
        "the volume of a replica can't depend on .Node, because the volume determines which node \
         the replica runs on: use .Task.Slot, or `--mode global`"
    )]
    VolumeOfNode,
    #[error(
        "`{name}` does not expand to a valid volume name: set the labels that it refers to, and \
         use no placeholder in their values"
    )]
    VolumeName { name: String },
}

/// The values of a spec's placeholders exceed their budget, or a template fails with the values of
/// one task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooLarge;

impl fmt::Display for TooLarge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "a template failed, or its placeholders expand to more than {VALUES_BYTES_MAX} bytes: \
             shorten the labels that they refer to, or move large values into a config"
        )
    }
}

impl std::error::Error for TooLarge {}

/// The error for a placeholder that is not recognized.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownPlaceholder(String);

impl fmt::Display for UnknownPlaceholder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "`{}` is not a valid placeholder: use .Service.ID, .Service.Name, index \
             .Service.Labels \"KEY\", .Node.ID, .Node.Hostname, .Node.Platform.OS, \
             .Node.Platform.Architecture, .Task.ID, .Task.Name or .Task.Slot between {OPEN} and \
             {CLOSE}",
            self.0.escape_debug()
        )
    }
}

impl<'a> Placeholder<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let label = || {
            if let Some(key) = text.strip_prefix(".Service.Labels.") {
                let is_name = !key.is_empty()
                    && key.chars().all(|character| character.is_alphanumeric() || character == '_');
                return is_name.then_some(Self::ServiceLabel(key));
            }
            let key = text.strip_prefix("index")?.trim_start().strip_prefix(".Service.Labels")?;
            let key = key.trim().strip_prefix('"')?.strip_suffix('"')?;
            Some(Self::ServiceLabel(key))
        };
        Some(match text {
            ".Service.ID" => Self::ServiceId,
            ".Service.Name" => Self::ServiceName,
            ".Node.ID" => Self::NodeId,
            ".Node.Hostname" => Self::NodeHostname,
            ".Node.Platform.OS" => Self::NodeOs,
            ".Node.Platform.Architecture" => Self::NodeArchitecture,
            ".Task.ID" => Self::TaskId,
            ".Task.Name" => Self::TaskName,
            ".Task.Slot" => Self::TaskSlot,
            _ => return label(),
        })
    }

    /// Returns the placeholder's value for this task, or `None` if the value depends on the node.
    pub fn of_task(self, service: &Service, task: &Task) -> Option<String> {
        Some(match self {
            Self::ServiceId => service.id.to_string(),
            Self::ServiceName => service.spec.name.clone(),
            Self::ServiceLabel(key) => service.spec.labels.get(key).cloned().unwrap_or_default(),
            Self::TaskId => task.id.to_string(),
            Self::TaskName => format!("{}.{}", task.name(), task.id),
            Self::TaskSlot => task.slot.to_string(),
            Self::NodeId | Self::NodeHostname | Self::NodeOs | Self::NodeArchitecture => {
                return None;
            }
        })
    }

    /// Returns the placeholder's value for this node, or `None` if the placeholder is not about the
    /// node.
    pub fn of_node(self, node: &Node) -> Option<String> {
        let described = |text: fn(&crate::NodeDescription) -> &String| {
            Some(node.description.as_ref().map(text).cloned().unwrap_or_default())
        };
        match self {
            Self::NodeId => Some(node.id.to_string()),
            Self::NodeHostname => described(|it| &it.hostname),
            Self::NodeOs => described(|it| &it.os),
            Self::NodeArchitecture => described(|it| &it.architecture),
            Self::ServiceId
            | Self::ServiceName
            | Self::ServiceLabel(_)
            | Self::TaskId
            | Self::TaskName
            | Self::TaskSlot => None,
        }
    }

    /// A dummy value as long as the longest value that any task of `spec` can get.
    pub fn longest(self, spec: &ServiceSpec) -> String {
        let bytes = match self {
            Self::ServiceLabel(key) => return spec.labels.get(key).cloned().unwrap_or_default(),
            Self::ServiceName => spec.name.len(),
            Self::ServiceId | Self::NodeId | Self::TaskId => ID_TEXT_LEN,
            Self::TaskName => spec.name.len() + 2 * (ID_TEXT_LEN + 1),
            Self::TaskSlot => SLOT_BYTES,
            Self::NodeHostname | Self::NodeOs | Self::NodeArchitecture => NODE_TEXT_BYTES,
        };
        "1".repeat(bytes)
    }

    /// Whether the placeholder's value is known only once the task is assigned to a node.
    pub const fn is_of_node(self) -> bool {
        matches!(self, Self::NodeId | Self::NodeHostname | Self::NodeOs | Self::NodeArchitecture)
    }
}

/// Splits `text` into pieces of plain text, each with the placeholder that follows it, as parsed
/// and as written.
fn pieces(text: &str) -> Result<Vec<Piece<'_>>, UnknownPlaceholder> {
    let mut pieces = Vec::new();
    let mut rest = text;
    while let Some((before, from)) = rest.split_once(OPEN) {
        let unknown = || UnknownPlaceholder(from.to_owned());
        let (inner, after) = from.split_once(CLOSE).ok_or_else(unknown)?;
        let inner = inner.trim();
        let known =
            Placeholder::parse(inner).ok_or_else(|| UnknownPlaceholder(inner.to_owned()))?;
        pieces.push((before, Some((known, inner))));
        rest = after;
    }
    pieces.push((rest, None));
    Ok(pieces)
}

type Piece<'a> = (&'a str, Option<(Placeholder<'a>, &'a str)>);

/// The remaining number of bytes that placeholder values may add to one spec.
struct Budget(usize);

impl Budget {
    /// Runs a text that has template logic beyond simple placeholders. `.Node` placeholders are
    /// left in place for [`for_node`].
    ///
    /// The budget is charged the maximum size that the text could expand to, so [`added_bytes`] is
    /// an upper bound whichever template branch a task takes.
    fn run(
        &mut self,
        text: &str,
        labels: &Labels,
        value: &Values<'_>,
    ) -> Result<String, TemplateError> {
        let labels = readable(labels, text.as_bytes());
        let mut allowed =
            TEXT_BUDGET_BYTES + TEXT_BUDGET_FACTOR * (text.len() + labels_bytes(labels));
        self.0 = self.0.checked_sub(allowed).ok_or(TooLarge)?;
        let fields = fields(labels, &|name, it| {
            if it.is_of_node() { Some([OPEN, name, CLOSE].concat()) } else { value(it) }
        });
        let made = Program::parse(text.as_bytes(), &[])
            .and_then(|program| program.run(&fields, &|_, _| None, &mut allowed));
        Ok(String::from_utf8_lossy(&made?).into_owned())
    }

    /// Replaces the placeholders for which `value` returns a value. A text with template logic
    /// beyond simple placeholders is run as a Go template if `labels` is given. Without `labels`,
    /// such a text is left unchanged, because it is the output of an earlier expansion pass.
    fn fill<'a>(
        &mut self,
        texts: impl Iterator<Item = &'a mut String>,
        value: &Values<'_>,
        labels: Option<&Labels>,
    ) -> Result<(), TooLarge> {
        for text in texts.filter(|text| text.contains(OPEN)) {
            let Ok(pieces) = pieces(text) else {
                if let Some(labels) = labels {
                    *text = self.run(text, labels, value).map_err(|_| TooLarge)?;
                }
                continue;
            };
            let mut expanded = String::new();
            for (plain, placeholder) in pieces {
                expanded.push_str(plain);
                let Some((known, written)) = placeholder else { continue };
                match value(known) {
                    Some(value) => {
                        self.0 = self.0.checked_sub(value.len()).ok_or(TooLarge)?;
                        expanded.push_str(&value);
                    }
                    None => expanded.extend([OPEN, written, CLOSE]),
                }
            }
            *text = expanded;
        }
        Ok(())
    }
}

/// The container spec that `task` would have if it were created from the service's current spec.
/// `None` means the service's container spec, unchanged.
///
/// `node` is used to expand the volumes of a task whose node is known at creation. The task's other
/// node placeholders are left for [`for_node`].
///
/// # Errors
/// The values have more than [`VALUES_BYTES_MAX`].
pub fn remade(
    service: &Service,
    task: &Task,
    node: Option<&Node>,
) -> Result<Option<ContainerSpec>, TooLarge> {
    let spec = &service.spec.task.container;
    if !has_placeholders(spec) {
        return Ok(None);
    }
    let mut made = spec.clone();
    let mut budget = Budget(VALUES_BYTES_MAX);
    let of_task = |it: Placeholder<'_>| it.of_task(service, task);
    budget.fill(texts_mut(&mut made), &of_task, Some(&service.spec.labels))?;
    budget.fill(volume_texts_mut(&mut made, false), &of_task, None)?;
    budget.fill(volume_texts_mut(&mut made, true), &|it| it.of_node(node?), None)?;
    Ok(Some(made))
}

/// Expands the placeholders whose values are known once a task is assigned to a node. Returns
/// `None` if there is nothing to expand.
///
/// # Errors
/// The values have more than 4 MiB.
pub fn for_node(spec: &ContainerSpec, node: &Node) -> Result<Option<ContainerSpec>, TooLarge> {
    if !texts(spec).any(|text| text.contains(OPEN)) {
        return Ok(None);
    }
    let mut made = spec.clone();
    Budget(NODE_VALUES_BYTES_MAX).fill(texts_mut(&mut made), &|it| it.of_node(node), None)?;
    Ok(Some(made))
}

/// Returns the maximum number of bytes that [`remade`] and [`for_node`] add to a task of `spec`, or
/// `None` if `spec` has no placeholders.
///
/// # Errors
/// The added bytes would exceed [`VALUES_BYTES_MAX`].
pub fn added_bytes(spec: &ServiceSpec) -> Result<Option<usize>, TooLarge> {
    if !has_placeholders(&spec.task.container) {
        return Ok(None);
    }
    let mut made = spec.task.container.clone();
    let mut budget = Budget(VALUES_BYTES_MAX);
    // A label's value can itself contain `.Node` placeholders, which the second round fills in.
    for of_node in [false, true] {
        let value = |it: Placeholder<'_>| (it.is_of_node() == of_node).then(|| it.longest(spec));
        budget.fill(texts_mut(&mut made), &value, (!of_node).then_some(&spec.labels))?;
        budget.fill(volume_texts_mut(&mut made, false), &value, None)?;
    }
    Ok(Some(VALUES_BYTES_MAX - budget.0))
}

/// Checks the syntax of a templated secret or config.
///
/// # Errors
/// The line and what is wrong there. The data is never quoted.
pub fn check_file(data: &[u8]) -> Result<(), TemplateFailure> {
    Program::parse(data, &FILE_FUNCTIONS).map(drop)
}

/// Renders the data of a secret or config as a Go template with Swarm's functions. `labels` are the
/// service's labels.
///
/// The cost of the run in bytes is added to `spent`, even if the run fails. It covers the template,
/// its steps, its values and its result.
///
/// # Errors
/// The line and what is wrong there. The data is never quoted.
pub fn for_file(
    data: &[u8],
    labels: &Labels,
    value: &dyn Fn(FileField<'_>) -> Option<Vec<u8>>,
    spent: &mut u64,
) -> Result<Vec<u8>, TemplateFailure> {
    let labels = readable(labels, data);
    let fields = fields(labels, &|_, it| String::from_utf8(value(FileField::Task(it))?).ok());
    let lookup = |function: &str, name: &str| {
        let kinds = [SecretKind::Secret, SecretKind::Config];
        let kind = kinds.into_iter().find(|kind| kind.as_str() == function);
        value(kind.map_or(FileField::Env(name), |kind| FileField::File(kind, name)))
    };
    let mut left = FILE_BUDGET_BYTES;
    let made = Program::parse(data, &FILE_FUNCTIONS)
        .and_then(|program| program.run(&fields, &lookup, &mut left));
    *spent += (data.len() + labels_bytes(labels) + FILE_BUDGET_BYTES - left) as u64;
    made
}

/// Returns the labels, or none if `template` never refers to them. Labels can be large, and each
/// run copies them.
fn readable<'a>(labels: &'a Labels, template: &[u8]) -> &'a Labels {
    const NAME: &[u8] = b"Labels";
    static NONE: Labels = Labels::new();
    if template.windows(NAME.len()).any(|it| it == NAME) { labels } else { &NONE }
}

fn labels_bytes(labels: &Labels) -> usize {
    labels.iter().map(|(key, value)| size_of::<Value>() + key.len() + value.len()).sum()
}

/// Builds the data that a Go template sees as `.`. `value` is called with each placeholder and its
/// name.
fn fields(labels: &Labels, value: &dyn Fn(&str, Placeholder<'_>) -> Option<String>) -> Value {
    fn object<'a>(fields: impl IntoIterator<Item = (&'a str, Value)>) -> Value {
        Value::Map(std::sync::Arc::new(fields.into_iter().map(|(k, v)| (k.into(), v)).collect()))
    }
    let field = |name: &'static str| {
        let text = Placeholder::parse(name).and_then(|it| value(name, it)).unwrap_or_default();
        (name.rsplit('.').next().unwrap_or(name), Value::from(text))
    };
    let labels = object(labels.iter().map(|(key, text)| (key.as_str(), text.as_str().into())));
    let platform = object([".Node.Platform.OS", ".Node.Platform.Architecture"].map(field));
    object([
        ("Service", object([field(".Service.ID"), field(".Service.Name"), ("Labels", labels)])),
        ("Node", object([field(".Node.ID"), field(".Node.Hostname"), ("Platform", platform)])),
        ("Task", object([".Task.ID", ".Task.Name", ".Task.Slot"].map(field))),
    ])
}

/// Returns `text` with its braces escaped if it is evidently a template for another program: it is
/// not a valid Shoal template, and it refers to none of `.Service`, `.Node` and `.Task`.
pub fn escape_foreign(text: &str) -> Option<String> {
    let is_foreign = text.contains(OPEN)
        && ![".Service", ".Node", ".Task"].iter().any(|own| text.contains(own))
        && Budget(usize::MAX).run(text, &Labels::new(), &|_| None).is_err();
    is_foreign.then(|| text.replace(OPEN, r#"{{"{{"}}"#))
}

/// Returns the container spec with an example value in place of each placeholder, so that the
/// expanded texts can be validated.
///
/// # Errors
/// Describes the first text that is not a valid template, or that uses `.Node` where it is not
/// known yet.
pub fn example(service: &ServiceSpec) -> Result<Option<ContainerSpec>, TemplateError> {
    let spec = &service.task.container;
    let is_global = service.mode == ServiceMode::Global;
    spec.mounts.iter().try_for_each(|mount| check_volume(mount, is_global))?;
    if !has_placeholders(spec) {
        return Ok(None);
    }
    let mut example = spec.clone();
    let mut budget = Budget(VALUES_BYTES_MAX);
    // A template may slice a value, so the example values have realistic lengths.
    let lifelike = |it: Placeholder<'_>| {
        let text = it.longest(service);
        let is_name = it == Placeholder::TaskName;
        Some(if is_name { text.split_at(text.len() - ID_TEXT_LEN + 1).0.to_owned() } else { text })
    };
    let first_slot = |it: Placeholder<'_>| match it {
        Placeholder::TaskSlot if !is_global => Some("1".to_owned()),
        other => lifelike(other),
    };
    let mut for_first_slot = Budget(VALUES_BYTES_MAX);
    for text in texts_mut(&mut example) {
        let Err(unknown) = pieces(text) else { continue };
        // Also try the first slot, whose number is shorter than the example's. A service whose
        // template fails for that slot would never get a task.
        let made = for_first_slot.run(text, &service.labels, &first_slot);
        let made = made.and_then(|_| budget.run(text, &service.labels, &lifelike));
        let made = made.map_err(|why| TemplateError::NoTemplate { unknown, why: Box::new(why) })?;
        check_use_of_node(text, &made)?;
        *text = made;
    }
    for mount in &mut example.mounts {
        if let MountKind::Volume { name, .. } = &mut mount.kind {
            *name = example_volume_name(name, service, &mut budget)?;
        }
    }
    let one = |_: Placeholder<'_>| Some("1".to_owned());
    budget.fill(texts_mut(&mut example), &one, None)?;
    let of_node = |it: Placeholder<'_>| one(it).filter(|_| it.is_of_node());
    let settings = volume_texts_mut(&mut example, false);
    budget.fill(settings, &of_node, None)?;
    Ok(Some(example))
}

/// Expands a volume name with the values that `service` itself provides: its name and its labels.
/// Other placeholders are left in place.
///
/// # Errors
/// The values have more than [`VALUES_BYTES_MAX`].
pub fn volume_name(name: &str, service: &ServiceSpec) -> Result<String, TooLarge> {
    let mut made = name.to_owned();
    let value = |it: Placeholder<'_>| value_in_spec(it, service);
    Budget(VALUES_BYTES_MAX).fill(std::iter::once(&mut made), &value, None)?;
    Ok(made)
}

fn value_in_spec(placeholder: Placeholder<'_>, service: &ServiceSpec) -> Option<String> {
    match placeholder {
        Placeholder::ServiceName => Some(service.name.clone()),
        Placeholder::ServiceLabel(key) => {
            Some(service.labels.get(key).cloned().unwrap_or_default())
        }
        _ => None,
    }
}

/// The name that a volume of the first task gets, expanded in the same rounds as in [`remade`]. A
/// volume's name becomes a directory name, so this uses the spec's real values rather than
/// examples.
fn example_volume_name(
    name: &str,
    service: &ServiceSpec,
    budget: &mut Budget,
) -> Result<String, TemplateError> {
    let of_task = |it: Placeholder<'_>| match it {
        Placeholder::TaskSlot => Some("1".to_owned()),
        _ if it.is_of_node() => None,
        _ => value_in_spec(it, service).or_else(|| Some(it.longest(service))),
    };
    let is_global = service.mode == ServiceMode::Global;
    let of_node = |it: Placeholder<'_>| (is_global && it.is_of_node()).then(|| "node".to_owned());
    let mut made = name.to_owned();
    budget.fill(std::iter::once(&mut made), &of_task, None)?;
    budget.fill(std::iter::once(&mut made), &of_node, None)?;
    // A name that expands to nothing is refused, because the volume would be anonymous, and lose
    // its data with its task.
    if made.contains(OPEN) || (made.is_empty() && !name.is_empty()) {
        return Err(TemplateError::VolumeName {
            name: crate::primitives::error::printable(name, 255),
        });
    }
    Ok(made)
}

/// A template runs before its task has a node, so it may only print `.Node` fields; [`for_node`]
/// later finds those placeholders in the output `made`. A condition or a function would silently
/// operate on the placeholder instead of the value.
fn check_use_of_node(text: &str, made: &str) -> Result<(), TemplateError> {
    let actions = text.split(OPEN).skip(1).filter_map(|part| part.split(CLOSE).next());
    let is_plain = |action: &str| {
        Placeholder::parse(action.trim_matches(['-', ' '])).is_some() && pieces(made).is_ok()
    };
    if actions.filter(|action| action.contains(".Node")).all(is_plain) {
        return Ok(());
    }
    Err(TemplateError::NodeInExpression)
}

/// Validates the templates in a volume mount. A volume option may contain a password, so an error
/// includes only the option's key.
fn check_volume(mount: &Mount, is_global: bool) -> Result<(), TemplateError> {
    let MountKind::Volume { name, options, labels, .. } = &mount.kind else { return Ok(()) };
    // How many distinct volumes a text implies: one in total, one per slot, or one per task.
    let grain = |text: &str| {
        let mut finest = 0;
        let mut of_node = false;
        for (it, _) in pieces(text)?.into_iter().filter_map(|(_, placeholder)| placeholder) {
            of_node |= it.is_of_node();
            finest = finest.max(match it {
                Placeholder::TaskId | Placeholder::TaskName => 2,
                Placeholder::TaskSlot => 1,
                _ => 0,
            });
        }
        Ok::<_, UnknownPlaceholder>((finest, of_node))
    };
    let (named, mut of_node) = grain(name).map_err(TemplateError::Placeholder)?;
    let settings = options
        .iter()
        .map(|option| (option, true))
        .chain(labels.iter().map(|label| (label, false)));
    for ((key, text), is_option) in settings {
        let key = || key.escape_debug().to_string();
        let invalid = |_| TemplateError::VolumeSetting { key: key() };
        let (needed, asks_for_node) = grain(text).map_err(invalid)?;
        of_node |= asks_for_node;
        if is_option && needed > named && !name.is_empty() {
            return Err(TemplateError::SharedVolumeOption { key: key() });
        }
    }
    if of_node && !is_global {
        return Err(TemplateError::VolumeOfNode);
    }
    Ok(())
}

fn has_placeholders(spec: &ContainerSpec) -> bool {
    texts(spec).chain(volume_settings(spec)).any(|text| text.contains(OPEN))
}

/// Returns the values of the volumes' options and labels, and also the volumes' names if
/// `with_names` is set. [`for_node`] does not expand options and labels: the store calls it when
/// applying Raft entries, so its behaviour must not change.
fn volume_texts_mut(
    spec: &mut ContainerSpec,
    with_names: bool,
) -> impl Iterator<Item = &mut String> {
    let each = spec.mounts.iter_mut().filter_map(move |mount| match &mut mount.kind {
        MountKind::Volume { name, options, labels, .. } => {
            Some(options.values_mut().chain(labels.values_mut()).chain(with_names.then_some(name)))
        }
        MountKind::Bind { .. } | MountKind::Tmpfs { .. } => None,
    });
    each.flatten()
}

/// The values of the volumes' options and labels.
fn volume_settings(spec: &ContainerSpec) -> impl Iterator<Item = &String> {
    let each = spec.mounts.iter().filter_map(|mount| match &mount.kind {
        MountKind::Volume { options, labels, .. } => Some(options.values().chain(labels.values())),
        MountKind::Bind { .. } | MountKind::Tmpfs { .. } => None,
    });
    each.flatten()
}

/// Returns the strings of the spec that may contain placeholders.
fn texts(spec: &ContainerSpec) -> impl Iterator<Item = &String> {
    let sources = spec.mounts.iter().filter_map(|mount| match &mount.kind {
        MountKind::Bind { source, .. } => Some(source),
        MountKind::Volume { name, .. } => Some(name),
        MountKind::Tmpfs { .. } => None,
    });
    let targets = spec.mounts.iter().map(|mount| &mount.target);
    let env = spec.env.iter();
    let of_images = spec.image_mounts.iter().map(|mount| &mount.target);
    env.chain([&spec.hostname]).chain(sources).chain(targets).chain(of_images)
}

fn texts_mut(spec: &mut ContainerSpec) -> impl Iterator<Item = &mut String> {
    let mounts = spec.mounts.iter_mut().flat_map(|mount| {
        let source = match &mut mount.kind {
            MountKind::Bind { source, .. } => Some(source),
            MountKind::Volume { name, .. } => Some(name),
            MountKind::Tmpfs { .. } => None,
        };
        source.into_iter().chain([&mut mount.target])
    });
    let env = spec.env.iter_mut();
    let of_images = spec.image_mounts.iter_mut().map(|mount| &mut mount.target);
    env.chain([&mut spec.hostname]).chain(mounts).chain(of_images)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_filled_in_and_errors_do_not_quote_them() {
        let value = |field: FileField<'_>| match field {
            FileField::Env(name) | FileField::File(SecretKind::Secret, name) => Some(name.into()),
            FileField::Task(_) => Some(b"{{3}}".into()),
            FileField::File(..) => None,
        };
        let text = b"a \n{{- env \"B\" -}} {{secret `c`}}{{/* d */}} {{\"{{\"}} {{.Task.Slot}}";
        let fill = |text: &[u8]| for_file(text, &[("a".into(), "b".into())].into(), &value, &mut 0);
        assert_eq!(fill(text).unwrap(), b"aBc {{ {{3}}");
        let labels = br#"{{range $k, $v := .Service.Labels}}{{$k}}={{$v}}{{end}}{{index .Service.Labels "c"}}"#;
        assert_eq!(fill(labels).unwrap(), b"a=b");
        for text in ["\n{{hunter2", "\n{{hunter2}}", "\n{{config \"hunter2\"}}", "\n{{.hunter2}}"] {
            let why = fill(text.as_bytes()).unwrap_err().to_string();
            assert!(why.starts_with("line 2 ") && !why.contains("hunter2"), "{why}");
        }
    }

    #[test]
    fn options_and_labels_of_volumes_are_filled_in_but_not_from_the_node() {
        let with = |device: &str| {
            let options: crate::Labels = [("device".to_owned(), device.to_owned())].into();
            let name = "data".to_owned();
            let driver = String::new();
            let labels = options.clone();
            let kind = MountKind::Volume { name, driver, options, labels, no_copy: false };
            let mount =
                Mount { kind, target: "/d".into(), read_only: false, options: Default::default() };
            ContainerSpec { mounts: vec![mount], ..ContainerSpec::default() }
        };
        let mut service =
            crate::testing::service(crate::ServiceId::from_bits(1), Default::default());
        service.spec.task.container = with(":/export/{{.Task.Slot}}");
        let task = Task { slot: 3, ..crate::testing::task(crate::TaskId::from_bits(1)) };
        assert_eq!(remade(&service, &task, None), Ok(Some(with(":/export/3"))));
        let mut refusal = |device: &str| {
            service.spec.task.container = with(device);
            example(&service.spec).unwrap_err().to_string()
        };
        assert!(refusal("{{.Task.Slot}}").contains("share a volume"));
        assert!(!refusal("pass{{word").contains("word"));
        assert!(refusal("{{.Task.Slots}}").contains("not a valid"));
        assert!(refusal("{{.Node.ID}}").contains("can't depend on .Node"));
    }

    #[test]
    fn a_variable_can_be_a_template_of_go_that_only_prints_the_node() {
        let task = Task { slot: 3, ..crate::testing::task(crate::TaskId::from_bits(1)) };
        let expand = |text: &str| {
            let mut spec = ServiceSpec::default();
            spec.task.container.env = vec![text.to_owned()];
            example(&spec).map_err(|err| err.to_string())?;
            let added = added_bytes(&spec).unwrap().unwrap();
            let service = crate::testing::service(crate::ServiceId::from_bits(1), spec);
            let made = remade(&service, &task, None).map_err(|err| err.to_string())?;
            let made = made.unwrap().env.remove(0);
            assert!(made.len() <= added);
            Ok::<_, String>(made)
        };
        let choice = r#"A={{if eq .Task.Slot "3"}}{{.Node.ID}}{{end}}"#;
        assert_eq!(expand(choice).unwrap(), "A={{.Node.ID}}");
        assert_eq!(expand(&escape_foreign("A={{.Mine}}").unwrap()).unwrap(), "A={{.Mine}}");
        assert_eq!(escape_foreign(r#"A={{"{{"}}"#).or(escape_foreign("{{.Task.Slots}}")), None);
        assert!(expand(r#"A={{if eq .Node.ID "a"}}{{end}}"#).unwrap_err().contains("on its own"));
        assert!(expand(r#"A={{if eq .Task.Slot "3"}}{{range 9999}}x{{end}}{{end}}"#).is_err());
        let mut spec = ServiceSpec::default();
        spec.task.container.env = vec!["A={{slice .Task.Slot 0 2}}".to_owned()];
        assert!(example(&spec).is_err(), "the first slot has one digit");
    }

    #[test]
    fn all_texts_of_a_spec_share_one_budget() {
        let service = |label: String, uses: usize, variables: usize| {
            let mut spec =
                ServiceSpec { labels: [("a".to_owned(), label)].into(), ..ServiceSpec::default() };
            let variable = format!("A={}", "{{.Service.Labels.a}}".repeat(uses));
            spec.task.container.env = vec![variable; variables];
            crate::testing::service(crate::ServiceId::from_bits(1), spec)
        };
        let task = crate::testing::task(crate::TaskId::from_bits(1));
        let long = "x".repeat(400_000);
        assert_eq!(added_bytes(&service(long.clone(), 1, 2).spec), Ok(Some(800_000)));
        for (uses, variables) in [(20_000, 1), (1, 3)] {
            let service = service(long.clone(), uses, variables);
            assert_eq!(added_bytes(&service.spec), Err(TooLarge));
            assert_eq!(remade(&service, &task, None), Err(TooLarge));
        }
        let indirect = service("{{.Node.Hostname}}".repeat(200), 200, 1);
        assert_eq!(added_bytes(&indirect.spec), Err(TooLarge));
    }

    #[test]
    fn placeholders_are_replaced_kept_or_refused_by_name() {
        let value = |placeholder: Placeholder<'_>| match placeholder {
            Placeholder::TaskSlot => Some("3".to_owned()),
            Placeholder::ServiceLabel(key) => Some(format!("<{key}>")),
            _ => None,
        };
        let check = |text: &str, expected: Result<&str, &str>| {
            let expected =
                expected.map(str::to_owned).map_err(|err| UnknownPlaceholder(err.to_owned()));
            let mut made = text.to_owned();
            Budget(100).fill([&mut made].into_iter(), &value, None).unwrap();
            assert_eq!(pieces(text).map(|_| made), expected, "{text}");
        };
        check("A=b", Ok("A=b"));
        check("A={{.Task.Slot}}-{{ .Task.Slot }}", Ok("A=3-3"));
        check(r#"{{index .Service.Labels "a.b"}}"#, Ok("<a.b>"));
        check("{{.Node.ID}}", Ok("{{.Node.ID}}"));
        check("{{.Task.Slots}}", Err(".Task.Slots"));
        check("{{.Task.Slot", Err(".Task.Slot"));
    }
}
