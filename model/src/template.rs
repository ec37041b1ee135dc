//! Placeholders in the environment, the host name and the mounts of a service: `{{.Task.Slot}}`, in Docker's words.

use crate::secret::{SecretKind, TASK_FILES_BYTES_MAX};
use crate::spec::{Mount, MountKind};
use crate::{ContainerSpec, Node, Service, Task};
use std::fmt;

const OPEN: &str = "{{";
const CLOSE: &str = "}}";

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

/// A placeholder that nothing is known for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownPlaceholder(pub String);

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

impl std::error::Error for UnknownPlaceholder {}

impl<'a> Placeholder<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let label = || {
            if let Some(key) = text.strip_prefix(".Service.Labels.") {
                let is_name =
                    !key.is_empty() && key.chars().all(|it| it.is_alphanumeric() || it == '_');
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

    /// The value, unless it depends on the node.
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

    /// The value, if it depends on the node.
    pub fn of_node(self, node: &Node) -> Option<String> {
        let described = node.description.clone().unwrap_or_default();
        match self {
            Self::NodeId => Some(node.id.to_string()),
            Self::NodeHostname => Some(described.hostname),
            Self::NodeOs => Some(described.os),
            Self::NodeArchitecture => Some(described.architecture),
            Self::ServiceId
            | Self::ServiceName
            | Self::ServiceLabel(_)
            | Self::TaskId
            | Self::TaskName
            | Self::TaskSlot => None,
        }
    }

    /// Known only once the task has a node.
    pub const fn is_of_node(self) -> bool {
        matches!(self, Self::NodeId | Self::NodeHostname | Self::NodeOs | Self::NodeArchitecture)
    }
}

/// `text` with the values of its placeholders. Where `value` has none yet, the placeholder stays.
///
/// # Errors
/// The first one that is unknown.
pub fn expand(
    text: &str,
    value: impl Fn(Placeholder<'_>) -> Option<String>,
) -> Result<String, UnknownPlaceholder> {
    let mut expanded = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, from)) = rest.split_once(OPEN) {
        let unknown = || UnknownPlaceholder(from.to_owned());
        let (inner, after) = from.split_once(CLOSE).ok_or_else(unknown)?;
        let inner = inner.trim();
        let known =
            Placeholder::parse(inner).ok_or_else(|| UnknownPlaceholder(inner.to_owned()))?;
        expanded.push_str(before);
        match value(known) {
            Some(value) => expanded.push_str(&value),
            None => expanded.extend([OPEN, inner, CLOSE]),
        }
        rest = after;
    }
    expanded.push_str(rest);
    Ok(expanded)
}

/// The container that `task` would have if it were made from the service's present spec; `None`: that spec's own.
pub fn remade(service: &Service, task: &Task) -> Option<ContainerSpec> {
    filled_for_task(&service.spec.task.container, service, task)
}

/// Fills in the values that are known once a task has its node; `None`: there is nothing to fill in.
pub fn for_node(spec: &ContainerSpec, node: &Node) -> Option<ContainerSpec> {
    filled(spec, |it| it.of_node(node))
}

/// The data of a secret or config with the values of its placeholders. As in Go, `{{- ` and ` -}}` trim the text
/// beside them, `{{/* … */}}` is a comment, and `{{"{{"}}` is literal text.
///
/// # Errors
/// The line and what is wrong there. The data is never quoted.
pub fn for_file(
    data: &[u8],
    value: &dyn Fn(FileField<'_>) -> Option<Vec<u8>>,
) -> Result<Vec<u8>, String> {
    let text = std::str::from_utf8(data).map_err(|_| "a template must be UTF-8 text")?;
    let (mut out, mut rest) = (Vec::new(), text);
    while let Some((mut before, from)) = rest.split_once(OPEN) {
        let refuse = |why: &str| {
            let line = text[..text.len() - from.len()].lines().count();
            format!("line {line} of the template: {why}")
        };
        let (mut inner, after) = from.split_once(CLOSE).ok_or_else(|| refuse("`}}` is missing"))?;
        rest = after;
        if let Some(shorter) = inner.strip_prefix("- ") {
            (inner, before) = (shorter, before.trim_ascii_end());
        }
        if let Some(shorter) = inner.strip_suffix(" -") {
            (inner, rest) = (shorter, rest.trim_ascii_start());
        }
        out.extend(before.as_bytes());
        out.extend(action(inner.trim(), value).map_err(refuse)?);
        if out.len() > TASK_FILES_BYTES_MAX {
            return Err(refuse("the result is too large"));
        }
    }
    out.extend(rest.as_bytes());
    Ok(out)
}

fn action(
    text: &str,
    value: &dyn Fn(FileField<'_>) -> Option<Vec<u8>>,
) -> Result<Vec<u8>, &'static str> {
    let argument = |function: &str| {
        let quoted = text.strip_prefix(function)?.trim_start();
        let inner = ['"', '`'].into_iter().find_map(|it| quoted.strip_prefix(it)?.strip_suffix(it));
        inner.filter(|inner| !inner.contains(['"', '`', '\\']))
    };
    let is_comment = text.starts_with("/*") && text.ends_with("*/");
    if let Some(literal) = argument("").or(is_comment.then_some("")) {
        return Ok(literal.into());
    }
    let file = |kind: SecretKind| Some(FileField::File(kind, argument(kind.as_str())?));
    let field = argument("env")
        .map(FileField::Env)
        .or_else(|| file(SecretKind::Secret))
        .or_else(|| file(SecretKind::Config))
        .or_else(|| Placeholder::parse(text).map(FileField::Task))
        .ok_or(
            "use env, secret or config with a quoted name, or a field of .Service, .Node or .Task",
        )?;
    value(field).ok_or("the service has no secret or config with that target")
}

/// The spec with an example for each placeholder, for validating the expanded texts.
///
/// # Errors
/// Describes the first placeholder that is unknown, or that refers to the node in a volume.
pub fn example(spec: &ContainerSpec) -> Result<Option<ContainerSpec>, String> {
    spec.mounts.iter().try_for_each(check_volume)?;
    if !texts(spec).any(|text| text.contains(OPEN)) {
        return Ok(None);
    }
    let mut example = spec.clone();
    for text in texts_mut(&mut example) {
        *text = expand(text, |_| Some("1".to_owned())).map_err(|err| err.to_string())?;
    }
    Ok(Some(example))
}

/// An option may hold a password, so an error quotes only its key.
fn check_volume(mount: &Mount) -> Result<(), String> {
    let MountKind::Volume { name, options, labels, .. } = &mount.kind else { return Ok(()) };
    // How many volumes a text needs: one, one for each slot, one for each task.
    let grain = |text: &str| {
        let (finest, of_node) = (std::cell::Cell::new(0), std::cell::Cell::new(false));
        let note = |it: Placeholder<'_>| {
            of_node.set(of_node.get() || it.is_of_node());
            finest.set(finest.get().max(match it {
                Placeholder::TaskId | Placeholder::TaskName => 2,
                Placeholder::TaskSlot => 1,
                _ => 0,
            }));
            None
        };
        expand(text, note).map(|_| (finest.get(), of_node.get()))
    };
    let (named, mut of_node) = grain(name).map_err(|err| err.to_string())?;
    let settings = options.iter().map(|it| (it, true)).chain(labels.iter().map(|it| (it, false)));
    for ((key, text), is_option) in settings {
        let key = key.escape_debug();
        let invalid = |_| format!("`{key}` of a volume is not a valid template");
        let (needed, asks_for_node) = grain(text).map_err(invalid)?;
        of_node |= asks_for_node;
        if is_option && needed > named && !name.is_empty() {
            return Err(format!(
                "the option `{key}` differs between tasks that share a volume: put its placeholder \
                 into the volume's name too"
            ));
        }
    }
    if of_node {
        return Err("the volume of a replica can't depend on .Node, because it decides where the \
                    replica runs: use .Task.Slot, or `--mode global`"
            .to_owned());
    }
    Ok(())
}

/// Whether the options or labels of a volume have placeholders.
pub fn varies_volume_settings(spec: &ContainerSpec) -> bool {
    volume_settings(spec).any(|text| text.contains(OPEN))
}

/// The options and labels of volumes are filled in only here. [`for_node`] is a rule of the store, which is frozen.
fn filled_for_task(spec: &ContainerSpec, service: &Service, task: &Task) -> Option<ContainerSpec> {
    let value = |it: Placeholder<'_>| it.of_task(service, task);
    let mut made = filled(spec, value);
    if varies_volume_settings(spec) {
        for mount in &mut made.get_or_insert_with(|| spec.clone()).mounts {
            if let MountKind::Volume { options, labels, .. } = &mut mount.kind {
                options.values_mut().chain(labels.values_mut()).for_each(|text| fill(text, value));
            }
        }
    }
    made
}

fn filled(
    spec: &ContainerSpec,
    value: impl Fn(Placeholder<'_>) -> Option<String>,
) -> Option<ContainerSpec> {
    if !texts(spec).any(|text| text.contains(OPEN)) {
        return None;
    }
    let mut filled = spec.clone();
    texts_mut(&mut filled).for_each(|text| fill(text, &value));
    Some(filled)
}

/// Invalid placeholders were rejected when the service was created.
fn fill(text: &mut String, value: impl Fn(Placeholder<'_>) -> Option<String>) {
    if let Ok(expanded) = expand(text, value) {
        *text = expanded;
    }
}

/// The values of the volumes' options and labels.
fn volume_settings(spec: &ContainerSpec) -> impl Iterator<Item = &String> {
    let each = spec.mounts.iter().filter_map(|mount| match &mount.kind {
        MountKind::Volume { options, labels, .. } => Some(options.values().chain(labels.values())),
        MountKind::Bind { .. } | MountKind::Tmpfs { .. } => None,
    });
    each.flatten()
}

/// The texts in which placeholders may be.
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
        assert_eq!(for_file(text, &value).unwrap(), b"aBc {{ {{3}}");
        for text in ["\n{{hunter2", "\n{{hunter2}}", "\n{{config \"hunter2\"}}"] {
            let why = for_file(text.as_bytes(), &value).unwrap_err();
            assert!(why.starts_with("line 2 ") && !why.contains("hunter2"), "{why}");
        }
    }

    #[test]
    fn options_and_labels_of_volumes_are_filled_in_but_not_from_the_node() {
        let with = |device: &str| {
            let options: crate::Labels = [("device".to_owned(), device.to_owned())].into();
            let (name, driver, labels) = ("data".to_owned(), String::new(), options.clone());
            let kind = MountKind::Volume { name, driver, options, labels, no_copy: false };
            let mount =
                Mount { kind, target: "/d".into(), read_only: false, options: Default::default() };
            ContainerSpec { mounts: vec![mount], ..ContainerSpec::default() }
        };
        let mut service =
            crate::testing::service(crate::ServiceId::from_bits(1), Default::default());
        service.spec.task.container = with(":/export/{{.Task.Slot}}");
        let task = Task { slot: 3, ..crate::testing::task(crate::TaskId::from_bits(1)) };
        assert_eq!(remade(&service, &task), Some(with(":/export/3")));
        assert!(example(&with("{{.Task.Slot}}")).unwrap_err().contains("share a volume"));
        assert!(!example(&with("pass{{word")).unwrap_err().contains("word"));
        assert!(example(&with("{{.Task.Slots}}")).unwrap_err().contains("not a valid"));
        assert!(example(&with("{{.Node.ID}}")).unwrap_err().contains("can't depend on .Node"));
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
                expected.map(str::to_owned).map_err(|it| UnknownPlaceholder(it.to_owned()));
            assert_eq!(expand(text, value), expected, "{text}");
        };
        check("A=b", Ok("A=b"));
        check("A={{.Task.Slot}}-{{ .Task.Slot }}", Ok("A=3-3"));
        check(r#"{{index .Service.Labels "a.b"}}"#, Ok("<a.b>"));
        check("{{.Node.ID}}", Ok("{{.Node.ID}}"));
        check("{{.Task.Slots}}", Err(".Task.Slots"));
        check("{{.Task.Slot", Err(".Task.Slot"));
    }
}
