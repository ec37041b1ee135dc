//! Recognises the servers of well-known databases by the directories in which their images keep
//! data. Running two of them on the same files is never intended, whichever client requests it.

use shoal_model::ServiceSpec;
use shoal_model::image::reference::split_tag;
use shoal_model::spec::{Mount, MountKind};

const DATA_DIRECTORIES: [&str; 7] = [
    "/var/lib/postgresql",
    "/var/lib/postgresql/data",
    "/var/lib/mysql",
    "/bitnami/postgresql",
    "/bitnami/mysql",
    "/bitnami/mariadb",
    "/bitnami/mongodb",
];
/// Images whose data directory has a name that other programs use too.
const DIRECTORIES_OF_IMAGES: [(&str, &str); 3] =
    [("mongo", "/data/db"), ("redis", "/data"), ("valkey", "/data")];
const SERVERS: [&str; 6] =
    ["postgres", "mysqld", "mariadbd", "mongod", "redis-server", "valkey-server"];

/// A database on a volume or a path. Two equal values refer to the same files.
#[derive(PartialEq, Eq)]
pub(crate) struct Database<'a> {
    /// The last component of the image name. A backup tool has the same mount as the server, but a
    /// different image or command.
    image: &'a str,
    subpath: &'a str,
    /// PostgreSQL's variable for a directory inside of the mount.
    pgdata: &'a str,
}

impl<'a> Database<'a> {
    /// Returns the database that each task of the service would serve from a mount selected by
    /// `is_meant`.
    pub(crate) fn of(spec: &'a ServiceSpec, is_meant: impl Fn(&Mount) -> bool) -> Option<Self> {
        let container = &spec.task.container;
        let image = split_tag(container.image.split('@').next()?).0.rsplit('/').next()?;
        let program = container.command.iter().chain(&container.args).find(|it| !it.is_empty());
        let is_server = spec.job.is_none()
            && program.is_none_or(|word| word.starts_with('-') || SERVERS.contains(&word.as_str()));
        let mount = container.mounts.iter().find(|mount| {
            let directory = mount.target.trim_end_matches('/');
            (DATA_DIRECTORIES.contains(&directory)
                || DIRECTORIES_OF_IMAGES.contains(&(image, directory)))
                && !mount.read_only
                && is_meant(mount)
        })?;
        let subpath = mount.options.subpath.as_str();
        let pgdata = container.env.iter().find_map(|it| it.strip_prefix("PGDATA=")).unwrap_or("");
        let has_placeholder = subpath.contains("{{") || pgdata.contains("{{");
        (is_server && !has_placeholder).then_some(Self { image, subpath, pgdata })
    }
}

/// Whether the service is a recognised database server. One with another command, such as Patroni
/// or a wrapper script, counts too if it writes a directory that only databases use.
pub fn is_database(spec: &ServiceSpec) -> bool {
    let mut mounts = spec.task.container.mounts.iter().filter(|mount| !mount.read_only);
    mounts.any(|mount| is_data_directory(&mount.target)) || Database::of(spec, |_| true).is_some()
}

/// Whether the service is a recognised database server whose files are in this volume.
pub(crate) fn serves_volume(spec: &ServiceSpec, volume: &str) -> bool {
    let is_meant =
        |it: &Mount| matches!(&it.kind, MountKind::Volume { name, .. } if name == volume);
    Database::of(spec, is_meant).is_some()
}

/// Whether only databases keep their files at this path of a container.
pub fn is_data_directory(target: &str) -> bool {
    DATA_DIRECTORIES.contains(&target.trim_end_matches('/'))
}
