//! Binds with a relative source. See docs/reference/bind-mounts.md.
//!
//! [`Project::bound_paths`] lists these paths. The caller inspects its disk, and calls
//! [`Project::settle`] to say how each path is handled. The conversion then replaces the bind
//! mounts of those paths.

use crate::extensions::{DIALECT, PATHS};
use crate::fields::word;
use crate::host_paths;
use crate::keys::PATH_KINDS;
use crate::load::Project;
use crate::mounts::{self, Volumes};
use crate::node::{Body, Node};
use crate::path_names::{self, PathSource};
use crate::read;
use crate::stack::Namespace;
use shoal_model::storage::uploaded_mount::{PATH_LABEL, repository, repository_of, volume_key};
use shoal_wire::docker::mount::{Mount, MountType};
use shoal_wire::v1::stack::{Dialect, StackBasis};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Maximum number of paths. The limit is needed because each path is compared with every other.
const PATHS_MAX: usize = 500;

/// The kinds that `x-paths` can declare for a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathKind {
    Files,
    Data,
    /// The path exists on the nodes, at the same absolute path as on this machine.
    Host,
}

/// A relative path that services bind.
#[derive(Debug, Clone, Default)]
pub struct BoundPath {
    /// `.`, `./a/b`, `../a` or `~/a`.
    pub name: String,
    /// The absolute path on this machine.
    pub local: PathBuf,
    /// Its first mount, as `FILE:LINE`.
    pub place: String,
    /// Whether any mount of this path is writable.
    pub is_writable: bool,
    /// The subpaths that no container sees, because other mounts cover them.
    pub covered: BTreeSet<PathBuf>,
}

impl Project<'_> {
    /// Whether the files are read with Compose's defaults, under which relative bind mounts can be
    /// uploaded. Otherwise every bind mount is a path on the server.
    pub fn travels(&self, basis: &StackBasis) -> bool {
        let named = self.root.text_at(DIALECT).and_then(|text| text.parse::<Dialect>().ok());
        named.unwrap_or(basis.dialect) == Dialect::Compose
    }

    /// Returns the relative paths that the enabled services bind, with inner paths before the paths
    /// that contain them.
    pub fn bound_paths(&self) -> Vec<BoundPath> {
        let mut all = BTreeMap::<String, BoundPath>::new();
        for service in self.root.get("services").map(Node::children).unwrap_or_default() {
            let mounts = mounts_of(service);
            let named = mounts.iter().filter_map(|mount| Some((self.name_of(mount)?, *mount)));
            for (count, (name, mount)) in named.enumerate() {
                if count.max(all.len()) >= PATHS_MAX {
                    mount.refuse(format!(
                        "a stack must have fewer than {PATHS_MAX} bind mounts with relative paths"
                    ));
                    break;
                }
                let covered = covered(mount, &mounts);
                let path = all.entry(name.clone()).or_insert_with(|| BoundPath {
                    name,
                    local: mount.text_at("source").unwrap_or_default().into(),
                    place: mount.place(),
                    is_writable: false,
                    covered: covered.clone(),
                });
                path.is_writable |=
                    !matches!(mount.get("read_only").map(read::flag), Some(Ok(true)));
                path.covered.retain(|inner| covered.contains(inner));
            }
        }
        let mut all: Vec<_> = all.into_values().collect();
        all.sort_by(|one, other| other.local.cmp(&one.local));
        all
    }

    /// Returns the kinds that the files declare for paths, keyed by path name. Errors are reported
    /// later, by the conversion.
    pub fn stated_kinds(&self) -> BTreeMap<String, PathKind> {
        let entries = self.root.get(PATHS).and_then(|all| all.reported(all.entries()));
        let kinds = entries.unwrap_or_default().into_iter().filter_map(|(path, node)| {
            if path.starts_with('/') {
                node.refuse(
                    "an absolute path is always a path on the server: write a relative one",
                );
            }
            let kind = match node.reported(word(node, &PATH_KINDS))?? {
                "files" => PathKind::Files,
                "data" => PathKind::Data,
                _ => PathKind::Host,
            };
            Some((path_names::normal(path), kind))
        });
        kinds.collect()
    }

    /// Returns how the path is currently handled in `stack`. It also counts as a data directory if
    /// the files declare its volume.
    pub fn remembered(&self, stack: &str, basis: &StackBasis, path: &str) -> Option<PathSource> {
        let key = volume_key(path);
        let volume = Namespace(stack).scoped(&key);
        let images = repository(stack, path);
        let known = basis.path_sources.iter().find_map(|source| {
            if repository_of(source) == Some(images.as_str()) {
                return Some(PathSource::Files(source.clone()));
            }
            (*source == volume).then_some(PathSource::Data)
        });
        let declared = self.root.get("volumes").and_then(|all| all.get(&key));
        known.or(declared.map(|_| PathSource::Data))
    }

    /// Sets how each path is handled, keyed by path name. Paths that are not listed stay bind
    /// mounts.
    pub fn settle(&mut self, paths: BTreeMap<String, PathSource>) {
        self.settled = paths;
    }

    /// Decides the paths without reading the disk: each known path keeps its current kind, and a
    /// new path can only become a data directory.
    pub(crate) fn settle_as_before(&mut self, stack: &str, basis: &StackBasis) {
        let stated = self.stated_kinds();
        let paths = self.bound_paths().into_iter().filter_map(|BoundPath { name, .. }| {
            let source = match (stated.get(&name), self.remembered(stack, basis, &name)) {
                (Some(PathKind::Data), _) => PathSource::Data,
                (Some(PathKind::Host), _) | (Some(PathKind::Files), Some(PathSource::Data)) => {
                    return None;
                }
                (_, before) => before?,
            };
            Some((name, source))
        });
        self.settled = paths.collect();
    }

    /// See [`crate::Stack::guessed_paths`].
    pub(crate) fn guessed_paths(&self) -> Vec<String> {
        let stated = self.stated_kinds();
        let files = self.settled.iter().filter(|(_, source)| **source != PathSource::Data);
        files.map(|(name, _)| name.clone()).filter(|name| !stated.contains_key(name)).collect()
    }

    /// Replaces this machine's absolute paths in `root` by their portable names, for the paths that
    /// `is_chosen` selects.
    pub(crate) fn name_paths(&self, root: &mut Node, is_chosen: impl Fn(&str) -> bool) {
        let services = root.get_mut("services").into_iter().flat_map(Node::children_mut);
        let lists = services.filter_map(|service| service.get_mut("volumes"));
        for mount in lists.flat_map(Node::children_mut) {
            if let Some(name) = self.name_of(mount).filter(|name| is_chosen(name))
                && let Some(source) = mount.get_mut("source")
            {
                source.body = Body::Text(name);
            }
        }
    }

    fn name_of(&self, mount: &Node) -> Option<String> {
        path_names::of_mount(mount, &self.root.source.dir)
    }
}

/// Replaces each bind mount in the `mounts` of `service` whose path the caller has chosen to upload
/// or to keep in a volume.
pub(crate) fn replace(
    project: &Project<'_>,
    stack: Namespace<'_>,
    volumes: &Volumes<'_>,
    service: &Node,
    mounts: &mut Vec<Mount>,
) {
    let nodes = mounts_of(service).into_iter();
    let nodes: BTreeMap<_, _> = nodes.map(|node| (target_of(node), node)).collect();
    let targets: Vec<_> = mounts.iter().map(|mount| PathBuf::from(&mount.target)).collect();
    let mut inner_volumes = Vec::new();
    for mount in mounts.iter_mut().filter(|mount| mount.kind == Some(MountType::Bind)) {
        let own = PathBuf::from(&mount.target);
        let Some(&node) = nodes.get(own.as_path()) else { continue };
        let Some(name) = project.name_of(node) else { continue };
        let plain =
            Mount { target: mount.target.clone(), read_only: mount.read_only, ..Mount::default() };
        *mount = match project.settled.get(&name) {
            Some(PathSource::Files(image)) => {
                Mount { kind: Some(MountType::Image), source: image.clone(), ..plain.clone() }
            }
            Some(PathSource::Data) => volume_mount(&name, stack, volumes, node, plain.clone()),
            None => {
                if node.is_standalone() {
                    node.refuse(format!(
                        "`{name}` is a relative path, but the Compose file is deployed without \
                         its project directory: use `shoal deploy`, or write the absolute path on \
                         the server"
                    ));
                }
                continue;
            }
        };
        if let Some(shared) = node.get(host_paths::SHARED) {
            shared.refuse(
                "it applies only to a path on the servers: use an absolute path as the source",
            );
        }
        if let Some(key) = node.get(host_paths::ONE_WRITER) {
            key.refuse(
                "set this key on the volume that stores the directory; for example, `./a` is \
                 stored in the volume `dir-a`",
            );
        }
        for (inner, place) in data_inside(project, &name) {
            let target = own.join(place);
            let covers = |other: &PathBuf| target.starts_with(other) && !own.starts_with(other);
            if !targets.iter().any(covers) {
                let plain = Mount { target: target.display().to_string(), ..plain.clone() };
                inner_volumes.push(volume_mount(inner, stack, volumes, node, plain));
            }
        }
    }
    mounts.extend(inner_volumes);
}

/// Returns the data directories that a mount of `outer` also contains, with their locations. A
/// mount of the whole project gets none: it is meant for the code, and must not make its service a
/// writer of every database.
fn data_inside<'a>(project: &'a Project<'_>, outer: &str) -> Vec<(&'a str, &'a str)> {
    if Path::new(outer).file_name().is_none() {
        return Vec::new();
    }
    let data = project.settled.iter().filter(|(_, source)| **source == PathSource::Data);
    data.filter_map(|(name, _)| Some((name.as_str(), name.strip_prefix(outer)?.strip_prefix('/')?)))
        .collect()
}

/// Converts `plain` to a mount of the volume for the data directory `path`. The volume is not
/// populated from the image.
fn volume_mount(
    path: &str,
    stack: Namespace<'_>,
    volumes: &Volumes<'_>,
    node: &Node,
    plain: Mount,
) -> Mount {
    let key = volume_key(path);
    let usual = mounts::volume(&key, &node.with(Body::Null), stack).ok();
    let declared = volumes.iter().find(|(known, _)| *known == key).map(|(_, volume)| volume);
    let mut mount = Mount { kind: Some(MountType::Volume), ..plain };
    if let Some(volume) = declared.or(usual.as_ref()) {
        mount.source.clone_from(&volume.name);
        mount.volume_options.clone_from(&volume.options);
    }
    mount.volume_options.no_copy = true;
    mount.volume_options.labels.insert(PATH_LABEL.to_owned(), path.to_owned());
    mount
}

fn mounts_of(service: &Node) -> Vec<&Node> {
    service.get("volumes").map(Node::children).unwrap_or_default()
}

fn target_of(mount: &Node) -> &Path {
    Path::new(mount.text_at("target").unwrap_or_default())
}

fn covered(mount: &Node, all: &[&Node]) -> BTreeSet<PathBuf> {
    let inner = all.iter().filter_map(|other| target_of(other).strip_prefix(target_of(mount)).ok());
    inner.filter(|place| !place.as_os_str().is_empty()).map(Path::to_owned).collect()
}
