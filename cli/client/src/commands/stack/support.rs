//! The networks, secrets and configs of a stack: finds the missing or changed ones, and creates or updates them.

use super::objects::{id_of, list, name_of, own, stack_of, warn, warn_of};
use crate::client::Client;
use crate::commands::print;
use crate::compose::{Network, Secret, Stack};
use crate::error::{CliError, Result};
use crate::json::{fields, items, number, text};
use hyper::Method;
use serde_json::{Value, json};
use shoal_model::secret::{OnChange, SecretKind};
use shoal_model::spec::NodeNetwork;

const KINDS: [SecretKind; 2] = [SecretKind::Secret, SecretKind::Config];
/// "the new version" in base64. A plan needs only to know that the data is new, and stays small without it.
const STAND_IN: &str = "dGhlIG5ldyB2ZXJzaW9u";

/// How the cluster differs from the files.
pub(super) struct Support<'a> {
    /// Only the missing ones, each with its place in the files.
    networks: Vec<(&'a Value, &'a str)>,
    /// The warnings about the files.
    pub(super) told: &'a [String],
    secrets: Vec<Compared<'a>>,
}

/// A secret or config of the files, and the one in the cluster.
struct Compared<'a> {
    wanted: &'a Secret,
    /// Null if there is none yet.
    found: Value,
    has_new_data: bool,
}

impl<'a> Support<'a> {
    /// Changes nothing.
    pub(super) async fn compare(client: &Client, stack: &'a Stack) -> Result<Self> {
        let mut support = Self { networks: Vec::new(), told: &stack.warnings, secrets: Vec::new() };
        let (all, mut errors) = (list(client, "networks", json!({})).await?, Vec::new());
        for network in &stack.networks {
            let spec = missing(network, &all, &stack.name).map_err(|err| errors.push(err));
            support.networks.extend(spec.ok().flatten().map(|spec| (spec, network.place.as_str())));
        }
        for kind in KINDS {
            let wanted: Vec<_> =
                stack.secrets.iter().filter(|secret| secret.kind == kind).collect();
            if wanted.is_empty() {
                continue;
            }
            let names: Vec<_> = wanted.iter().map(|secret| &secret.name).collect();
            let all = list(client, &format!("{kind}s"), json!({ "names": names })).await?;
            for secret in wanted {
                match Compared::of(client, secret, &all, &stack.name).await {
                    Err(refusal @ CliError::Refused(_)) => errors.push(refusal),
                    compared => support.secrets.push(compared?),
                }
            }
        }
        let lines: Vec<_> = errors.iter().filter_map(CliError::text).collect();
        if lines.is_empty() { Ok(support) } else { Err(CliError::Refused(lines.join("\n"))) }
    }

    /// The changes that [`Self::apply`] would make: as part of a plan request, and as lines for the user.
    pub(super) fn planned(&self) -> (Value, String) {
        let networks: Vec<_> = self.networks.iter().map(|(spec, _)| *spec).collect();
        let mut request = json!({ "Networks": networks });
        let mut lines: String =
            networks.iter().map(|it| format!("network {}: create\n", name_of(it))).collect();
        for kind in KINDS {
            let mut specs = Vec::new();
            for secret in self.secrets.iter().filter(|it| it.wanted.kind == kind && it.is_changed())
            {
                let (action, has_data) = match (secret.found.is_null(), secret.has_new_data) {
                    (true, _) => ("create", true),
                    (false, true) => ("new version", true),
                    (false, false) => ("new labels", false),
                };
                let mut spec = secret.wanted.spec.clone().unwrap_or_default();
                let on_change = text(&spec["Labels"][OnChange::LABEL]).parse().ok();
                let effect = match on_change.filter(|_| secret.has_new_data) {
                    Some(OnChange::Nothing) => ", replaced in running tasks".to_owned(),
                    Some(OnChange::Signal(name)) => {
                        format!(", replaced in running tasks, which get the signal {name}")
                    }
                    Some(OnChange::Restart) | None => String::new(),
                };
                lines.push_str(&format!("{kind} {}: {action}{effect}\n", secret.wanted.name));
                spec["Data"] = STAND_IN.into();
                specs.extend(has_data.then_some(spec));
            }
            request[format!("{}s", kind.field())] = specs.into();
        }
        (request, lines)
    }

    /// New versions don't roll the services `spared`: each gets them with its own update, in its turn.
    pub(super) async fn apply(&mut self, client: &Client, spared: &[String]) -> Result<()> {
        for (spec, place) in self.networks.drain(..) {
            print(&format!("Creating network {}\n", name_of(spec)))?;
            let created = client.post(&["networks", "create"]).body(spec).json::<Value>().await;
            let created = created.map_err(failed("create network", name_of(spec)))?;
            warn_of(place, &created["Warning"], self.told);
        }
        for secret in &mut self.secrets {
            let Secret { kind, name, spec: Some(spec), .. } = secret.wanted else { continue };
            let path = format!("{kind}s");
            let (verb, call) = if secret.found.is_null() {
                print(&format!("Creating {kind} {name}\n"))?;
                ("create", client.post(&[&path, "create"]))
            } else if secret.is_changed() {
                print(&format!("Updating {kind} {name}\n"))?;
                let call =
                    client.own(Method::POST, &format!("/{path}/{}/update", id_of(&secret.found)));
                ("update", call.query(&version(&secret.found)).repeated("spare", spared))
            } else {
                continue;
            };
            call.body(spec).send().await.map_err(failed(&format!("{verb} {kind}"), name))?;
            secret.found = client.get(&[&path, name]).json().await?;
            secret.has_new_data = false;
        }
        Ok(())
    }

    /// Fills in the ids of a service's secrets and configs. Returns whether the service that exists, `present`, runs
    /// an old version of one of them.
    pub(super) fn link(&self, spec: &mut Value, present: Option<&Value>) -> bool {
        let mut is_stale = false;
        for kind in KINDS {
            let field = kind.field();
            let references = spec["TaskTemplate"]["ContainerSpec"].get_mut(format!("{field}s"));
            for used in references.and_then(Value::as_array_mut).into_iter().flatten() {
                let is_it = |it: &&Compared<'_>| {
                    it.wanted.kind == kind && used[format!("{field}Name")] == it.wanted.name
                };
                let Some(secret) = self.secrets.iter().find(is_it) else { continue };
                used[format!("{field}ID")] = secret.found["ID"].clone();
                is_stale |= present.is_some_and(|service| secret.is_newer_than_in(service));
            }
        }
        is_stale
    }
}

impl<'a> Compared<'a> {
    async fn of(client: &Client, wanted: &'a Secret, all: &[Value], stack: &str) -> Result<Self> {
        let Secret { kind, name, place, spec } = wanted;
        let Some(spec) = spec else {
            let found = all.iter().find(|it| name_of(it) == name).cloned();
            let found = found.ok_or_else(|| absent(place, kind.as_str(), name))?;
            return Ok(Self { wanted, found, has_new_data: false });
        };
        let Some(found) = own(all, name, stack, place)? else {
            return Ok(Self { wanted, found: Value::Null, has_new_data: false });
        };
        if found["Spec"]["Templating"]["Name"] != spec["Templating"]["Name"] {
            let text = format!(
                "{place}: `template_driver` of {kind} `{name}` can't change: choose another name"
            );
            return Err(CliError::Refused(text));
        }
        // A secret can't be read. But Docker's endpoint refuses other data, and does nothing with the same.
        let mut probe = found["Spec"].clone();
        probe["Data"] = spec["Data"].clone();
        let call =
            client.post(&[&format!("{kind}s"), id_of(found), "update"]).query(&version(found));
        let has_new_data = match call.body(&probe).send().await {
            Err(CliError::Daemon { status: 400, .. }) => true,
            other => other.map(|()| false)?,
        };
        Ok(Self { wanted, found: found.clone(), has_new_data })
    }

    fn is_changed(&self) -> bool {
        let Some(spec) = &self.wanted.spec else { return false };
        self.has_new_data || spec["Labels"] != self.found["Spec"]["Labels"]
    }

    /// Only of the stack's own, and only if a new version needs new tasks.
    fn is_newer_than_in(&self, service: &Value) -> bool {
        let Some(spec) = &self.wanted.spec else { return false };
        let newest = number(&self.found["Shoal"]["Revision"]) + i64::from(self.has_new_data);
        let pinned = service["Shoal"]["Revisions"][id_of(&self.found)].as_i64();
        matches!(text(&spec["Labels"][OnChange::LABEL]), "" | "restart")
            && pinned.is_some_and(|it| it < newest)
    }
}

fn version(object: &Value) -> Value {
    json!({ "version": object["Version"]["Index"] })
}

pub(super) fn failed(action: &str, name: &str) -> impl FnOnce(CliError) -> CliError + use<> {
    let what = format!("failed to {action} {name}");
    move |error| CliError::Refused(format!("{what}: {}", error.text().unwrap_or_default()))
}

fn absent(place: &str, kind: &str, name: &str) -> CliError {
    CliError::Refused(format!(
        "{place}: the external {kind} `{name}` does not exist in the cluster: create it first"
    ))
}

/// The spec of the network if it has to be created.
fn missing<'a>(network: &'a Network, all: &[Value], stack: &str) -> Result<Option<&'a Value>> {
    let Network { name, place, spec } = network;
    let Some(spec) = spec else {
        let is_it =
            |it: &Value| it["Scope"] == "swarm" && (name_of(it) == name || id_of(it) == name);
        let exists = NodeNetwork::named(name).is_some() || all.iter().any(is_it);
        return if exists { Ok(None) } else { Err(absent(place, "network", name)) };
    };
    let Some(found) = all.iter().find(|it| name_of(it) == name) else { return Ok(Some(spec)) };
    // Projects of Compose share a network by giving it the same `name`. A generated name is never shared on purpose.
    if stack_of(found) != stack
        && found["Scope"] == "swarm"
        && !name.starts_with(&format!("{stack}_"))
    {
        warn(format!(
            "{place}: network `{name}` does not belong to this stack, and is shared: mark it `external`"
        ));
    } else {
        own(all, name, stack, place)?;
    }
    if spec["Internal"] == true && found["Internal"] != true {
        return Err(CliError::Refused(format!(
            "{place}: network `{name}` exists and is not `internal`: give the network another name, or remove the stack"
        )));
    }
    let has_subnet = |wanted: &Value| {
        let is_like = |it: &Value| {
            fields(wanted).all(|(key, value)| *value == *it.get(key).unwrap_or(&it["Subnet"]))
        };
        items(&found["IPAM"]["Config"]).iter().any(is_like)
    };
    let switch = |field| (spec[field] == true) == (found[field] == true);
    for (key, is_same) in [
        ("internal", switch("Internal")),
        ("attachable", switch("Attachable")),
        ("enable_ipv6", spec["EnableIPv6"].is_null() || switch("EnableIPv6")),
        ("driver_opts", fields(&spec["Options"]).eq(fields(&found["Options"]))),
        ("ipam", items(&spec["IPAM"]["Config"]).iter().all(has_subnet)),
        ("labels", spec["Labels"] == found["Labels"] || stack_of(found) != stack),
    ] {
        if !is_same {
            warn(format!(
                "{place}: `{key}` of network `{name}` can't change, and stays: give the network another name, or remove the stack"
            ));
        }
    }
    Ok(None)
}
