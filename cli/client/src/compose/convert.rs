//! From the merged files to a stack. The specs are those that `docker stack deploy` makes of the same file, so that
//! either client can take over from the other without replacing a task.

use super::fields::{Fields, all_of};
use super::load::{Project, top_level};
use super::mounts::{self, Declared};
use super::node::{Body, Node};
use super::stack::{
    Condition, Dependency, LABEL_IMAGE, Namespace, Network, Pull, Secret, Service, Stack,
};
use super::{build, container, deploy, networks, read};
use crate::error::{CliError, Result};
use crate::json::{items, text};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use shoal_model::reference::check_name_or_id;
use shoal_model::secret::SecretKind;
use std::collections::{BTreeMap, BTreeSet};

const SERVICES_MAX: usize = 1_000;

/// The stack `name`. Without `with_data`, the data of secrets and configs is not read, and is left out.
pub(crate) fn convert(project: &Project<'_>, name: &str, with_data: bool) -> Result<Stack> {
    let (stack, mut top) = (Namespace(name), top_level(&project.root)?);
    let mut errors = Vec::new();
    let mut context = Context {
        project,
        stack,
        with_data,
        networks: each(top.entries("networks")?, &mut errors, &|key, node| {
            networks::network(key, node, stack)
        }),
        volumes: each(top.entries("volumes")?, &mut errors, &|key, node| {
            mounts::volume(key, node, stack)
        }),
        secrets: each(top.entries("secrets")?, &mut errors, &|key, node| {
            Declared::of(key, node, stack)
        }),
        configs: each(top.entries("configs")?, &mut errors, &|key, node| {
            Declared::of(key, node, stack)
        }),
    };
    let written = top.entries("services")?;
    errors.extend(top.done().err());
    if let Some((_, node)) = written.get(SERVICES_MAX) {
        errors.push(node.error(format!("a stack has at most {SERVICES_MAX} services")));
    }
    all_of(std::mem::take(&mut errors))?;
    let usual = networks::network(networks::DEFAULT, &project.root.with(Body::Null), stack)?;
    context.networks.entry(networks::DEFAULT).or_insert(usual);
    let services = each(written, &mut errors, &|key, node| context.service(key, node));
    all_of(errors)?;
    let services = in_order(services.into_values().collect())?;
    let attached = services.iter().flat_map(|it| items(&it.spec["TaskTemplate"]["Networks"]));
    let mut targets: BTreeSet<_> = attached.map(|network| text(&network["Target"])).collect();
    let used = context.networks.values().filter(|network| targets.remove(network.name.as_str()));
    let networks = used.cloned().collect();
    let mut secrets = context.files(SecretKind::Secret)?;
    secrets.extend(context.files(SecretKind::Config)?);
    let disabled = project.disabled.keys().map(|key| stack.scoped(key)).collect();
    Ok(Stack { name: name.to_owned(), networks, secrets, services, disabled })
}

/// Converts every entry, so that one run names all mistakes.
fn each<'a, T>(
    entries: Vec<(&'a str, &'a Node)>,
    errors: &mut Vec<CliError>,
    convert: &dyn Fn(&'a str, &'a Node) -> Result<T>,
) -> BTreeMap<&'a str, T> {
    let mut all = BTreeMap::new();
    for (key, node) in entries {
        match convert(key, node) {
            Ok(one) => drop(all.insert(key, one)),
            Err(error) => errors.push(error),
        }
    }
    all
}

/// The objects that services refer to, by their keys in the file.
struct Context<'a> {
    project: &'a Project<'a>,
    stack: Namespace<'a>,
    with_data: bool,
    networks: BTreeMap<&'a str, Network>,
    volumes: BTreeMap<&'a str, (String, Value)>,
    secrets: BTreeMap<&'a str, Declared<'a>>,
    configs: BTreeMap<&'a str, Declared<'a>>,
}

impl Context<'_> {
    fn service(&self, key: &str, node: &Node) -> Result<Service> {
        let (mut fields, name) = (Fields::of(node)?, self.stack.scoped(key));
        let (named, build) = (fields.take("image"), fields.take("build"));
        let image = match (named, build) {
            (Some(image), _) => image.text()?.to_owned(),
            (None, Some(_)) => format!("{}-{key}", self.stack.0).to_lowercase(),
            (None, None) => return Err(node.error("a service needs `image` or `build`")),
        };
        check_name_or_id(&image)
            .map_err(|err| named.unwrap_or(node).error(format!("`{image}`: {err}")))?;
        let mut container = container::container(&mut fields, &self.project.files)?;
        if let Some(entrypoint) =
            node.get("entrypoint").filter(|_| items(&container["Command"]).is_empty())
        {
            return Err(entrypoint.error("an empty entrypoint needs a `command`"));
        }
        container["Image"] = json!(image);
        container["Labels"] = self.stack.labelled(container["Labels"].take());
        container["Mounts"] = mounts::mounts(&mut fields, &self.volumes, &self.project.files)?;
        container["Secrets"] = mounts::references(&mut fields, SecretKind::Secret, &self.secrets)?;
        container["Configs"] = mounts::references(&mut fields, SecretKind::Config, &self.configs)?;
        let mut spec = deploy::deployment(&mut fields)?;
        spec["Name"] = json!(name);
        spec["Labels"] = self.stack.labelled(spec["Labels"].take());
        spec["Labels"][LABEL_IMAGE] = json!(image);
        spec["EndpointSpec"]["Ports"] =
            networks::ports(fields.items("ports")?, &mut spec["Labels"])?;
        spec["TaskTemplate"]["Networks"] = networks::attachments(&mut fields, key, &self.networks)?;
        spec["TaskTemplate"]["ContainerSpec"] = container;
        for (key, part) in spec.as_object_mut().into_iter().flatten() {
            // `{"Global": {}}` says something.
            if key != "Mode" {
                drop_empty(part);
            }
        }
        self.project.files.spend(spec.to_string().len()).map_err(|err| node.error(err))?;
        let files = Some(&self.project.files).filter(|_| self.with_data);
        let build =
            build.map(|build| build::build(build, &image, &self.secrets, files)).transpose()?;
        let pull =
            fields.take("pull_policy").map(|node| pull(node, build.is_some())).transpose()?;
        let pull = if named.is_none() { Some(Pull::Build) } else { pull };
        let dependencies = self.dependencies(&mut fields)?;
        // All ports are open within a network, and the other two are for `compose up` and `compose watch`.
        for key in ["expose", "attach", "develop"] {
            fields.take(key);
        }
        fields.done()?;
        Ok(Service { name, place: node.place(), spec, dependencies, build, pull })
    }

    fn dependencies(&self, service: &mut Fields<'_>) -> Result<Vec<Dependency>> {
        let mut all = Vec::new();
        for (key, node) in service.entries("depends_on")? {
            let mut fields = Fields::of(node)?;
            let condition = fields.take("condition").map_or(Ok(Condition::Started), condition)?;
            let required = fields.read("required", read::flag)? != false;
            let restart = fields.read("restart", read::flag)? == true;
            fields.done()?;
            let Some(other) = self.project.root.get("services").and_then(|all| all.get(key)) else {
                match (required, self.project.disabled.contains_key(key)) {
                    (false, _) => continue,
                    (true, true) => {
                        return Err(
                            node.error("no chosen profile enables that service: use --profile")
                        );
                    }
                    (true, false) => return Err(node.error("no such service under `services`")),
                }
            };
            let mode = other.get("deploy").and_then(|deploy| deploy.text_at("mode"));
            if condition == Condition::Completed && !mode.is_some_and(|mode| mode.ends_with("-job"))
            {
                return Err(
                    node.error("only a job completes: give it `deploy.mode: replicated-job`")
                );
            }
            all.push(Dependency { service: self.stack.scoped(key), condition, required, restart });
        }
        Ok(all)
    }

    /// The secrets or configs of the stack. Those that only builds and disabled services use stay out of the cluster.
    fn files(&self, kind: SecretKind) -> Result<Vec<Secret>> {
        let enabled = self.project.root.get("services").map(Node::children).unwrap_or_default();
        let builds = enabled.iter().filter_map(|service| service.get("build"));
        let disabled =
            self.project.disabled.values().flat_map(|it| [Some(it), it.get("build")]).flatten();
        let others = sources(kind, builds.chain(disabled).collect());
        let used = sources(kind, enabled);
        let mut all = Vec::new();
        for (key, declared) in
            if kind == SecretKind::Secret { &self.secrets } else { &self.configs }
        {
            let (name, mut spec) = (declared.name.clone(), declared.spec.clone());
            if !used.contains(key) && (others.contains(key) || spec.is_none()) {
                continue;
            }
            if let Some(spec) = spec.as_mut().filter(|_| self.with_data) {
                let data = declared.data(&self.project.files)?;
                if !(1..kind.bytes_max()).contains(&data.len()) {
                    let (bytes, most) = (data.len(), kind.bytes_max() - 1);
                    return Err(declared
                        .node
                        .error(format!("it has {bytes} bytes: a {kind} has 1 to {most}")));
                }
                spec["Data"] = BASE64_STANDARD.encode(data).into();
            }
            if all
                .iter()
                .any(|it: &Secret| it.name == name && (it.spec.is_some() || spec.is_some()))
            {
                return Err(declared
                    .node
                    .error(format!("another {kind} has the name `{name}` too")));
            }
            all.push(Secret { kind, name, place: declared.node.place(), spec });
        }
        Ok(all)
    }
}

/// The keys of the secrets or configs that these services or builds name.
fn sources(kind: SecretKind, users: Vec<&Node>) -> BTreeSet<&str> {
    let lists = users.into_iter().filter_map(|user| user.get(&format!("{kind}s")));
    lists.flat_map(Node::children).filter_map(|used| used.text_at("source")).collect()
}

fn condition(node: &Node) -> Result<Condition> {
    match node.text()? {
        "service_started" => Ok(Condition::Started),
        "service_healthy" => Ok(Condition::Healthy),
        "service_completed_successfully" => Ok(Condition::Completed),
        _ => Err(read::expected(
            node,
            "service_started, service_healthy or service_completed_successfully",
        )),
    }
}

fn pull(node: &Node, has_build: bool) -> Result<Pull> {
    match node.text()? {
        "always" => Ok(Pull::Always),
        "missing" | "if_not_present" => Ok(Pull::Missing),
        "build" if has_build => Ok(Pull::Build),
        _ => Err(read::expected(node, "always, missing, or build (which needs a `build` section)")),
    }
}

/// Removes nulls, and lists and objects with nothing in them. The API reads all of these as absent.
fn drop_empty(value: &mut Value) {
    value.as_array_mut().into_iter().flatten().for_each(drop_empty);
    if let Some(fields) = value.as_object_mut() {
        fields.values_mut().for_each(drop_empty);
        fields.retain(|_, field| ![Value::Null, json!([]), json!({})].contains(field));
    }
}

/// Puts each service after those that it depends on.
fn in_order(mut left: Vec<Service>) -> Result<Vec<Service>> {
    let (mut ordered, mut placed) = (Vec::new(), BTreeSet::new());
    while let Some(first) = left.first() {
        let is_ready = |it: &Service| it.dependencies.iter().all(|on| placed.contains(&on.service));
        if !left.iter().any(is_ready) {
            let names: Vec<_> = left.iter().map(|service| service.name.as_str()).collect();
            let (place, names) = (&first.place, names.join(", "));
            return Err(CliError::Refused(format!(
                "{place}: `depends_on`: a dependency cycle blocks {names}"
            )));
        }
        let ready: Vec<_>;
        (ready, left) = left.into_iter().partition(is_ready);
        placed.extend(ready.iter().map(|service| service.name.clone()));
        ordered.extend(ready);
    }
    Ok(ordered)
}
