//! Converts the merged files to a stack. With Swarm's defaults, the specs are those that `docker
//! stack deploy` creates from the same file, so that either client can take over from the other
//! without replacing a task. Compose's defaults add settings that the file omits.

use crate::aliases::{self, Aliases};
use crate::error::{Error, Result};
use crate::fields::{Fields, Section, word};
use crate::load::{Project, top_level};
use crate::mounts::{self, Declared, Volumes};
use crate::node::{Body, Node};
use crate::report::suggestion;
use crate::stack::{
    Condition, Dependency, LABEL_IMAGE, Namespace, Network, Pull, Secret, Service, Stack,
};
use crate::{
    build, container, deploy, extensions, host_paths, keys, label_keys, lifecycle, networks,
    placement, project_paths, read, routes, targets, together,
};
use shoal_model::image::reference::check_name_or_id;
use shoal_model::secret::SecretKind;
use shoal_model::stack::Dialect;
use shoal_model::volume::policy::SECRET_DEFAULT;
use shoal_wire::docker::labels::HasSettings as _;
use shoal_wire::docker::route::Route;
use shoal_wire::docker::service::ServiceSpec;
use shoal_wire::docker::task_spec::ContainerSpec;
use shoal_wire::docker::value::Base64;
use shoal_wire::go::is_default;
use shoal_wire::v1::stack::{self as wire, StackBasis};
use std::collections::{BTreeMap, BTreeSet};

const SERVICES_MAX: usize = 1_000;

/// Keys of a service that have no effect here, and why.
const DISREGARDED: &[(&str, &str)] = &[
    ("external_links", "a service on a shared network is reachable by its own name"),
    ("mac_address", "each task gets its own address"),
    ("device_cgroup_rules", "list each device under `devices`"),
    (
        "pid ipc uts cgroup cgroupns_mode userns_mode",
        "a task always has the default namespaces of a container",
    ),
    (
        "post_start pre_start pre_stop",
        "services do not support hooks: use the entrypoint, or a job",
    ),
    ("domainname", "put the full name into `hostname`"),
    ("credential_spec isolation", "it only applies to Windows"),
    ("annotations models pull_refresh_after", "services have no such setting"),
];

/// Unsupported service keys that can't be ignored, because the service would get different data,
/// each with a suggested fix.
const REFUSED: &[(&str, &str)] = &[
    ("volumes_from", "define a named volume, and mount it in both services"),
    ("provider", "Shoal has no plugins: run the service from an image"),
];

/// The service keys that are read elsewhere, or that are irrelevant to a deployment: `attach` and
/// `develop` are for `compose up` and `compose watch`.
const NOT_READ_HERE: &str =
    "container_name links env_file label_file extends profiles expose attach develop";

/// Converts the project to the stack `name`. Without `with_data`, the data of secrets and configs
/// is not read, and is left out. `basis` is what the cluster reports about the stack.
///
/// # Errors
/// The error lists every problem in the files, each on a line that begins with `FILE:LINE`.
pub fn convert(
    project: &Project<'_>,
    name: &str,
    basis: &StackBasis,
    with_data: bool,
) -> Result<Stack> {
    project.report.outcome(stack(project, Namespace(name), basis, with_data))
}

fn stack(
    project: &Project<'_>,
    stack: Namespace<'_>,
    basis: &StackBasis,
    with_data: bool,
) -> Result<Stack> {
    let mut top = top_level(&project.root)?;
    let named = top.word(extensions::DIALECT, &[wire::Dialect::Compose, wire::Dialect::Swarm]);
    let dialect = match named.unwrap_or(basis.dialect) {
        wire::Dialect::Swarm => Dialect::Swarm,
        wire::Dialect::Compose => Dialect::Compose,
    };
    top.take(extensions::PATHS);
    // The client has already chosen its target, so `x-targets` is only validated. The project name
    // is passed as empty, because the stack name has replaced it.
    targets::read(top.take(keys::TARGETS).filter(|node| !node.is_standalone()), "");
    let written = top.entries("services");
    if let Some((_, node)) = written.get(SERVICES_MAX) {
        return Err(node.error(format!("a stack has at most {SERVICES_MAX} services")));
    }
    if dialect == Dialect::Compose {
        lifecycle::check(&project.root, &written);
    }
    let declared = |key, node| Declared::of(key, node, stack);
    let mut context = Context {
        project,
        stack,
        dialect,
        with_data,
        aliases: aliases::of_services(&written),
        networks: Section::of("network", top.entries("networks"), |key, node| {
            networks::network(key, node, stack, dialect)
        }),
        volumes: Section::of("volume", top.entries("volumes"), |key, node| {
            mounts::volume(key, node, stack)
        }),
        secrets: Section::of("secret", top.entries("secrets"), declared),
        configs: Section::of("config", top.entries("configs"), declared),
    };
    top.done_at_top();
    let usual =
        networks::network(networks::DEFAULT, &project.root.with(Body::Null), stack, dialect)?;
    context.networks.add_unless_present(networks::DEFAULT, usual);
    let (mut services, private) = services_and_private_networks(&context, written);
    match dialect {
        Dialect::Compose => together::settle(&mut services, basis),
        Dialect::Swarm if named.is_none() && basis.spread => {
            together::warn_of_differences(&services)
        }
        Dialect::Swarm => {}
    }
    let services = in_order(host_paths::with_rules(services, dialect));
    context.warn_of_unused_policies(&services);
    let attached = services.iter().flat_map(|service| &service.spec.task_template.networks);
    let mut targets: BTreeSet<_> = attached.map(|network| network.target.as_str()).collect();
    let all = context.networks.iter().map(|(_, network)| network).chain(&private);
    let networks = all.filter(|network| targets.remove(network.name.as_str())).cloned().collect();
    let mut secrets = context.files(SecretKind::Secret);
    secrets.extend(context.files(SecretKind::Config));
    let disabled = project.disabled.keys().map(|key| stack.service(key)).collect();
    let warnings = project.warnings();
    Ok(Stack {
        name: stack.0.to_owned(),
        dialect: context.dialect,
        networks,
        secrets,
        services,
        disabled,
        guessed_paths: project.guessed_paths(),
        warnings,
        has_ignored_routes: project.report.has_ignored_routes.get(),
    })
}

/// Converts the services, and returns them sorted by name, each with its YAML node. Also returns
/// the private networks created for services with `network_mode: none`.
fn services_and_private_networks<'a>(
    context: &Context<'_>,
    written: Vec<(&'a str, &'a Node)>,
) -> (Vec<(&'a Node, Service)>, Vec<Network>) {
    let (project, stack) = (context.project, context.stack);
    let mut services = BTreeMap::new();
    let mut private = Vec::new();
    for (key, node) in written.into_iter().take_while(|_| !project.report.is_full()) {
        if let Some(own) = networks::private(key, node, stack) {
            if context.networks.iter().any(|(_, declared)| declared.name == own.name) {
                node.refuse(format!(
                    "`network_mode: none` needs the name `{}`: rename that network",
                    own.name
                ));
            }
            private.push(own);
        }
        let Some(service) = node.reported(context.service(key, node)) else { continue };
        if let Some((_, other)) = services.insert(service.name.clone(), (node, service)) {
            node.refuse(format!("the service at {} is also named `{}`", other.place, other.name));
        }
    }
    (services.into_values().collect(), private)
}

/// The objects that services refer to, by their keys in the file.
struct Context<'a> {
    project: &'a Project<'a>,
    stack: Namespace<'a>,
    dialect: Dialect,
    with_data: bool,
    aliases: Aliases<'a>,
    networks: Section<'a, Network>,
    volumes: Volumes<'a>,
    secrets: Section<'a, Declared<'a>>,
    configs: Section<'a, Declared<'a>>,
}

impl Context<'_> {
    fn service(&self, key: &str, node: &Node) -> Result<Service> {
        let mut fields = Fields::of(node)?;
        let name = self.stack.service(key);
        if name != self.stack.scoped(key) {
            node.warn(format!(
                "the service is called `{name}`, and keeps this name in its networks"
            ));
        }
        let named = fields.take("image");
        let build = fields.take("build");
        let image = node.reported(self.image(key, node)).unwrap_or_default();
        let files = &self.project.files;
        let container = container::container(&mut fields, files, self.dialect);
        let mut mounts = mounts::mounts(&mut fields, &self.volumes, files);
        project_paths::replace(self.project, self.stack, &self.volumes, node, &mut mounts);
        let container = ContainerSpec {
            image: image.clone(),
            labels: self.stack.labelled(container.labels),
            mounts,
            secrets: mounts::references(fields.items("secrets"), SecretKind::Secret, &self.secrets),
            configs: mounts::references(fields.items("configs"), SecretKind::Config, &self.configs),
            ..container
        };
        let mut spec = deploy::deployment(&mut fields);
        spec.name.clone_from(&name);
        spec.labels = self.stack.labelled(spec.labels);
        spec.labels.insert(LABEL_IMAGE.to_owned(), image.clone());
        let aliases = self.aliases.get(key).map_or(&[][..], Vec::as_slice);
        let (attached, reach) =
            networks::attachments(&mut fields, key, aliases, &self.networks, self.stack);
        let ports = networks::ports(fields.items("ports"), reach);
        if !ports.is_empty() {
            spec.endpoint_spec.get_or_insert_default().ports = ports;
        }
        spec.task_template.networks = attached;
        spec.task_template.container_spec = container;
        if self.dialect == Dialect::Compose {
            lifecycle::add(&mut spec, node);
        }
        add_labelled_settings(&mut spec, &mut fields, node);
        self.add_routes(&mut spec.shoal.routes, &mut fields);
        self.add_secret_variables(&mut spec, &mut fields);
        self.add_volume_policies(&mut spec);
        placement::add(&mut spec.shoal, &mut fields, self.stack, |key| self.has_service(key));
        files.spend_on(&spec, node)?;
        let pull = fields.with("pull_policy", |node| pull(node, build.is_some()));
        let pull = if named.is_none() { Some(Pull::Build) } else { pull };
        let files = self.with_data.then_some(files);
        if let Some(build) = build.filter(|it| it.is_standalone()) {
            build.disregard(
                "images are not built when a Compose file is deployed without its project \
                 directory",
            );
        }
        let build = build.filter(|it| !it.is_standalone());
        let build = build
            .and_then(|fields| fields.reported(build::build(fields, &image, &self.secrets, files)));
        let dependencies = fields.entries("depends_on").into_iter();
        let dependencies =
            dependencies.filter_map(|(key, it)| it.reported(self.dependency(key, it))?).collect();
        finish(fields);
        extensions::check_open_mappings(node);
        let is_built = build.is_some();
        Ok(Service { name, place: node.place(), spec, dependencies, build, is_built, pull })
    }

    /// Adds the routes in `x-routes` to the routes set by the service's label. A route may refer to
    /// a secret or config of the stack by its Compose key, which is replaced here by its name in
    /// the cluster.
    fn add_routes(&self, all: &mut Vec<Route>, service: &mut Fields<'_>) {
        all.extend(routes::routes(service.items("x-routes")));
        for name in all.iter_mut().filter_map(|route| route.basic_auth.as_mut()) {
            if let Some(scoped) = self.secret_name(name) {
                *name = scoped;
            }
        }
        let pages =
            all.iter_mut().flat_map(|route| [&mut route.stopped_page, &mut route.error_page]);
        for name in pages.flatten() {
            if let Some((_, config)) = self.configs.iter().find(|(key, _)| *key == name.as_str()) {
                name.clone_from(&config.name);
            }
        }
    }

    /// Adds the variables in `x-secret-env` to the variables set by the service's label. Each
    /// refers to a secret of the stack by its Compose key, which is replaced here by its name in
    /// the cluster.
    fn add_secret_variables(&self, spec: &mut ServiceSpec, service: &mut Fields<'_>) {
        let all = &mut spec.shoal.secret_env;
        for name in all.values_mut() {
            if let Some(scoped) = self.secret_name(name) {
                *name = scoped;
            }
        }
        for (variable, node) in service.entries("x-secret-env") {
            let found = node.text().and_then(|key| self.secrets.find(key, node));
            all.extend(
                node.reported(found).map(|secret| (variable.to_owned(), secret.name.clone())),
            );
        }
    }

    /// Adds the policies of the volumes that a service mounts. A policy refers to a secret of the
    /// stack by its Compose key.
    fn add_volume_policies(&self, spec: &mut ServiceSpec) {
        let mounts = &spec.task_template.container_spec.mounts;
        let mounted: BTreeSet<_> = mounts.iter().map(|mount| mount.source.as_str()).collect();
        for (_, volume) in self.volumes.iter() {
            if mounted.contains(volume.name.as_str()) && !is_default(&volume.policy) {
                spec.shoal.volumes.insert(volume.name.clone(), volume.policy.clone());
            }
        }
        for backup in spec.shoal.volumes.values_mut().filter_map(|volume| volume.backup.as_mut()) {
            let scoped = self.secret_name(backup.secret.as_deref().unwrap_or(SECRET_DEFAULT));
            backup.secret = scoped.or(backup.secret.take());
        }
    }

    /// Warns about the settings of volumes that no service mounts. Such settings never reach the
    /// cluster, because they are sent as part of a service.
    fn warn_of_unused_policies(&self, services: &[Service]) {
        let used: BTreeSet<_> =
            services.iter().flat_map(|service| service.spec.shoal.volumes.keys()).collect();
        for (key, volume) in self.volumes.iter().filter(|(_, it)| !is_default(&it.policy)) {
            let node = self.project.root.get("volumes").and_then(|all| all.get(key));
            if let Some(node) = node.filter(|_| !used.contains(&volume.name)) {
                node.warn("no service mounts it, so its settings, such as `x-backup` and `x-copies`, have no effect");
            }
        }
    }

    /// Whether the files have a service with this key, enabled or not.
    fn has_service(&self, key: &str) -> bool {
        self.project.disabled.contains_key(key)
            || self.project.root.get("services").is_some_and(|all| all.get(key).is_some())
    }

    /// Returns the cluster name of the secret with this key.
    fn secret_name(&self, key: &str) -> Option<String> {
        self.secrets.iter().find(|(known, _)| *known == key).map(|(_, it)| it.name.clone())
    }

    fn image(&self, key: &str, service: &Node) -> Result<String> {
        let named = service.get("image");
        let image = match (named, service.get("build")) {
            (Some(image), _) => image.text()?.to_owned(),
            (None, Some(_)) => format!("{}-{key}", self.stack.0).to_lowercase(),
            (None, None) => return Err(service.error("a service needs `image` or `build`")),
        };
        check_name_or_id(&image)
            .map_err(|err| named.unwrap_or(service).error(format!("`{image}`: {err}")))?;
        Ok(image)
    }

    /// Reads one entry of `depends_on`. Returns `None` if there is nothing to wait for.
    fn dependency(&self, key: &str, node: &Node) -> Result<Option<Dependency>> {
        let mut fields = Fields::of(node)?;
        let mut condition = fields.with("condition", condition).unwrap_or(Condition::Started);
        let required = fields.with("required", read::flag).unwrap_or(true);
        let restart = fields.read("restart", read::flag);
        fields.done();
        let services = self.project.root.get("services").ok_or(Error::Reported)?;
        let Some(other) = services.get(key) else {
            if required && self.project.disabled.contains_key(key) {
                return Err(node.error("no active profile enables that service: use --profile"));
            }
            if required {
                let hint = suggestion(key, services.entries()?.into_iter().map(|(key, _)| key));
                node.disregard(&format!("no such service under `services`{hint}"));
            }
            return Ok(None);
        };
        let mode = other.get("deploy").and_then(|deploy| deploy.text_at("mode"));
        let is_job =
            mode.is_some_and(|mode| mode.ends_with("-job")) || other.get("x-schedule").is_some();
        if condition == Condition::Completed && !is_job {
            node.warn(
                "that service is not a job and never completes, so this service waits until it is \
                 ready instead: set `deploy.mode: replicated-job` on that service",
            );
            condition = Condition::Healthy;
        }
        Ok(Some(Dependency { service: self.stack.service(key), condition, required, restart }))
    }

    /// Returns the stack's secrets or configs. Those that are used only by builds and disabled
    /// services are not sent to the cluster.
    fn files(&self, kind: SecretKind) -> Vec<Secret> {
        let enabled = self.project.root.get("services").map(Node::children).unwrap_or_default();
        let builds = enabled.iter().filter_map(|service| service.get("build"));
        let disabled =
            self.project.disabled.values().flat_map(|it| [Some(it), it.get("build")]).flatten();
        let others = sources(kind, builds.chain(disabled).collect());
        let mut used = sources(kind, enabled);
        if kind == SecretKind::Secret {
            let backups = self.volumes.iter().filter_map(|(_, it)| it.policy.backup.as_ref());
            used.extend(backups.map(|backup| backup.secret.as_deref().unwrap_or(SECRET_DEFAULT)));
        }
        let section = if kind == SecretKind::Secret { &self.secrets } else { &self.configs };
        let mut all = Vec::<Secret>::new();
        for (key, declared) in section.iter().take_while(|_| !self.project.report.is_full()) {
            let name = declared.name.clone();
            let mut spec = declared.spec.clone();
            let node = declared.node;
            if !used.contains(key) && (others.contains(key) || spec.is_none()) {
                continue;
            }
            let Project { sources, files, .. } = self.project;
            let lacks_inputs =
                || kind == SecretKind::Secret && declared.lacks_inputs(sources, files);
            let is_read = || self.with_data && !declared.keeps_data() && !lacks_inputs();
            if let Some(spec) = spec.as_mut().filter(|_| is_read()) {
                let data = self.data(kind, declared);
                if data.is_err() && !used.contains(key) && !self.project.files.is_spent() {
                    node.disregard(
                        "no service uses it, and its data is missing, empty or too large",
                    );
                    continue;
                }
                let Some(data) = node.reported(data) else { continue };
                spec.data = Some(Base64(data));
            }
            if all.iter().any(|it| it.name == name && (it.spec.is_some() || spec.is_some())) {
                node.refuse(format!("another {kind} is also named `{name}`"));
            }
            all.push(Secret { kind, key: key.to_owned(), name, place: node.place(), spec });
        }
        all
    }

    fn data(&self, kind: SecretKind, declared: &Declared<'_>) -> Result<Vec<u8>> {
        let data = declared.data(&self.project.files)?;
        let bytes = data.len();
        let most = kind.bytes_max() - 1;
        let wrong = || {
            declared
                .node
                .error(format!("it has {bytes} bytes, but a {kind} must have 1 to {most} bytes"))
        };
        (1..=most).contains(&bytes).then_some(data).ok_or_else(wrong)
    }
}

/// Applies to `spec` the settings from its labels, and from the keys that are equivalent to labels.
fn add_labelled_settings(spec: &mut ServiceSpec, fields: &mut Fields<'_>, service: &Node) {
    let spec_with = |labels| ServiceSpec { labels, ..ServiceSpec::default() };
    label_keys::add(&mut spec.labels, fields, keys::SERVICE_LABELS, spec_with);
    if let Err(err) = spec.labels_to_settings() {
        let label = service.get("deploy").and_then(|it| it.get("labels")?.get(&err.label));
        label.unwrap_or(service).refuse(err.reason);
    }
}

/// Reads the service keys that don't become part of the spec.
fn finish(mut service: Fields<'_>) {
    for (keys, why) in DISREGARDED {
        service.disregard(keys, why);
    }
    for (key, way_out) in REFUSED {
        service.take(key).inspect(|node| node.refuse(format!("not supported: {way_out}")));
    }
    service.with("runtime", |node| {
        let why = match node.text()? {
            "" | "runc" | "crun" | "io.containerd.runc.v2" => "Shoal uses its own runtime",
            "nvidia" => "request GPUs with `gpus: all`",
            _ => {
                return Err(node.error(
                    "not supported: the task would run without that runtime's sandbox; remove \
                         this key",
                ));
            }
        };
        node.disregard(why);
        Ok(())
    });
    for key in NOT_READ_HERE.split(' ') {
        service.take(key);
    }
    service.done();
}

/// The keys of the secrets or configs that these services or builds name.
fn sources(kind: SecretKind, users: Vec<&Node>) -> BTreeSet<&str> {
    let lists = users.iter().filter_map(|user| user.get(&format!("{kind}s")));
    let files = lists.flat_map(Node::children).filter_map(|used| used.text_at("source"));
    let maps = users.iter().filter_map(|user| user.get("x-secret-env"));
    let variables = maps.flat_map(Node::children).filter_map(Node::as_text);
    files.chain(variables.filter(|_| kind == SecretKind::Secret)).collect()
}

fn condition(node: &Node) -> Result<Condition> {
    let words = ["service_started", "service_healthy", "service_completed_successfully"];
    Ok(match word(node, &words)? {
        Some("service_healthy") => Condition::Healthy,
        Some("service_completed_successfully") => Condition::Completed,
        _ => Condition::Started,
    })
}

fn pull(node: &Node, has_build: bool) -> Result<Pull> {
    let taken_as = |pull, word: &str| {
        node.warn(format!("`{}` is interpreted as `{word}`", node.as_text().unwrap_or_default()));
        Ok(pull)
    };
    match node.text()? {
        "always" => Ok(Pull::Always),
        "missing" | "if_not_present" => Ok(Pull::Missing),
        "build" if has_build => Ok(Pull::Build),
        "never" if has_build => taken_as(Pull::Build, "build"),
        "never" | "build" => taken_as(Pull::Missing, "missing"),
        "refresh" | "daily" | "weekly" => taken_as(Pull::Always, "always"),
        every if every.starts_with("every_") => taken_as(Pull::Always, "always"),
        _ => Err(node.expected("always, missing or build")),
    }
}

/// Sorts the services so that each comes after its dependencies. Swarm ignores dependency order, so
/// a cycle is broken instead of being rejected.
fn in_order(mut left: Vec<(&Node, Service)>) -> Vec<Service> {
    let mut ordered = Vec::new();
    while !left.is_empty() {
        let waiting: BTreeMap<_, _> =
            left.iter().enumerate().map(|(at, (_, it))| (it.name.clone(), at)).collect();
        let awaited = |service: &Service| {
            service.dependencies.iter().find_map(|on| waiting.get(&on.service).copied())
        };
        if left.iter().all(|(_, it)| awaited(it).is_some()) {
            // Every remaining service waits for another, so there is a cycle. Following
            // dependencies for as many steps as there are services must end on a service in that
            // cycle.
            let at = (0..left.len()).fold(0, |at, _| awaited(&left[at].1).unwrap_or(at));
            let (node, service) = &mut left[at];
            node.get("depends_on").unwrap_or(node).warn(
                "the dependencies form a cycle, so this service does not wait for the other \
                     services",
            );
            service.dependencies.retain(|on| !waiting.contains_key(&on.service));
        }
        let mut ready: Vec<_>;
        (ready, left) = left.into_iter().partition(|(_, it)| awaited(it).is_none());
        // Services with an affinity or anti-affinity come last. Otherwise a service with an
        // anti-affinity could occupy all nodes before the other service is placed on any.
        ready.sort_by_key(|(_, it)| it.spec.shoal.near.len() + it.spec.shoal.apart.len() > 0);
        ordered.extend(ready.into_iter().map(|(_, service)| service));
    }
    ordered
}
