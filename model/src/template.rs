//! Placeholders in the environment, the host name and the mounts of a service: `{{.Task.Slot}}`, in Docker's words.
//!
//! A short spec can name a long value many times. So every public function expands a whole spec or file under one
//! budget, and none expands a single text.

use crate::id::ID_TEXT_LEN;
use crate::secret::{SecretKind, TASK_FILES_BYTES_MAX};
use crate::spec::{Mount, MountKind};
use crate::{ContainerSpec, Node, Service, ServiceSpec, Task};
use std::fmt;

const OPEN: &str = "{{";
const CLOSE: &str = "}}";

/// Bytes of all values that the placeholders of one task's spec stand for: 1 MiB.
pub const VALUES_BYTES_MAX: usize = 1 << 20;

/// The bound in [`for_node`], which is a rule of the store. No spec of 1 MiB reaches it with host names of ordinary
/// length, so managers without this bound decide alike.
const NODE_VALUES_BYTES_MAX: usize = 4 << 20;

/// The longest host name of Linux, which stands in for a text of a node that is not known yet.
const NODE_TEXT_BYTES: usize = 64;

/// The digits of the highest slot.
const SLOT_BYTES: usize = 6;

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

/// The values of a spec's placeholders exceed their budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooLarge;

impl fmt::Display for TooLarge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "its placeholders expand to more than {VALUES_BYTES_MAX} bytes: shorten the labels that \
             they name, or move large values into a config"
        )
    }
}

impl std::error::Error for TooLarge {}

/// A placeholder that nothing is known for.
#[derive(Debug, Clone, PartialEq, Eq)]
struct UnknownPlaceholder(String);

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

    /// A value as long as the longest that a task of `spec` gets.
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

    /// Known only once the task has a node.
    pub const fn is_of_node(self) -> bool {
        matches!(self, Self::NodeId | Self::NodeHostname | Self::NodeOs | Self::NodeArchitecture)
    }
}

/// Splits `text` into pieces of plain text, each with the placeholder that follows it, as parsed and as written.
fn pieces(text: &str) -> Result<Vec<Piece<'_>>, UnknownPlaceholder> {
    let (mut pieces, mut rest) = (Vec::new(), text);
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

/// The bytes that values may still add to one spec.
struct Budget(usize);

impl Budget {
    /// Replaces the placeholders for which `value` has a value. A text with an unknown one stays as it is: it was
    /// refused when the service was created, unless it came from a label.
    fn fill<'a>(
        &mut self,
        texts: impl Iterator<Item = &'a mut String>,
        value: &Values<'_>,
    ) -> Result<(), TooLarge> {
        for text in texts.filter(|text| text.contains(OPEN)) {
            let Ok(pieces) = pieces(text) else { continue };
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

/// The container that `task` would have if it were made from the service's present spec; `None`: that spec's own.
///
/// `node` fills in the volumes of a task that has its node from the start. Its other placeholders stay for [`for_node`].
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
    let (mut made, mut budget) = (spec.clone(), Budget(VALUES_BYTES_MAX));
    let of_task = |it: Placeholder<'_>| it.of_task(service, task);
    budget.fill(texts_mut(&mut made), &of_task)?;
    budget.fill(volume_texts_mut(&mut made, false), &of_task)?;
    budget.fill(volume_texts_mut(&mut made, true), &|it| it.of_node(node?))?;
    Ok(Some(made))
}

/// Fills in the values that are known once a task has its node; `None`: there is nothing to fill in.
///
/// # Errors
/// The values have more than 4 MiB.
pub fn for_node(spec: &ContainerSpec, node: &Node) -> Result<Option<ContainerSpec>, TooLarge> {
    if !texts(spec).any(|text| text.contains(OPEN)) {
        return Ok(None);
    }
    let mut made = spec.clone();
    Budget(NODE_VALUES_BYTES_MAX).fill(texts_mut(&mut made), &|it| it.of_node(node))?;
    Ok(Some(made))
}

/// The most bytes that [`remade`] and [`for_node`] add to a task of `spec`; `None`: it has no placeholders.
///
/// # Errors
/// That is more than [`VALUES_BYTES_MAX`].
pub fn added_bytes(spec: &ServiceSpec) -> Result<Option<usize>, TooLarge> {
    if !has_placeholders(&spec.task.container) {
        return Ok(None);
    }
    let (mut made, mut budget) = (spec.task.container.clone(), Budget(VALUES_BYTES_MAX));
    // The value of a label can bring placeholders of `.Node` along, which the second round fills in.
    for of_node in [false, true] {
        let value = |it: Placeholder<'_>| (it.is_of_node() == of_node).then(|| it.longest(spec));
        budget.fill(texts_mut(&mut made), &value)?;
        budget.fill(volume_texts_mut(&mut made, false), &value)?;
    }
    Ok(Some(VALUES_BYTES_MAX - budget.0))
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
/// Describes the first placeholder that is unknown, or that refers to the node in a volume although the service is
/// not global.
pub fn example(spec: &ContainerSpec, is_global: bool) -> Result<Option<ContainerSpec>, String> {
    spec.mounts.iter().try_for_each(|mount| check_volume(mount, is_global))?;
    if !has_placeholders(spec) {
        return Ok(None);
    }
    texts(spec).try_for_each(|text| pieces(text).map(drop)).map_err(|err| err.to_string())?;
    let (mut example, mut budget) = (spec.clone(), Budget(VALUES_BYTES_MAX));
    let one = |_: Placeholder<'_>| Some("1".to_owned());
    budget.fill(texts_mut(&mut example), &one).map_err(|err| err.to_string())?;
    let of_node = |it: Placeholder<'_>| one(it).filter(|_| it.is_of_node());
    budget.fill(volume_texts_mut(&mut example, false), &of_node).map_err(|err| err.to_string())?;
    Ok(Some(example))
}

/// An option may hold a password, so an error quotes only its key.
fn check_volume(mount: &Mount, is_global: bool) -> Result<(), String> {
    let MountKind::Volume { name, options, labels, .. } = &mount.kind else { return Ok(()) };
    // How many volumes a text needs: one, one for each slot, one for each task.
    let grain = |text: &str| {
        let (mut finest, mut of_node) = (0, false);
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
    if of_node && !is_global {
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

fn has_placeholders(spec: &ContainerSpec) -> bool {
    texts(spec).chain(volume_settings(spec)).any(|text| text.contains(OPEN))
}

/// The values of the volumes' options and labels, and their names if asked for. [`for_node`] leaves options and labels
/// alone, because it is a rule of the store, which is frozen.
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
        assert_eq!(remade(&service, &task, None), Ok(Some(with(":/export/3"))));
        assert!(example(&with("{{.Task.Slot}}"), false).unwrap_err().contains("share a volume"));
        assert!(!example(&with("pass{{word"), false).unwrap_err().contains("word"));
        assert!(example(&with("{{.Task.Slots}}"), false).unwrap_err().contains("not a valid"));
        assert!(
            example(&with("{{.Node.ID}}"), false).unwrap_err().contains("can't depend on .Node")
        );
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
        let (task, long) = (crate::testing::task(crate::TaskId::from_bits(1)), "x".repeat(400_000));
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
                expected.map(str::to_owned).map_err(|it| UnknownPlaceholder(it.to_owned()));
            let mut made = text.to_owned();
            Budget(100).fill([&mut made].into_iter(), &value).unwrap();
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
