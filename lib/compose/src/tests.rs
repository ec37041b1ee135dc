//! The conversion, by files and results. Each file in `golden` has cases, and each case has files,
//! a command and its result:
//!
//! ```text
//! === what it shows
//! --- compose.yaml
//! …
//! $ deploy [-c FILE]… [--profile NAME]… [--env-file FILE]… [NAME=VALUE]…
//! the result
//! ```
//! `config`, `config-raw` and `stored` take the place of `deploy`.

use super::{Input, Stack, convert, load};
use crate::error::Result;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

type Disk = BTreeMap<PathBuf, String>;

#[test]
fn golden_results_of_compose_files() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden");
    for entry in std::fs::read_dir(dir).unwrap().map(io::Result::unwrap) {
        let mut disk = Disk::new();
        let mut file = None;
        let mut found = String::new();
        let expected = std::fs::read_to_string(entry.path()).unwrap();
        for line in expected.lines() {
            let mut result = String::new();
            match (line.split_once(' ').unwrap_or_default(), &file) {
                (("===", _), _) => disk.clear(),
                (("---", name), _) => file = Some(Path::new("/app").join(name)),
                (("$", command), _) => (file, result) = (None, outcome(&disk, command)),
                (_, Some(file)) => disk.entry(file.clone()).or_default().extend([line, "\n"]),
                // Skip the expected result that is recorded in the golden file. It is generated
                // again.
                (_, None) => continue,
            }
            found.extend([line, "\n", &result]);
        }
        if std::env::var_os("SHOAL_UPDATE_GOLDEN").is_some() {
            std::fs::write(entry.path(), found).unwrap();
        } else {
            assert_eq!(found, expected, "SHOAL_UPDATE_GOLDEN=1 regenerates {:?}", entry.path());
        }
    }
}

#[test]
fn the_reference_has_a_type_a_default_and_a_valid_example_for_every_key() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = std::fs::read_to_string(dir.join("../../docs/reference/compose.md")).unwrap();
    let sources = std::fs::read_dir(dir.join("src")).unwrap().map(|entry| entry.unwrap().path());
    let sources = sources.filter(|path| path.is_file() && !path.ends_with("tests.rs"));
    let code = String::from_iter(sources.map(|path| std::fs::read_to_string(path).unwrap()));
    let is_name = |name: &&str| name.bytes().all(|it| it.is_ascii_lowercase() || it == b'-');
    let names = code.split("\"x-").skip(1).filter_map(|rest| rest.split('"').next());
    for name in names.filter(is_name).filter(|name| !name.is_empty()) {
        let heading = format!("`x-{name}`\n");
        let entry = page.split("\n### ").find(|entry| entry.starts_with(&heading)).expect(&heading);
        assert!(entry.contains("**Type:**") && entry.contains("**Default:**"), "{heading}");
        let example = entry.split("```yaml\n").nth(1).and_then(|rest| rest.split("```").next());
        let example = example.expect(&heading);
        assert!(example.contains(&format!("x-{name}:")), "{heading}");
        let disk = Disk::from([("/app/compose.yaml".into(), example.to_owned())]);
        let output = run(&disk, "deploy", false).unwrap_or_else(|error| panic!("{heading}{error}"));
        assert!(!output.lines().any(|line| line.starts_with("warning")), "{heading}{output}");
    }
}

#[test]
fn a_later_file_overrides_what_an_earlier_one_includes() {
    let included = "services: {a: {image: x, ports: ['80:80'], secrets: [s], extra_hosts: ['h:10.0.0.1']}}\n\
                    secrets: {s: {external: true}, t: {external: true}}\nvolumes: {v: {}}";
    for (service, expected, count) in [
        ("cpu_shares: 512", r#""CpuShares":512"#, 1),
        ("image: later", r#"Image: "later"#, 1),
        ("secrets: [{source: t, target: /run/secrets/s}]", r#""SecretName""#, 1),
        ("extra_hosts: ['h=10.0.0.1', 'h=10.0.0.2']", "10.0.0.", 2),
        ("ports: [':81:80']", r#""PublishedPort":81"#, 1),
        ("ports: ['127.0.0.1:80:80']", "both on one address and on all", 1),
        (
            "volumes: [{type: volume, source: v, target: /v, volume: {subpath: part}}]",
            r#""Subpath":"part""#,
            1,
        ),
    ] {
        let disk = Disk::from([
            ("/app/included".into(), included.to_owned()),
            ("/app/one".into(), "include: [included]".to_owned()),
            ("/app/two".into(), format!("services: {{a: {{{service}}}}}")),
        ]);
        let output = outcome(&disk, "deploy -c one -c two");
        assert_eq!(output.matches(expected).count(), count, "{service}: {output}");
    }
}

#[test]
fn a_schedule_makes_a_job_that_is_not_repeated() {
    let long = "x-schedule: {cron: '30 2 * * *', time_zone: Europe/Berlin, overlap: queue}";
    for (keys, expected) in [
        ("x-schedule: '@daily'", r#"Shoal: {"Schedule":"@daily"}"#),
        ("x-schedule: '@daily'", r#"Mode: {"ReplicatedJob""#),
        ("x-schedule: '@daily'", r#""Condition":"none""#),
        ("x-schedule: '@daily', restart: 'on-failure:3'", r#""MaxAttempts":3"#),
        ("deploy: {mode: global, x-schedule: '@daily'}", r#"Mode: {"GlobalJob""#),
        (long, r#"{"Overlap":"queue","Schedule":"30 2 * * *","TimeZone":"Europe/Berlin"}"#),
        ("x-schedule: {cron: '@daily', timezone: UTC}", "did you mean `time_zone`?"),
        ("x-schedule: {at: '@daily'}", "`cron` is required"),
    ] {
        let output = of_service(keys, "");
        assert!(output.contains(expected), "{keys}: {output}");
    }
}

#[test]
fn a_key_that_was_meant_for_shoal_gets_a_warning_and_one_of_the_user_does_not() {
    for (keys, top, expected) in [
        ("x-shedule: a", "", "did you mean `x-schedule`?"),
        ("x-cron: a", "", "schedule a job with `x-schedule`"),
        ("x-time-zone: a", "", "time_zone"),
        ("x-domains: [a]", "", "`x-routes`"),
        ("x-shoal: {routes: a}", "", "only the prefix"),
        ("x-backups: a", "", "write `x-backup` directly under a volume"),
        ("deploy: {x-route: [a]}", "", "write `x-routes` directly under a service"),
        ("environment: {x-schedule: a}", "", "write it directly under a service"),
        ("init: true", "x-routes: [a]", "write it directly under a service"),
    ] {
        let output = of_service(keys, top);
        assert!(output.starts_with("warning") && output.contains(expected), "{keys}: {output}");
    }
    let top = "x-routes: &routes []\nx-casaos: {main: a}";
    let output = of_service("x-notes: a, x-owner: b, x-hosts: &hosts [a]", top);
    assert!(!output.contains("warning"), "{output}");
}

#[test]
fn only_a_service_without_a_word_on_its_restarts_may_be_a_job() {
    for (keys, lives_as_under_compose, may_be_job) in [
        ("init: true", true, true),
        ("restart: always", true, false),
        ("deploy: {replicas: 1}", true, false),
        ("x-routes: ['a.test:80']", true, false),
        ("x-schedule: '@daily'", true, false),
        ("deploy: {labels: {shoal.lifecycle: swarm}}", false, false),
    ] {
        let settings = |top| ["Lifecycle", "MayBeJob"].map(|it| of_service(keys, top).contains(it));
        assert_eq!(settings("x-dialect: compose"), [lives_as_under_compose, may_be_job], "{keys}");
        assert_eq!(settings(""), [false; 2], "{keys}");
    }
}

#[test]
fn what_depends_on_a_fixed_address_or_on_a_sidecar_is_refused() {
    let fixed = "networks: {default: {ipv4_address: 10.2.0.2, ipv6_address: 'fd00::2'}}";
    for (keys, expected) in [
        ("dns: 10.2.0.2", "use the name `a`"),
        ("environment: ['URL=http://10.2.0.2:80/']", "`10.2.0.2` would be unreachable"),
        ("command: 'ping fd00:0::2'", "`fd00::2` would be unreachable"),
        ("pid: 'service:b'", "can't join a namespace of `b`"),
        ("post_start: [{command: id}]", "not supported: services have no hooks"),
        ("dns: 10.2.0.20", "service s_a"),
    ] {
        let keys = format!("{fixed}, {keys}");
        let output = of_service(&keys, "x-dialect: compose");
        assert!(output.contains(expected), "{keys}: {output}");
        assert!(of_service(&keys, "").contains("service s_a"), "{keys}");
    }
}

#[test]
fn what_works_as_its_author_meant_gets_no_warning() {
    for keys in ["volumes: ['v:/v:z', '/a:/a:Z']", "container_name: b, network_mode: host"] {
        let output = of_service(keys, "x-dialect: compose\nvolumes: {v: }");
        assert!(output.contains("service s_a") && !output.contains("warning"), "{output}");
    }
}

#[test]
fn only_the_dialect_compose_reads_expose_and_takes_a_bridge_without_a_warning() {
    for (dialect, expected) in [("compose", [true, false]), ("swarm", [false, true])] {
        let top = format!("x-dialect: {dialect}\nnetworks: {{default: {{driver: bridge}}}}");
        let output = of_service("expose: [80, 53-54/udp]", &top);
        let texts = [r#""Expose":["80/tcp","53-54/udp"]"#, "is an overlay"];
        assert_eq!(texts.map(|text| output.contains(text)), expected, "{output}");
    }
}

/// The result for a file with one service that has these keys, and with `top` above it.
fn of_service(keys: &str, top: &str) -> String {
    let text = format!("{top}\nservices: {{a: {{image: x, {keys}}}}}");
    outcome(&Disk::from([("/app/compose.yaml".into(), text)]), "deploy")
}

#[test]
fn small_files_cannot_fill_the_memory_or_the_stack() {
    let lines = |line: &dyn Fn(usize) -> String| (1..200).map(line).collect::<String>();
    let aliases = lines(&|n| format!("x-{n}: &a{n} [*a{0}, *a{0}]\n", n - 1));
    let nesting = lines(&|n| format!("x-{n}: &a{n} [[[*a{}]]]\n", n - 1));
    let chain = lines(&|n| format!("  s{n}: {{extends: s{}}}\n", n + 1));
    let doubling = lines(&|_| "A=$A$A\n".to_owned());
    for (text, variables, problem) in [
        (format!("x-0: &a0 x\n{aliases}"), String::new(), "more than 64 MiB"),
        (format!("x-0: &a0 x\n{nesting}"), String::new(), "nested more than 64"),
        ("- ".repeat(100_000), String::new(), "nested more than 64"),
        (format!("services:\n{chain}"), String::new(), "too long a chain"),
        (
            format!("x: '{}{}'", "${A:-".repeat(100), "}".repeat(100)),
            String::new(),
            "nested more than 32",
        ),
        ("services: {}".to_owned(), format!("A=x\n{doubling}"), "more than 64 MiB"),
        ("#".repeat(5 << 20), String::new(), "larger than 4 MiB"),
    ] {
        let disk =
            Disk::from([("/app/compose.yaml".into(), text), ("/app/.env".into(), variables)]);
        let output = outcome(&disk, "deploy");
        assert!(output.contains(problem), "{problem}: {output}");
    }
    let mut disk: Disk = (0..30)
        .map(|n| (format!("/app/{n}").into(), format!("include: ['{0}', '{0}']", n + 1)))
        .collect();
    disk.insert("/app/30".into(), "services: {}".to_owned());
    assert!(outcome(&disk, "deploy -c 0").contains("more than 64 MiB"));
}

#[test]
fn the_examples_convert_and_mean_the_same_after_config() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/stacks");
    let files = std::fs::read_dir(dir).unwrap().map(|it| it.unwrap().path().join("compose.yaml"));
    let files: Vec<_> = files.filter(|file| file.exists()).collect();
    assert_eq!(files.len(), 10);
    for file in files {
        let command = format!("-c {} PASSWORD=a$b", file.display());
        let run = |verb, disk: &Disk| run(disk, &format!("{verb} {command}"), true).unwrap();
        let printed =
            Disk::from([(super::node::joined(Path::new("/"), &file), run("config", &Disk::new()))]);
        assert_eq!(run("deploy", &printed), run("deploy", &Disk::new()));
        let (original, stored) =
            (std::fs::read_to_string(&file).unwrap(), run("stored", &Disk::new()));
        let comment = original.lines().next().filter(|line| line.starts_with('#'));
        assert!(stored.starts_with(comment.unwrap_or_default()), "{stored}");
    }
}

fn outcome(disk: &Disk, command: &str) -> String {
    run(disk, command, false).unwrap_or_else(|error| format!("{error}\n"))
}

fn run(disk: &Disk, command: &str, with_real_files: bool) -> Result<String> {
    let words: Vec<_> = command.split(' ').collect();
    let after = |flag| words.windows(2).filter(move |pair| pair[0] == flag).map(|pair| pair[1]);
    let files: Vec<_> = after("-c").map(PathBuf::from).collect();
    let usual = ["compose.yaml".into()];
    let variables = words.iter().filter_map(|word| word.split_once('='));
    let read = |path: &Path| match disk.get(&Path::new("/app").join(path)) {
        Some(text) => Ok(text.clone().into_bytes()),
        None if with_real_files => std::fs::read(path),
        None => Err(io::ErrorKind::NotFound.into()),
    };
    load(&Input {
        dir: "/app".into(),
        files: if files.is_empty() { &usual } else { &files },
        env_files: &after("--env-file").map(PathBuf::from).collect::<Vec<_>>(),
        target_env_files: &[],
        profiles: &after("--profile").map(str::to_owned).collect::<Vec<_>>(),
        variables: variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        interpolate: words[0] != "config-raw",
        read: &read,
        check_link: &|_, _| Ok(()),
    })
    .and_then(|project| {
        let result = match words[0] {
            "deploy" => shown(&convert(&project, "s", &Default::default(), true)?),
            "stored" => project.to_yaml_without_secrets(),
            _ => project.to_yaml()?,
        };
        Ok(project
            .warnings()
            .iter()
            .map(|warning| format!("warning: {warning}\n"))
            .collect::<String>()
            + &result)
    })
}

fn shown(stack: &Stack) -> String {
    let networks = stack
        .networks
        .iter()
        .map(|network| format!("network {} {}", network.name, compact(&network.spec)));
    let secrets = stack
        .secrets
        .iter()
        .map(|secret| format!("{} {} {}", secret.kind, secret.name, compact(&secret.spec)));
    let mut lines: Vec<_> = networks.chain(secrets).collect();
    for service in &stack.services {
        lines.push(format!("service {}", service.name));
        let mut spec = compact(&service.spec);
        let container =
            spec["TaskTemplate"].as_object_mut().unwrap().remove("ContainerSpec").unwrap();
        let task = spec.as_object_mut().unwrap().remove("TaskTemplate").unwrap();
        for part in [spec, task, container] {
            lines.extend(
                part.as_object().unwrap().iter().map(|(key, value)| format!("  {key}: {value}")),
            );
        }
        lines.extend(service.dependencies.iter().map(|dependency| format!("  {dependency:?}")));
        lines.extend(service.build.iter().map(|it| format!("  {it:?}")));
        lines.extend(service.pull.iter().map(|it| format!("  pull: {it:?}")));
    }
    lines.join("\n") + "\n"
}

/// A spec as JSON, without the fields that are zero.
fn compact(spec: &impl serde::Serialize) -> Value {
    fn drop_zeros(value: &mut Value) {
        value.as_array_mut().into_iter().flatten().for_each(drop_zeros);
        if let Some(fields) = value.as_object_mut() {
            // Keep these fields even if they are zero: an empty object selects a mode, and a
            // parallelism of zero means "all".
            let says_something = |key: &str| matches!(key, "Mode" | "Parallelism" | "Init");
            fields.retain(|key, field| says_something(key) || !shoal_wire::go::is_zero(field));
            fields.iter_mut().filter(|it| it.0 != "Mode").for_each(|(_, field)| drop_zeros(field));
        }
    }
    let mut value = json!(spec);
    drop_zeros(&mut value);
    value
}
