//! The name of each route in the audit log, and the conditions under which it is recorded.
//!
//! A route that is not listed here is still recorded, under its method and path. It is always
//! recorded if it may write or returns a secret, and otherwise only when it is refused.

use http::Method;
use shoal_history::audit::Record;
use shoal_model::cluster::audit::Noun;
use shoal_wire::v1::PREFIX;
use shoal_wire::v1::audit::AuditKind::{
    self, Copy, Log, Login, Read, Secret, Terminal, Tunnel, Write,
};

/// The first path segments of the routes that change the audit log or change who may log in.
const ALWAYS: [&str; 6] = ["providers", "audit", "access", "access-tokens", "allowances", "users"];
/// The route for actions on images, in which the verb is a part of the same path parameter as the
/// image's name.
const IMAGE_VERBS: &str = "* /images/{}";

/// The audit kind and description of each route, keyed by method and path. Paths omit [`PREFIX`]
/// and the parameter names. A route of the kind `Read` changes nothing, or only prepares another
/// request that is recorded.
const ROUTES: &[(&str, AuditKind, &str)] = &[
    ("POST /auth", Read, "check registry login"),
    ("POST /build", Write, "build image"),
    ("POST /build/cancel", Write, "cancel build"),
    ("POST /build/prune", Write, "prune build cache"),
    ("POST /builders/{}/tunnel", Tunnel, "build on node"),
    ("POST /builds/plan", Read, "plan builds"),
    ("POST /grpc", Read, "connect to builder"),
    ("* /", Read, "connect to builder"),
    ("POST /session", Read, "open build session"),
    ("POST /providers", Write, "add provider"),
    ("DELETE /providers/{}", Write, "remove provider"),
    ("POST /providers/{}/users", Write, "add user of provider"),
    ("POST /commit", Write, "commit container"),
    ("POST /configs/create", Write, "create config"),
    ("POST /configs/{}/update", Write, "update config"),
    ("DELETE /configs/{}", Write, "remove config"),
    ("POST /secrets/create", Write, "create secret"),
    ("POST /secrets/{}/update", Write, "update secret"),
    ("DELETE /secrets/{}", Write, "remove secret"),
    ("POST /containers/create", Write, "create container"),
    ("POST /containers/prune", Write, "prune containers"),
    ("DELETE /containers/{}", Write, "remove container"),
    ("DELETE /containers/{}/{}", Write, "remove link of container"),
    ("HEAD /containers/{}/archive", Read, "look at file"),
    ("GET /containers/{}/archive", Copy, "copy out"),
    ("PUT /containers/{}/archive", Copy, "copy in"),
    ("GET /containers/{}/export", Copy, "export container"),
    ("POST /containers/{}/attach", Terminal, "attach"),
    ("GET /containers/{}/attach/ws", Terminal, "attach"),
    ("POST /containers/{}/exec", Read, "prepare exec"),
    ("POST /containers/{}/kill", Write, "kill container"),
    ("POST /containers/{}/pause", Write, "pause container"),
    ("POST /containers/{}/unpause", Write, "unpause container"),
    ("POST /containers/{}/rename", Write, "rename container"),
    ("POST /containers/{}/resize", Read, "resize terminal"),
    ("POST /containers/{}/restart", Write, "restart container"),
    ("POST /containers/{}/start", Write, "start container"),
    ("POST /containers/{}/stop", Write, "stop container"),
    ("POST /containers/{}/update", Write, "update container"),
    ("POST /containers/{}/wait", Read, "wait for container"),
    ("POST /exec/{}/resize", Read, "resize terminal"),
    ("POST /exec/{}/start", Terminal, "exec"),
    ("DELETE /images/", Write, "remove image"),
    ("* /images/{}", Write, "change image"),
    ("POST /images/combine", Write, "combine images"),
    ("POST /images/create", Write, "pull or import image"),
    ("GET /images/get", Copy, "save images"),
    ("POST /images/load", Write, "load images"),
    ("POST /images/prune", Write, "prune images"),
    ("POST /images/push", Write, "push image to nodes"),
    ("DELETE /registry/manifest", Write, "remove image from registry"),
    ("POST /networks/create", Write, "create network"),
    ("POST /networks/prune", Write, "prune networks"),
    ("DELETE /networks/{}", Write, "remove network"),
    ("POST /networks/{}/connect", Write, "connect container to network"),
    ("POST /networks/{}/disconnect", Write, "disconnect container from network"),
    ("POST /net/rotate-keys", Write, "rotate network keys"),
    ("DELETE /nodes/{}", Write, "remove node"),
    ("POST /nodes/{}/update", Write, "update node"),
    ("POST /nodes/{}/assign-path", Write, "assign path to node"),
    ("POST /nodes/{}/check-removal", Read, "plan removal of node"),
    ("POST /nodes/{}/choose", Write, "choose machine of node"),
    ("POST /nodes/{}/declare-off", Write, "declare node off"),
    ("POST /nodes/{}/drain", Write, "drain node"),
    ("POST /nodes/{}/prune", Write, "prune node"),
    ("POST /services/create", Write, "create service"),
    ("POST /services/{}/update", Write, "update service"),
    ("DELETE /services/{}", Write, "remove service"),
    ("POST /services/{}/one-offs", Write, "create one-off task"),
    ("POST /services/{}/rollout", Write, "steer rollout"),
    ("POST /services/{}/runs", Write, "run job"),
    ("DELETE /one-offs/{}", Write, "remove one-off task"),
    ("POST /tasks/{}/tunnel", Tunnel, "enter task"),
    ("POST /plan", Read, "plan changes"),
    ("POST /plan/drain", Read, "plan drain"),
    ("POST /plan/rebalance", Read, "plan rebalance"),
    ("POST /rebalance", Write, "rebalance services"),
    ("POST /routes/traefik/plan", Read, "plan routes"),
    ("DELETE /stacks/{}", Write, "remove stack"),
    ("POST /stacks/{}/abort", Write, "abort stack deployment"),
    ("POST /stacks/{}/deploy", Write, "deploy stack"),
    ("POST /stacks/{}/files", Write, "send project files"),
    ("POST /stacks/{}/existing-data", Read, "look for existing data"),
    ("POST /docker-projects/{}/survey", Read, "look at Docker project"),
    ("POST /docker-projects/{}/image", Write, "take image from Docker"),
    ("POST /docker-projects/{}/secret", Secret, "read secret in Docker"),
    ("POST /docker-projects/{}/step", Write, "move Docker project"),
    ("POST /stacks/{}/fail", Write, "mark stack deployment as failed"),
    ("POST /stacks/{}/promote", Write, "promote stack"),
    ("POST /stacks/{}/rollback", Write, "roll back stack"),
    ("POST /stacks/{}/variables", Write, "change variables"),
    ("POST /stacks/{}/compare-secrets", Read, "compare secrets"),
    ("GET /acme", Secret, "read certificate settings"),
    ("PUT /acme", Write, "change certificate settings"),
    ("POST /certificates/rotate", Write, "rotate certificate keys"),
    ("POST /certificates/{}/renew", Write, "renew certificate"),
    ("POST /ingress/update", Write, "update ingress"),
    ("POST /ingress/dns/update", Write, "update DNS settings"),
    ("POST /ingress/dns/names/{}/adopt", Write, "adopt DNS name"),
    ("PUT /ingress/floating/{}", Write, "set floating address"),
    ("DELETE /ingress/floating/{}", Write, "remove floating address"),
    ("PUT /ingress/nodes/{}/addresses", Write, "set public addresses"),
    ("POST /ingress/nodes/{}/leave", Write, "take node out of service"),
    ("POST /ingress/nodes/{}/return", Write, "return node to service"),
    ("POST /receivers", Write, "add alert receiver"),
    ("DELETE /receivers/{}", Write, "remove alert receiver"),
    ("POST /receivers/{}/test", Write, "test alert receiver"),
    ("POST /silences", Write, "silence alerts"),
    ("DELETE /silences/{}", Write, "end silence"),
    ("GET /swarm", Secret, "read join tokens"),
    ("POST /swarm/init", Write, "create cluster"),
    ("POST /swarm/join", Write, "join cluster"),
    ("POST /swarm/leave", Write, "leave cluster"),
    ("POST /swarm/update", Write, "update cluster"),
    ("POST /swarm/unlock", Write, "unlock manager"),
    ("GET /swarm/unlockkey", Secret, "read unlock key"),
    ("GET /swarm/backup", Secret, "download cluster backup"),
    ("POST /swarm/backups", Write, "back up cluster"),
    ("POST /swarm/backups/accept", Write, "accept cluster backups"),
    ("POST /swarm/backups/checks", Write, "check cluster backup"),
    ("PUT /swarm/backups/policy", Write, "set cluster backup policy"),
    ("DELETE /swarm/backups/policy", Write, "remove cluster backup policy"),
    ("POST /swarm/backups/restore", Write, "restore cluster"),
    ("POST /swarm/restore", Write, "restore cluster"),
    ("POST /tokens/rotate", Secret, "rotate join token"),
    ("POST /tokens/single-use", Secret, "create join token"),
    ("POST /volumes/create", Write, "create volume"),
    ("POST /volumes/prune", Write, "prune volumes"),
    ("POST /volumes", Write, "create volume from backup"),
    ("PUT /volumes/{}", Write, "update volume"),
    ("DELETE /volumes/{}", Write, "remove volume"),
    ("POST /volumes/{}/acknowledge", Write, "acknowledge failover"),
    ("POST /volumes/{}/adopt", Write, "adopt volume"),
    ("POST /volumes/{}/backups", Write, "back up volume"),
    ("POST /volumes/{}/backups/accept", Write, "accept volume backups"),
    ("POST /volumes/{}/checks", Write, "check volume backups"),
    ("POST /volumes/{}/operation", Write, "replace volume data"),
    ("DELETE /volumes/{}/operation", Write, "cancel volume operation"),
    ("PUT /volumes/{}/policy", Write, "set volume policy"),
    ("POST /volumes/{}/policy/review", Read, "plan volume policy"),
    ("POST /volumes/{}/rehearsals", Write, "rehearse volume restore"),
    ("POST /restores", Write, "restore volumes"),
    ("GET /backups/file", Copy, "copy out of backup"),
    ("POST /access/open", Write, "open access port"),
    ("POST /access/close", Write, "close access port"),
    ("POST /users/{}/invitation", Secret, "invite user"),
    ("POST /users/{}/grant", Write, "add grant"),
    ("POST /users/{}/revoke", Write, "revoke grant"),
    ("DELETE /users/{}", Write, "remove user or login"),
    ("POST /access-tokens/{}", Secret, "create token"),
    ("DELETE /access-tokens/{}", Write, "remove token"),
    ("POST /browser-links", Secret, "create link for browser"),
    ("POST /login/invitation", Login, "log in by invitation"),
    ("POST /login/link", Login, "log in by link"),
    ("POST /logout", Login, "log out"),
    ("POST /allowances", Write, "change what stacks may use"),
    ("POST /audit/start", Log, "start recording"),
    ("POST /audit/stop", Log, "stop recording"),
    ("POST /audit/receivers", Log, "add audit receiver"),
    ("DELETE /audit/receivers/{}", Log, "remove audit receiver"),
];

/// When a request is recorded. A refused request is always recorded, unless recording is off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum When {
    Refused,
    /// Recorded if the request fails, or if it logs somebody in.
    Login,
    Recording,
    /// Recorded even while audit recording is off.
    Always,
}

/// The audit log's description of a route.
#[derive(Debug)]
pub(crate) struct Action {
    pub(super) kind: AuditKind,
    pub(super) when: When,
    pub(super) noun: Noun,
    route: String,
    words: String,
}

impl Action {
    /// Returns the action for a row of the route table. A row without a method counts as a write if
    /// it requires write permission.
    pub(crate) fn of(
        method: Option<&Method>,
        path: &str,
        may_write: bool,
        is_secret: bool,
    ) -> Self {
        let segments = path.strip_prefix(PREFIX).unwrap_or(path).split('/').skip(1);
        let segments: Vec<_> =
            segments.map(|part| if part.starts_with('{') { "{}" } else { part }).collect();
        let route = format!("{} /{}", method.map_or("*", Method::as_str), segments.join("/"));
        let first = segments.first().copied().unwrap_or_default();
        let writes = method.map_or(may_write, |method| !method.is_safe());
        let (kind, words) = match ROUTES.iter().find(|(listed, ..)| *listed == route) {
            Some((_, kind, words)) => (*kind, (*words).to_owned()),
            None if first == "login" && writes => (Login, "log in".to_owned()),
            None if is_secret => (Secret, route.clone()),
            None if writes => (Write, route.clone()),
            None => {
                let named: Vec<_> = segments.iter().copied().filter(|part| *part != "{}").collect();
                (Read, format!("read {}", named.join(" ").trim()))
            }
        };
        let when = match kind {
            Read => When::Refused,
            _ if first == "login" => When::Login,
            _ if ALWAYS.contains(&first) => When::Always,
            _ => When::Recording,
        };
        Self { kind, when, noun: noun(&segments), route, words }
    }

    /// Creates the initial audit record for a request, from its route and the `name` in its path.
    pub(super) fn record(&self, method: &Method, name: Option<&str>) -> Record {
        let verb = name.and_then(|name| name.rsplit_once('/'));
        let (words, name) = match verb.filter(|_| method == Method::POST) {
            _ if self.route != IMAGE_VERBS => (self.words.as_str(), name),
            Some((image, "tag")) => ("tag image", Some(image)),
            Some((image, "push")) => ("push image to registry", Some(image)),
            _ if method == Method::DELETE => ("remove image", name),
            _ => (self.words.as_str(), name),
        };
        let object = name.map(str::to_owned);
        let stack = object.clone().filter(|_| self.noun == Noun::Stack);
        Record { kind: self.kind, action: words.to_owned(), object, stack, ..Record::default() }
    }

    /// Whether the action can make this node a manager. If so, whether to record the request is
    /// known only afterwards, from the new manager's store.
    pub(super) fn may_start_manager(&self) -> bool {
        self.kind == Write && self.route.starts_with("POST /swarm/")
    }

    /// Whether the action has a human-readable description, and not only its method and path.
    #[cfg(test)]
    pub(crate) fn has_words(&self) -> bool {
        self.words != self.route
    }
}

/// The kind of the first object that the path names.
fn noun(segments: &[&str]) -> Noun {
    match segments.iter().take_while(|part| **part != "{}").last().copied().unwrap_or_default() {
        "services" => Noun::Service,
        "tasks" | "one-offs" => Noun::Task,
        "nodes" | "builders" => Noun::Node,
        "networks" => Noun::Network,
        "volumes" => Noun::Volume,
        "secrets" => Noun::Secret,
        "configs" => Noun::Config,
        "stacks" => Noun::Stack,
        "containers" => Noun::Container,
        "exec" => Noun::Exec,
        _ => Noun::Other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_that_nobody_has_listed_is_recorded_if_it_may_write_or_has_a_secret() {
        let of = |method, is_secret| Action::of(method, "/shoal/v1/new/{name}", true, is_secret);
        assert_eq!(of(Some(&Method::PUT), false).words, "PUT /new/{}");
        assert_eq!(of(Some(&Method::PUT), false).when, When::Recording);
        assert_eq!(of(None, false).when, When::Recording);
        assert_eq!(of(Some(&Method::GET), true).when, When::Recording);
        assert_eq!(of(Some(&Method::GET), false).when, When::Refused);
    }

    #[test]
    fn the_verb_behind_the_name_of_an_image_is_the_action() {
        let action = Action::of(None, "/images/{*rest}", true, false);
        let told = |method| {
            let record = action.record(&method, Some("team/tag"));
            format!("{} {}", record.action, record.object.unwrap())
        };
        assert_eq!(told(Method::POST), "tag image team");
        assert_eq!(told(Method::DELETE), "remove image team/tag");
    }
}
