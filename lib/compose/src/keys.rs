//! Shoal's own Compose keys. The loader recognizes them from these tables, and `schema` exports
//! them for editors. Enum values and nested keys come from the types that the values are parsed
//! into.

use Shape::{Either, Flag, List, Named, Object, Settings, Value, Words};
use shoal_wire::Word;
use shoal_wire::docker::autoscale;
use shoal_wire::docker::route::{OPTIONS, RouteProtocol, RouteTls};
use shoal_wire::docker::settings::{Judge, OnPartition, Overlap, Rebalance, Together};
use shoal_wire::docker::volume_policy::{BACKUP_KEYS, COPY_KEYS, SNAPSHOT_KEYS};
use shoal_wire::v1::stack::Dialect;

/// One key of a mapping.
pub(crate) struct Key {
    pub(crate) name: &'static str,
    pub(crate) shape: Shape,
    /// The description that an editor shows for the key.
    pub(crate) about: &'static str,
}

/// What the value of a key looks like.
#[derive(Clone, Copy)]
pub(crate) enum Shape {
    /// A single value.
    Value,
    Flag,
    Words(fn() -> Vec<&'static str>),
    List(&'static Shape),
    /// A mapping whose keys the user chooses.
    Named(&'static Shape),
    /// A mapping with these keys.
    Object(&'static [Key]),
    /// Either the main key's value alone, or a mapping of the main key and others. The keys may be
    /// written with `-` or `_`.
    Settings(&'static str, fn() -> Vec<(&'static str, Shape)>),
    Either(&'static [Shape]),
}

pub(crate) const TARGETS: &str = "x-targets";

pub(crate) const TOP: &[Key] = &[
    key(
        "x-dialect",
        Words(words::<Dialect>),
        "The compatibility mode: whether Compose's or Swarm's defaults apply to omitted settings.",
    ),
    key(
        "x-paths",
        Named(&Words(|| PATH_KINDS.to_vec())),
        "Whether each relative bind mount is uploaded, stored in a volume, or a path on the \
         server.",
    ),
    key(TARGETS, Named(&Object(TARGET)), "Where the project runs, such as production and staging."),
];

const TARGET: &[Key] = &[
    key("cluster", Value, "The name of one of your contexts, or the host that it points to."),
    key("stack", Value, "The name of the stack. The default is that of the project."),
    key("env_file", Value, "The file to read variables from instead of .env."),
    key("default", Flag, "Whether this target is used when --target is not given."),
];

pub(crate) const SERVICE: &[Key] = &[
    key(
        "x-apart",
        List(&Value),
        "Anti-affinity: the services that its tasks never share a node with.",
    ),
    key("x-near", List(&Value), "Affinity: the services that each task must run near."),
    key("x-rebalance", Words(words::<Rebalance>), "Whether tasks are rebalanced across the nodes."),
    key("x-rebalance-after", Value, "How long a node must be stable before tasks move to it."),
    key("x-replica-group", Either(&[Value, Flag]), "The name of its replica group, or false."),
    key(
        "x-routes",
        List(&Settings("host", route)),
        "Host names that are routed to this service, with HTTPS.",
    ),
    key("x-secret-env", Either(&[Named(&Value), List(&Value)]), "Variables from secrets."),
    key(
        "x-together",
        Words(words::<Together>),
        "Co-location: which tasks of the stack it shares a node with.",
    ),
];

/// The service keys that may also appear under `deploy`.
pub(crate) const DEPLOY: &[Key] = &[
    key("x-autoscale", Settings("replicas", || listed(autoscale::KEYS)), "Scales with the load."),
    key(
        "x-drain-timeout",
        Value,
        "Connection draining: how long a stopping task may take to finish its requests.",
    ),
    key("x-follow-image", Value, "Automatic image updates: how often to check the image's tag."),
    key(
        "x-judge",
        Either(&[Words(words::<Judge>), Flag]),
        "Release analysis: whether failing requests roll a release back.",
    ),
    key("x-promote-after", Value, "The time after which a healthy canary is promoted."),
    key(
        "x-schedule",
        Either(&[Value, Object(SCHEDULE)]),
        "Runs the service as a job on this schedule.",
    ),
];

const SCHEDULE: &[Key] = &[
    key("cron", Value, "A five-field cron expression, @daily or @every 90s."),
    key("time_zone", Value, "Such as Europe/Berlin. The default is UTC."),
    key("overlap", Words(words::<Overlap>), "What happens if the last run has not ended."),
];

/// The keys of a service that mean the same as a label: `x-NAME` is `shoal.NAME`.
pub(crate) const SERVICE_LABELS: &[Key] = &[
    key("x-cloud-metadata", Flag, "Lets the tasks reach the cloud's metadata service."),
    key(
        "x-down-limit",
        Value,
        "The node timeout: how long a node may be unreachable before its tasks are replaced.",
    ),
    key(
        "x-liveness",
        Settings("check", || listed("interval, timeout, retries or start-period")),
        "Restarts a task that fails this check: http:PORT/PATH, tcp:PORT or cmd:COMMAND.",
    ),
    key(
        "x-on-partition",
        Words(words::<OnPartition>),
        "What a node does with these tasks when it loses contact with the managers.",
    ),
    key(
        "x-readiness",
        Settings("check", || listed("interval, timeout or retries")),
        "A task gets traffic while it passes this check: http:PORT/PATH, tcp:PORT or cmd:COMMAND.",
    ),
    key("x-sticky", Value, "A client's connections go to one task until it is idle this long."),
    key("x-update-deadline", Value, "An update without progress for this long has failed."),
];

/// The keys of a secret or a config. These are also equivalent to labels.
pub(crate) const SECRET: &[Key] =
    &[key("x-on-change", Value, "How tasks get new data: restart, signal=NAME or none.")];

pub(crate) const VOLUME: &[Key] = &[
    key(
        "x-apart",
        Flag,
        "Makes the volume independent: it need not be crash-consistent with the task's other \
         volumes.",
    ),
    key("x-backup", Settings("to", || listed(BACKUP_KEYS)), "Backups to a restic repository."),
    key("x-copies", Settings("count", || listed(COPY_KEYS)), "Standby copies on other nodes."),
    key("x-one-writer", Flag, "Whether a second task that would write it is refused."),
    key(
        "x-shared",
        Either(&[Flag, Words(|| vec!["one-writer", "many-writers"])]),
        "All nodes reach its storage.",
    ),
    key("x-snapshots", Settings("size", || listed(SNAPSHOT_KEYS)), "Keeps it on btrfs."),
];

/// The keys of a bind in its long form.
pub(crate) const MOUNT: &[Key] = &[
    key("x-create", Flag, "Lets the first deployment create the source directory."),
    key("x-one-writer", Flag, "Set to false if several tasks may safely write the data."),
    key("x-shared", Flag, "The source is the same on all nodes."),
];

pub(crate) const PATH_KINDS: [&str; 3] = ["files", "data", "host"];

/// The keys of a route that take a list, and the option that each item sets.
pub(crate) const ROUTE_LISTS: [(&str, &str); 7] = [
    ("allow", "allow"),
    ("auth_headers", "auth-header"),
    ("cors", "cors"),
    ("cors_methods", "cors-method"),
    ("cors_headers", "cors-header"),
    ("cors_expose", "cors-expose"),
    ("error_statuses", "error-status"),
];

const fn key(name: &'static str, shape: Shape, about: &'static str) -> Key {
    Key { name, shape, about }
}

fn words<T: Word>() -> Vec<&'static str> {
    T::ALL.iter().map(|(word, _)| *word).collect()
}

/// Splits a list such as `a, b or c` into keys, each of which takes a single value.
fn listed(keys: &'static str) -> Vec<(&'static str, Shape)> {
    keys.split(", ").flat_map(|part| part.split(" or ")).map(|key| (key, Value)).collect()
}

/// Returns the keys of a route, with their shapes. If a name is listed twice, the later entry wins.
fn route() -> Vec<(&'static str, Shape)> {
    const SEVERAL: Shape = Either(&[Value, List(&Value)]);
    const OWN: &[(&str, Shape)] = &[
        ("path", Value),
        ("port", Value),
        ("headers", Named(&Value)),
        ("request_headers", Named(&Value)),
        ("protocol", Words(words::<RouteProtocol>)),
        ("tls", Either(&[Words(words::<RouteTls>), Flag])),
    ];
    let options = OPTIONS.into_iter().map(|option| (option, Value));
    options.chain(ROUTE_LISTS.map(|(key, _)| (key, SEVERAL))).chain(OWN.iter().copied()).collect()
}
