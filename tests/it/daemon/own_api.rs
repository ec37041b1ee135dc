//! `/shoal/v1` on real daemons: its answers fit its OpenAPI document, a watch resumes, and changes
//! name their author.

use crate::harness::registry::{REGISTRY, Registry, Users, noise_layer};
use crate::harness::socket::{request, request_at};
use crate::harness::{TestCluster, eventually, script, with_cluster, with_hosts};
use serde_json::Value;
use shoal_wire::v1::watch::{Kind, WatchLine};
use shoal_wire::v1::{Error, ErrorCode};
use std::collections::BTreeSet;

const OBJECTS: &str = script!("own_api.sh", "make_objects");
const ONE_OFF: &str = r#"{"Args":["true"]}"#;

#[test]
fn root_every_json_answer_fits_the_openapi_document() {
    with_hosts(1, 1, &["--insecure-registry", REGISTRY], async |test| {
        test.cluster().join_all().await.unwrap();
        test.wait_ready(2).await;
        let registry = Registry::start(test, Users::Open).await;
        registry.push("shop", "1", &[noise_layer("file", 16).0]);
        test.shoal_script(OBJECTS).await;
        let document: Value =
            serde_json::from_str(&request(test, "GET /shoal/v1/openapi.json", "").1).unwrap();
        let mut unchecked = json_operations(&document);
        let image = format!("?name={REGISTRY}/shop:1");
        let task = test.shoal("manager1", "svc ps -q web").await;
        let (_, one_off) = request(test, "POST /shoal/v1/services/stuck/one-offs", ONE_OFF);
        let one_off: Value = serde_json::from_str(&one_off).unwrap();
        let one_off_calls = [
            ("get /one-offs/{name}", one_off["ID"].as_str().unwrap(), "", ""),
            ("post /services/{name}/one-offs", "stuck", "", ONE_OFF),
        ];
        let all_calls = one_off_calls.into_iter().chain(calls(&image, task.trim()));
        let all_calls = all_calls.chain(calls_of_a_team());
        for (route, name, query, body) in all_calls {
            let (method, path) = route.split_once(' ').unwrap();
            let line = format!(
                "{} /shoal/v1{}{query}",
                method.to_uppercase(),
                path.replace("{name}", name)
            );
            let (status, text) = request(test, &line, body);
            let responses = &document["paths"][format!("/shoal/v1{path}")][method]["responses"];
            let content = responses[status.to_string()]["content"].as_object();
            let content = content.unwrap_or_else(|| panic!("{line}: {status} {text}"));
            assert!(!text.is_empty(), "{line}");
            for value in text.lines().map(|line| serde_json::from_str(line).unwrap()) {
                let fit = validate(&document, &content.values().next().unwrap()["schema"], &value);
                assert_eq!(fit, Ok(()), "{line}: {value}");
            }
            unchecked.remove(route);
        }
        // Routes that this test does not call are covered elsewhere. A restore returns the same
        // type as `survivor`. The backup tests list and restore backups. The platform test combines
        // images. Providers, logins and links need an issuer or a user at the access port, which
        // the tests in `team` have. The Docker import tests have a Docker to import images and
        // secrets from. `deploy_outcomes.sh` reads the probes of routes.
        unchecked.retain(|route| !route.starts_with("post /login/"));
        let untried = [
            "delete /providers/{name}",
            "get /backups",
            "get /stacks/{name}/probes",
            "post /browser-links",
            "post /docker-projects/{name}/image",
            "post /docker-projects/{name}/secret",
            "post /images/combine",
            "post /providers",
            "post /providers/{name}/users",
            "post /restores",
            "post /stacks/{name}/files",
            "post /swarm/backups/restore",
            "post /swarm/restore",
        ];
        assert_eq!(unchecked, untried.map(str::to_owned).into());

        errors_have_codes(test);
        registry.stop(test).await;
    });
}

const PLANNED: &str =
    r#"{"Services":[{"Name":"new","TaskTemplate":{"ContainerSpec":{"Image":"busybox"}}}]}"#;

/// Returns a request for each route: the name to put in its path, a query and a body. `image` is
/// the query that names an image in a registry.
fn calls<'a>(image: &'a str, task: &'a str) -> Vec<(&'a str, &'a str, &'a str, &'a str)> {
    vec![
        ("get /openapi.json", "", "", ""),
        ("get /services/{name}/explain", "stuck", "", ""),
        ("get /services/{name}/history", "web", "", ""),
        ("get /services/{name}/diff", "web", "", ""),
        ("post /services/{name}/runs", "job", "", ""),
        ("get /services/{name}/runs", "job", "", ""),
        ("get /services/{name}/second-copy", "web", "", ""),
        ("post /builds/plan", "", "", r#"{"Builds":[{"Platforms":["linux/s390x"]}]}"#),
        ("get /tasks/{name}", "web", "", ""),
        ("post /plan", "", "", PLANNED),
        ("get /services/{name}/progress", "web", "", ""),
        ("post /stacks/{name}/deploy", "shop", "", r#"{"File":"services: {}"}"#),
        ("get /stacks/{name}", "shop", "", ""),
        ("get /stacks/{name}/watch", "shop", "", ""),
        ("get /stacks/{name}/content", "shop", "?version=1", ""),
        ("get /stacks/{name}/basis", "shop", "", ""),
        ("post /stacks/{name}/variables", "shop", "", r#"{"Set":{"A":"1"}}"#),
        ("get /stacks/{name}/variables", "shop", "", ""),
        ("post /stacks/{name}/compare-secrets", "shop", "", "{}"),
        ("get /stacks/{name}/build-log", "shop", "?version=1", ""),
        ("post /stacks/{name}/rollback", "shop", "", r#"{"To":1}"#),
        ("get /volumes", "", "", ""),
        ("get /volumes/{name}", "data", "", ""),
        ("get /set-aside", "", "", ""),
        ("get /routes", "", "", ""),
        ("get /ingress", "", "", ""),
        ("post /ingress/nodes/{name}/leave", "worker1", "", "{}"),
        ("get /ingress/dns", "", "", ""),
        ("get /certificates", "", "", ""),
        ("get /acme", "", "", ""),
        ("get /local-root", "", "", ""),
        ("post /certificates/rotate", "", "?keys=account", ""),
        ("get /tokens", "", "", ""),
        ("post /tokens/rotate", "", "?role=worker", ""),
        ("post /tokens/single-use", "", "?role=worker", ""),
        ("get /swarm/backups", "", "", ""),
        ("get /swarm/survivor", "", "", ""),
        ("post /images/push", "", "?name=busybox", ""),
        ("get /registry/repositories", "", image, ""),
        ("get /registry/tags", "", image, ""),
        ("get /registry/referrers", "", image, ""),
        ("delete /registry/manifest", "", image, ""),
        ("get /net/check", "", "", ""),
        ("get /usage", "", "", ""),
        ("get /watch", "", "", ""),
        ("get /status", "", "", ""),
        ("get /status/watch", "", "", ""),
        ("get /events", "", "?since=1h", ""),
        ("get /services/{name}/logs", "web", "", ""),
        ("get /stacks/{name}/logs", "site", "", ""),
        ("get /tasks/{name}/logs", task, "", ""),
        ("get /requests", "", "", ""),
        ("get /routes/traffic", "", "", ""),
        ("get /usage/history", "", "", ""),
        ("get /nodes/{name}/disk", "worker1", "", ""),
        ("post /nodes/{name}/prune", "worker1", "", "{}"),
        ("get /nodes/{name}/what-if", "worker1", "", ""),
        ("get /nodes/{name}/replacement", "worker1", "", ""),
        ("get /nodes/{name}/held-volumes", "worker1", "", ""),
        ("get /nodes/{name}/drain", "worker1", "", ""),
        ("post /volumes/{name}/policy/review", "data", "", "{}"),
        ("get /images/pin", "", "?name=busybox", ""),
        ("post /routes/traefik/plan", "", "", "{}"),
        ("post /plan/drain", "", "", r#"{"Nodes":["worker1"]}"#),
        ("post /plan/rebalance", "", "", "{}"),
        ("post /silences", "", "", r#"{"Subject":"stuck","Seconds":60}"#),
        ("get /silences", "", "", ""),
        ("post /nodes/{name}/drain", "worker1", "", r#"{"Force":true}"#),
    ]
}

/// As [`calls`], for receivers of alerts, users, their rights and the audit log.
fn calls_of_a_team<'a>() -> Vec<(&'a str, &'a str, &'a str, &'a str)> {
    let grants = r#"{"Grants":[{"Role":"viewer","Stacks":["shop"]}],"ExpiresSeconds":600}"#;
    let grant = r#"{"Role":"deployer","Stacks":["site"],"Hosts":["site.test"]}"#;
    let allowance = r#"{"Stacks":"shop","Allow":[{"Kind":"image","Name":"busybox"}]}"#;
    vec![
        ("post /receivers", "", "", r#"{"URL":"http://127.0.0.1:9/alerts"}"#),
        ("get /receivers", "", "", ""),
        ("post /access/open", "", "", "{}"),
        ("get /access", "", "", ""),
        ("get /access/listeners", "", "", ""),
        ("post /users/{name}/invitation", "anna", "", grants),
        ("post /users/{name}/grant", "anna", "", grant),
        ("post /users/{name}/revoke", "anna", "", r#"{"Stacks":["shop"]}"#),
        ("get /users/{name}", "anna", "", ""),
        ("post /access-tokens/{name}", "ci", "", grants),
        ("get /access-tokens", "", "", ""),
        ("get /providers", "", "", ""),
        ("get /login/providers", "", "", ""),
        ("get /users", "", "", ""),
        ("get /whoami", "", "", ""),
        ("post /allowances", "", "", allowance),
        ("get /allowances", "", "", ""),
        ("get /previews", "", "", ""),
        ("get /locked-stacks", "", "", ""),
        ("post /stacks/{name}/existing-data", "shop", "", "{}"),
        ("post /docker-projects/{name}/survey", "shop", "", "{}"),
        ("get /stacks", "", "", ""),
        ("post /audit/receivers", "", "", r#"{"URL":"http://127.0.0.1:9/audit"}"#),
        ("get /audit/status", "", "", ""),
        ("get /audit", "", "", ""),
        ("post /access/close", "", "", ""),
    ]
}

/// Errors of `/shoal/v1` have a code, and those of Docker's API only a message.
fn errors_have_codes(test: &TestCluster) {
    let worker = test.cluster().host("worker1").unwrap().socket();
    let volume = request(test, "GET /shoal/v1/volumes/data", "").1;
    let holder = serde_json::from_str::<shoal_wire::v1::volume::Volume>(&volume).unwrap().node;
    for ((status, text), expected) in [
        (request(test, "GET /shoal/v1/services/none/runs", ""), (404, ErrorCode::NotFound)),
        (request(test, "GET /shoal/v1/volumes?all=1", ""), (400, ErrorCode::InvalidArgument)),
        (
            request(test, &format!("POST /shoal/v1/nodes/{holder}/drain"), "{}"),
            (400, ErrorCode::ForceNeeded),
        ),
        (request_at(&worker, "GET /shoal/v1/volumes", ""), (503, ErrorCode::NotAManager)),
    ] {
        assert_eq!((status, serde_json::from_str::<Error>(&text).unwrap().code), expected);
    }
    let dockers = request(test, "GET /services/none", "");
    assert_eq!(dockers, (404, "{\"message\":\"service none not found\"}\n".to_owned()));
}

/// The operations whose successful answer is JSON, as `get /volumes`.
fn json_operations(document: &Value) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let responses = operation["responses"].as_object().unwrap().iter();
            let contents = responses.filter(|(status, _)| *status != "default");
            let mut types = contents.filter_map(|(_, it)| it["content"].as_object()).flatten();
            if types.any(|(media_type, _)| media_type.starts_with("application/json")) {
                all.insert(format!("{method} {}", path.trim_start_matches("/shoal/v1")));
            }
        }
    }
    all
}

/// Checks the keywords of JSON Schema that give a value its shape. Unlike JSON Schema, it refuses
/// undescribed fields.
fn validate(document: &Value, schema: &Value, value: &Value) -> Result<(), String> {
    if let Some(reference) = schema["$ref"].as_str() {
        return validate(document, document.pointer(&reference[1..]).ok_or(reference)?, value);
    }
    let list = |key: &str| schema[key].as_array().cloned();
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    let kinds = list("type").or_else(|| Some(vec![schema.get("type")?.clone()]));
    let words = list("enum").or_else(|| Some(vec![schema.get("const")?.clone()]));
    let choices = list("oneOf").or_else(|| list("anyOf"));
    let fits = kinds.is_none_or(|kinds| kinds.contains(&kind.into()))
        && words.is_none_or(|words| words.contains(value))
        && choices.is_none_or(|all| all.iter().any(|one| validate(document, one, value).is_ok()))
        && list("required")
            .filter(|_| value.is_object())
            .into_iter()
            .flatten()
            .all(|name| value.get(name.as_str().unwrap()).is_some());
    if !fits {
        return Err(format!("{value} does not fit {schema}"));
    }
    for item in value.as_array().into_iter().flatten() {
        validate(document, &schema["items"], item)?;
    }
    for (name, field) in value.as_object().into_iter().flatten() {
        let described = match schema.get("properties") {
            Some(fields) => fields.get(name).ok_or(format!("`{name}` is not described"))?,
            None => &schema["additionalProperties"],
        };
        validate(document, described, field)?;
    }
    Ok(())
}

#[test]
fn root_a_watch_resumes_on_another_manager_and_changes_name_their_author() {
    with_cluster(3, 0, async |test| {
        test.allow_slow_restarts().await;
        let leader = test.leader("manager1").await;
        let follower = test.follower().await;
        for name in ["kept", "changed", "removed"] {
            test.shoal(&leader, &format!("svc create -d --name {name} --replicas 0 busybox true"))
                .await;
        }
        let watch = |socket: &std::path::Path, query: &str| {
            let (_, text) =
                request_at(socket, &format!("GET /shoal/v1/watch?kinds=service{query}"), "");
            let mut lines: Vec<WatchLine> =
                text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
            let Some(WatchLine::Synced { position }) = lines.pop() else { panic!("{text}") };
            let words = lines.into_iter().map(|line| match line {
                WatchLine::Reset => "reset".to_owned(),
                WatchLine::Service(service) => service.spec.name,
                WatchLine::Removed { kind: Kind::Service, id } => id,
                other => panic!("{other:?}"),
            });
            (words.collect::<BTreeSet<_>>(), position)
        };
        let (first, position) = watch(&test.cluster().host(&leader).unwrap().socket(), "");
        assert_eq!(first, ["reset", "kept", "changed", "removed"].map(str::to_owned).into());

        let removed = test.shoal(&leader, "svc inspect -f {{.ID}} removed").await;
        test.shoal(&follower, "svc update -d --env-add A=1 changed").await;
        test.shoal(&follower, "svc rm removed").await;
        let authors = test.shoal(&leader, "svc history changed --format {{.Author}}").await;
        assert_eq!(authors, format!("root@{leader}\nroot@{follower}\n"));

        test.cluster_mut().host_mut(&leader).unwrap().kill_daemon().await.unwrap();
        let socket = test.cluster().host(&follower).unwrap().socket();
        let expected = ["changed", removed.trim()].map(str::to_owned).into();
        eventually("the follower has applied both changes", async || {
            let (missed, _) = watch(&socket, &format!("&since={position}"));
            if missed == expected { Ok(()) } else { Err(format!("{missed:?}")) }
        })
        .await;
    });
}
