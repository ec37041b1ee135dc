//! Volumes, secrets and configs, and how a service mounts them.

use crate::error::Result;
use crate::fields::{Fields, Section, each, word};
use crate::filled::Origin;
use crate::host_paths;
use crate::networks::identity;
use crate::node::{Files, Node, unreadable};
use crate::read;
use crate::stack::Namespace;
use crate::supply::VariableSources;
use crate::{keys, label_keys, volume_policy};
use shoal_model::secret::SecretKind;
use shoal_model::spec::mount::is_tmpfs_flag;
use shoal_model::volume::sharing;
use shoal_wire::Word as _;
use shoal_wire::docker::labels::HasSettings as _;
use shoal_wire::docker::mount::{BindOptions, Mount, MountType, Propagation, VolumeOptions};
use shoal_wire::docker::secret::SecretSpec;
use shoal_wire::docker::task_spec::{FileReference, FileTarget};
use shoal_wire::docker::value::Driver;
use shoal_wire::docker::volume_policy::VolumePolicy;
use shoal_wire::v1::variables::VariableState;
use std::collections::BTreeMap;
use std::path::PathBuf;

const DOCKER_SOCKET: &str = "/var/run/docker.sock";

/// A volume as the file declares it.
pub(crate) struct DeclaredVolume {
    /// Its name in the cluster.
    pub(crate) name: String,
    /// The options of its mounts.
    pub(crate) options: VolumeOptions,
    pub(crate) policy: VolumePolicy,
}

pub(crate) type Volumes<'a> = Section<'a, DeclaredVolume>;

pub(crate) fn volume(key: &str, node: &Node, stack: Namespace<'_>) -> Result<DeclaredVolume> {
    let mut fields = Fields::of(node)?;
    let (name, is_external) = identity(&mut fields, key, stack)?;
    let driver = fields.read("driver", read::text);
    let mut options = VolumeOptions::default();
    if is_external {
        fields.disregard("driver_opts labels", "the volume is external");
    } else {
        options.labels = stack.labelled(fields.read("labels", read::pairs));
        options.driver_config.options = fields.read("driver_opts", read::pairs);
    }
    // An external volume keeps any driver other than `local`. Without the driver, a node that lacks
    // the volume would create a local volume instead, with different data.
    if !is_external || driver != "local" {
        options.driver_config.name = driver;
    }
    if let Some(writers) = fields.read("x-shared", volume_policy::shared) {
        options.labels.insert(sharing::LABEL.to_owned(), writers.to_owned());
    }
    let policy = volume_policy::policy(&mut fields);
    fields.done();
    Ok(DeclaredVolume { name, options, policy })
}

/// The mounts of a service.
pub(crate) fn mounts(
    service: &mut Fields<'_>,
    volumes: &Volumes<'_>,
    files: &Files<'_>,
) -> Vec<Mount> {
    let mut all = each(service.items("volumes"), |node| Ok((node, mount(node, volumes, files)?)));
    all.extend(each(service.items("tmpfs"), |node| Ok((node, tmpfs(node)?))));
    let socket = service.with("use_api_socket", |node| {
        if !read::flag(node)? {
            return Ok(None);
        }
        node.warn("the task gets the API socket of its node, but not your registry credentials");
        let bind = [("type", "bind"), ("source", DOCKER_SOCKET), ("target", DOCKER_SOCKET)];
        Ok(Some((node, mount(&node.with_texts(&bind), volumes, files)?)))
    });
    all.extend(socket.flatten());
    last_of_each_target(all, |mount| PathBuf::from(&mount.target))
}

/// Keeps only the last item for each target, as Compose does.
fn last_of_each_target<T>(all: Vec<(&Node, T)>, target: impl Fn(&T) -> PathBuf) -> Vec<T> {
    let last: BTreeMap<_, _> = all.iter().enumerate().map(|(at, it)| (target(&it.1), at)).collect();
    let stays = |(at, (node, item)): (usize, (&Node, T))| {
        let target = target(&item);
        if last.get(&target) != Some(&at) {
            node.warn(format!(
                "a later item for the target `{}` replaces this one",
                target.display()
            ));
            return None;
        }
        Some(item)
    };
    all.into_iter().enumerate().filter_map(stays).collect()
}

fn mount(node: &Node, volumes: &Volumes<'_>, files: &Files<'_>) -> Result<Mount> {
    use MountType::{Bind, Image, Tmpfs, Volume};
    let mut fields = Fields::of(node)?;
    let read_only = fields.read("read_only", read::flag);
    let consistency = fields.read("consistency", read::text);
    let kind =
        word(fields.required("type", node)?, &[Volume, Bind, Tmpfs, Image])?.unwrap_or(Volume);
    let target = target(fields.required("target", node)?)?;
    let mut mount = Mount { kind: Some(kind), target, read_only, consistency, ..Mount::default() };
    match kind {
        Bind => {
            mount.source = read::text(fields.required("source", node)?)?;
            mount.bind_options = fields.inner("bind", bind_options);
            // These keys are only validated here. They are applied later, because their effect
            // depends on the other services.
            fields.read(host_paths::SHARED, read::flag);
            fields.read(host_paths::CREATE, read::flag);
            if fields.read(host_paths::ONE_WRITER, read::flag) {
                node.refuse("only a named volume can have `x-one-writer: true`: leave the key out");
            }
        }
        Image => {
            mount.source = read::text(fields.required("source", node)?)?;
            mount.image_options.subpath =
                fields.inner("image", |it| it.read("subpath", read::text));
        }
        Tmpfs => fields.inner("tmpfs", |tmpfs| {
            mount.tmpfs_options.size_bytes = tmpfs.read("size", read::bytes);
            mount.tmpfs_options.mode = tmpfs.read("mode", read::mode);
        }),
        Volume => {
            if let Some(key) = fields.text("source").filter(|key| !key.is_empty()) {
                let declared = volumes.find(key, node)?;
                files.spend_on(&(&declared.options, &declared.policy), node)?;
                mount.source.clone_from(&declared.name);
                mount.volume_options.clone_from(&declared.options);
            }
            fields.inner("volume", |volume| {
                mount.volume_options.no_copy = volume.read("nocopy", read::flag);
                mount.volume_options.subpath = volume.read("subpath", read::text);
                mount.volume_options.labels.extend(volume.read("labels", read::pairs));
            });
        }
    }
    for other in ["source", "bind", "volume", "tmpfs", "image"] {
        let why = format!("a mount of type `{kind}` ignores `{other}` and its options");
        // Don't warn about a `bind` that only has `selinux`: the short syntax puts `:z` there even
        // for a volume.
        let is_only_label =
            |node: &Node| node.get("selinux").is_some() && node.children().len() == 1;
        fields.take(other).filter(|node| !is_only_label(node)).inspect(|node| node.warn(why));
    }
    fields.done();
    Ok(mount)
}

fn bind_options(bind: &mut Fields<'_>) -> BindOptions {
    // `selinux` is accepted and ignored. The SELinux label only lets the container read the files,
    // which it can do without one.
    bind.take("selinux");
    let recursive = bind.word("recursive", &["enabled", "disabled", "writable", "readonly"]);
    let propagations: Vec<_> = Propagation::ALL.iter().map(|(_, it)| *it).collect();
    BindOptions {
        propagation: bind.word("propagation", &propagations),
        create_mountpoint: bind.read("create_host_path", read::flag),
        non_recursive: recursive == Some("disabled"),
        read_only_non_recursive: recursive == Some("writable"),
        read_only_force_recursive: recursive == Some("readonly"),
    }
}

fn target(node: &Node) -> Result<String> {
    match node.text()? {
        path if path.starts_with('/') => Ok(path.to_owned()),
        _ => Err(node.expected("an absolute path in the container")),
    }
}

/// Parses a tmpfs mount of the form `PATH[:OPTION,…]`.
fn tmpfs(node: &Node) -> Result<Mount> {
    let (path, options) = node.text()?.split_once(':').unwrap_or((node.text()?, ""));
    let target = target(&node.with_text(path))?;
    let mut mount = Mount { kind: Some(MountType::Tmpfs), target, ..Mount::default() };
    let tmpfs = &mut mount.tmpfs_options;
    for option in options.split_terminator(',') {
        match option.split_once('=').unwrap_or((option, "")) {
            // Every tmpfs has these options anyway.
            ("rw" | "noexec" | "nosuid" | "nodev" | "defaults", "") => {}
            ("ro", "") => mount.read_only = true,
            ("size", size) if !size.ends_with('%') => {
                tmpfs.size_bytes = read::bytes(&node.with_text(size))?
            }
            ("mode", mode) => tmpfs.mode = read::mode(&node.with_text(mode))?,
            _ if is_tmpfs_flag(option) => {
                tmpfs.options.push(option.splitn(2, '=').map(str::to_owned).collect())
            }
            _ => node.warn(format!("the option `{option}` is not supported, and has no effect")),
        }
    }
    Ok(mount)
}

/// A secret or config as the file declares it. Its data is read only if it is needed.
pub(crate) struct Declared<'a> {
    pub(crate) name: String,
    pub(crate) node: &'a Node,
    /// The spec without its data, or `None` for an external secret or config.
    pub(crate) spec: Option<SecretSpec>,
}

impl<'a> Declared<'a> {
    pub(crate) fn of(key: &str, node: &'a Node, stack: Namespace<'_>) -> Result<Self> {
        let mut fields = Fields::of(node)?;
        let (name, is_external) = identity(&mut fields, key, stack)?;
        if is_external {
            let keys =
                "file environment content labels template_driver driver driver_opts x-on-change";
            fields.disregard(keys, "it is external");
            fields.done();
            return Ok(Self { name, node, spec: None });
        }
        if let Some(driver) = fields.take("driver") {
            return Err(driver
                .error("Shoal has no driver plugins: use `file`, `environment` or `external`"));
        }
        fields.disregard("driver_opts", "no driver is used");
        let sources = ["file", "environment", "content"].map(|key| fields.take(key));
        let templating = |name: &str| Driver { name: name.to_owned(), ..Driver::default() };
        let mut spec = SecretSpec {
            name: name.clone(),
            labels: stack.labelled(fields.read("labels", read::pairs)),
            templating: fields.word("template_driver", &["golang"]).map(templating),
            ..SecretSpec::default()
        };
        let spec_with = |labels| SecretSpec { labels, ..SecretSpec::default() };
        label_keys::add(&mut spec.labels, &mut fields, keys::SECRET, spec_with);
        fields.done();
        spec.labels_to_settings().map_err(|err| node.error(err))?;
        sources.iter().flatten().try_for_each(|source| source.text().map(drop))?;
        // A standalone text may give no source, because `content` is removed from secrets in the
        // file that is stored with a stack's version.
        let count = sources.iter().flatten().count();
        if count > 1 || (count == 0 && !node.is_standalone()) {
            return Err(
                node.error("expected one of `file`, `environment`, `content` and `external`")
            );
        }
        Ok(Self { name, node, spec: Some(spec) })
    }

    /// Whether the data is unavailable here, so that the cluster must keep its existing data. Warns
    /// about a source that is not read.
    pub(crate) fn keeps_data(&self) -> bool {
        let keeps = self.node.is_standalone() && self.node.get("content").is_none();
        let source = self.node.get("file").or(self.node.get("environment"));
        if let Some(source) = source.filter(|_| keeps) {
            source.warn(format!(
                "this source is not read when a Compose file is deployed without its project \
                 directory, so `{}` keeps its current data",
                self.name
            ));
        }
        keeps
    }

    /// Whether the cluster has this secret, and this computer lacks the inputs from which its data
    /// is built.
    pub(crate) fn lacks_inputs(&self, sources: &VariableSources<'_>, files: &Files<'_>) -> bool {
        let supply = sources.supply.filter(|supply| supply.stored.secrets.contains(&self.name));
        let Some(supply) = supply else { return false };
        if let Some(path) = self.node.get("file").and_then(|file| file.path().ok()) {
            return match files.bytes(&path) {
                Ok(_) => supply.prefers_stored && sources.origin_of(&path) == Origin::Local,
                Err(err) => err.kind() == std::io::ErrorKind::NotFound,
            };
        }
        let Some(text) = self.node.secret_text() else {
            return self.node.get("environment").is_some();
        };
        let is_new = |origin| {
            let mut given = text.shown.iter().filter(|it| it.origin == origin);
            given.any(|it| sources.stored.get(&it.key) != Some(&Some(it.value.as_str())))
        };
        // A known variable that is empty here counts as missing, because a CI service sets a
        // variable to the empty string if it lacks the value.
        let is_emptied = text.shown.iter().chain(&text.tested).any(|it| {
            let is_known = sources.stored.get(&it.key) == Some(&None);
            matches!(it.origin, Origin::Environment | Origin::Local)
                && it.value.is_empty()
                && is_known
        });
        // If this computer gives the secret a new value, an unset variable that the cluster has
        // never seen counts as optional, and not as missing.
        let is_given = is_new(Origin::Local) || is_new(Origin::Environment);
        let lacks =
            text.has(Origin::Hidden) || is_emptied || (text.has(Origin::Unset) && !is_given);
        let mut unused =
            supply.stored.variables.iter().filter(|it| it.state == VariableState::Unused);
        let has_news = is_given || unused.any(|new| text.shown.iter().any(|it| it.key == new.key));
        if lacks && has_news {
            self.node.warn(
                "some of its variables have no value in this deployment, so its current data is \
                 kept unchanged",
            );
        }
        lacks || (supply.prefers_stored && is_new(Origin::Local))
    }

    pub(crate) fn data(&self, files: &Files<'_>) -> Result<Vec<u8>> {
        if let Some(file) = self.node.get("file") {
            let path = file.path()?;
            return files.bytes(&path).map_err(|err| unreadable(Some(file), &path, err));
        }
        if let Some(hidden) = self.node.secret_text().and_then(|it| it.first_of(Origin::Hidden)) {
            return Err(self.node.error(format!(
                "only secrets use the variable {}, so the cluster does not interpolate it \
                 anywhere else: set its value in the environment or in `.env`",
                hidden.key.name
            )));
        }
        let text = match self.node.get("environment") {
            Some(variable) => {
                let name = variable.text()?;
                let unset = || variable.error(format!("the variable {name} is not set"));
                variable.source.variables.get(name).ok_or_else(unset)?.text.as_str()
            }
            None => self
                .node
                .text_at("content")
                .ok_or_else(|| self.node.error("an external secret or config can't be read"))?,
        };
        files.spend(text.len()).map_err(|err| self.node.error(err))?;
        Ok(text.into())
    }
}

/// The secrets or configs of a service, in Docker's order, and without their ids.
pub(crate) fn references(
    nodes: &[Node],
    kind: SecretKind,
    known: &Section<'_, Declared<'_>>,
) -> Vec<FileReference> {
    let owner = |node: &Node| match node.text()? {
        "" => Ok(0),
        _ => read::count(node),
    };
    let all = each(nodes, |node| {
        let mut fields = Fields::of(node)?;
        let key = fields.required("source", node)?.text()?;
        let usual =
            FileTarget::named(fields.text("target").filter(|text| !text.is_empty()).unwrap_or(key));
        let file = FileTarget {
            uid: fields.read("uid", owner).to_string(),
            gid: fields.read("gid", owner).to_string(),
            mode: fields.with("mode", read::mode).unwrap_or(usual.mode),
            ..usual
        };
        fields.done();
        let name = known.find(key, node)?.name.clone();
        Ok((node, FileReference { name, file, ..FileReference::default() }))
    });
    let mut all = last_of_each_target(all, |used| kind.path_of(&used.file.name).into());
    all.sort_by(|a, b| a.name.cmp(&b.name));
    all
}
