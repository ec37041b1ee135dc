//! Project rules that the compiler does not check: the allowed dependencies between crates, and the
//! size of files.

mod api_page;
mod book;
mod circles;
mod comments;
mod errors;
mod imports;
mod lanes;
mod layers;
mod names;
mod promises;
mod scripts;
mod sealed;
mod traits;

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Longest file, in lines; aim for half of it.
const FILE_LINES_MAX: usize = 800;

/// Every crate that does I/O may depend on this one.
const ATOMIC_FILE: &str = "shoal-atomic-file";
/// Every crate that starts tasks may depend on this one.
const SPAWN: &str = "shoal-spawn";
/// Every crate that retries may depend on this one.
const BACKOFF: &str = "shoal-backoff";
/// The allowed dependencies between the workspace's crates. Transitive dependencies are allowed
/// without being listed.
const ARROWS: &[(&str, &[&str])] = &[
    (ATOMIC_FILE, &[]),
    (SPAWN, &[]),
    (BACKOFF, &[]),
    ("shoal-units", &[]),
    ("shoal-wire", &["shoal-units"]),
    ("shoal-model", &["shoal-units"]),
    ("shoal-compose", &["shoal-wire", "shoal-model", "shoal-units"]),
    ("shoal-scheduler", &["shoal-model"]),
    ("shoal-transport", &["shoal-http", "shoal-model"]),
    ("shoal-overlay-net", &["shoal-model"]),
    ("shoal-proxy", &["shoal-model"]),
    ("shoal-traefik", &["shoal-model", "shoal-units"]),
    ("shoal-store", &["shoal-scheduler", "shoal-traefik", "shoal-model"]),
    ("shoal-raft", &["shoal-store", "shoal-transport", "shoal-model"]),
    (
        "shoal-rules",
        &[
            "shoal-store",
            "shoal-http",
            "shoal-scheduler",
            "shoal-traefik",
            "shoal-transport",
            "shoal-model",
        ],
    ),
    (
        "shoal-manager",
        &[
            "shoal-raft",
            "shoal-rules",
            "shoal-store",
            "shoal-http",
            "shoal-scheduler",
            "shoal-transport",
            "shoal-model",
        ],
    ),
    ("shoal-tree", &["shoal-model"]),
    ("shoal-dockerfile", &["shoal-tree", "shoal-model"]),
    ("shoal-http", &[]),
    ("shoal-oidc", &["shoal-http", "shoal-model"]),
    ("shoal-delta", &[]),
    ("shoal-buildkit", &["shoal-tree", "shoal-model"]),
    ("shoal-image", &["shoal-dockerfile", "shoal-http", "shoal-tree", "shoal-model"]),
    ("shoal-runtime", &["shoal-wire", "shoal-model"]),
    (
        "shoal-engine",
        &[
            "shoal-wire",
            "shoal-image",
            "shoal-dockerfile",
            "shoal-http",
            "shoal-tree",
            "shoal-runtime",
            "shoal-overlay-net",
            "shoal-transport",
            "shoal-model",
            "shoal-units",
        ],
    ),
    ("shoal-ingress", &["shoal-proxy", "shoal-runtime", "shoal-model"]),
    ("shoal-history", &["shoal-engine", "shoal-runtime", "shoal-wire", "shoal-model"]),
    ("shoal-agent", &["shoal-engine", "shoal-image", "shoal-transport", "shoal-model"]),
    (
        "shoal-volumes",
        &[
            "shoal-agent",
            "shoal-engine",
            "shoal-tree",
            "shoal-transport",
            "shoal-model",
            "shoal-units",
        ],
    ),
    (
        "shoal-build",
        &[
            "shoal-delta",
            "shoal-buildkit",
            "shoal-engine",
            "shoal-image",
            "shoal-dockerfile",
            "shoal-http",
            "shoal-tree",
            "shoal-model",
            "shoal-units",
        ],
    ),
    (
        "shoal-queries",
        &[
            "shoal-tree",
            "shoal-agent",
            "shoal-build",
            "shoal-volumes",
            "shoal-history",
            "shoal-engine",
            "shoal-image",
            "shoal-overlay-net",
            "shoal-transport",
            "shoal-wire",
            "shoal-model",
        ],
    ),
    (
        "shoal-api",
        &[
            "shoal-queries",
            "shoal-buildkit",
            "shoal-oidc",
            "shoal-wire",
            "shoal-build",
            "shoal-history",
            "shoal-image",
            "shoal-dockerfile",
            "shoal-http",
            "shoal-tree",
            "shoal-engine",
            "shoal-overlay-net",
            "shoal-transport",
            "shoal-model",
        ],
    ),
    (
        "shoal-daemon",
        &[
            "shoal-tree",
            "shoal-ingress",
            "shoal-api",
            "shoal-queries",
            "shoal-build",
            "shoal-wire",
            "shoal-agent",
            "shoal-volumes",
            "shoal-history",
            "shoal-image",
            "shoal-http",
            "shoal-engine",
            "shoal-manager",
            "shoal-raft",
            "shoal-rules",
            "shoal-store",
            "shoal-overlay-net",
            "shoal-transport",
            "shoal-model",
            "shoal-units",
        ],
    ),
    // The client may depend on neither the engine nor the manager, or each change in them would
    // compile it again.
    (
        "shoal-client",
        &[
            "shoal-delta",
            "shoal-http",
            "shoal-buildkit",
            "shoal-wire",
            "shoal-compose",
            "shoal-units",
            "shoal-tree",
            "shoal-transport",
            "shoal-model",
        ],
    ),
    (
        "shoal-host",
        &[
            "shoal-client",
            "shoal-playground",
            "shoal-overlay-net",
            "shoal-transport",
            "shoal-model",
        ],
    ),
    ("shoal-portable", &["shoal-client"]),
    ("shoal-formats", &["shoal-model"]),
    ("shoal-guarantees", &[]),
    ("shoal-cli", &["shoal-client", "shoal-host", "shoal-daemon", "shoal-runtime"]),
];
/// Crates that may use all others.
const ANYTHING: &[&str] = &[
    "shoal-tests",
    "shoal-benches",
    "shoal-xtask",
    "shoal-chaos",
    "shoal-checker",
    "shoal-playground",
];
/// Nothing but the command line and the tests uses the playground.
const PLAYGROUND_USERS: &[&str] = &["shoal-host", "shoal-tests", "shoal-chaos"];
/// Crates without a clock, randomness, threads or I/O.
const PURE: &[(&str, &[&str])] = &[
    ("shoal-model", &[ATOMIC_FILE, SPAWN, BACKOFF, "tokio", "rand", "nix", "libc"]),
    ("shoal-scheduler", &[ATOMIC_FILE, SPAWN, BACKOFF, "tokio", "rand", "nix", "libc", "tracing"]),
    // The store takes only channels from tokio, for its watchers.
    ("shoal-store", &[ATOMIC_FILE, SPAWN, BACKOFF, "rand", "getrandom", "ring", "nix", "libc"]),
    (
        "shoal-rules",
        &[ATOMIC_FILE, SPAWN, BACKOFF, "tokio", "rand", "getrandom", "ring", "nix", "libc"],
    ),
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Normal dependencies of each crate of the workspace.
fn dependencies() -> BTreeMap<String, BTreeSet<String>> {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--format-version", "1", "--no-deps", "--offline"])
        .current_dir(root())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("cargo metadata is JSON");
    let packages = metadata["packages"].as_array().expect("packages");
    packages
        .iter()
        .map(|package| {
            let name = package["name"].as_str().expect("name").to_owned();
            let dependencies = package["dependencies"].as_array().expect("dependencies");
            let normal = dependencies.iter().filter(|dependency| dependency["kind"].is_null());
            let names = normal.filter_map(|dependency| dependency["name"].as_str());
            (name, names.map(str::to_owned).collect())
        })
        .collect()
}

#[test]
fn arrows_point_at_something_purer() {
    let allowed: BTreeMap<_, _> = ARROWS.iter().copied().collect();
    let mut wrong = Vec::new();
    for (name, dependencies) in dependencies() {
        for dependency in dependencies.iter().filter(|name| name.starts_with("shoal-")) {
            let may = match allowed.get(name.as_str()) {
                Some(allowed) => [ATOMIC_FILE, SPAWN, BACKOFF]
                    .iter()
                    .chain(*allowed)
                    .any(|name| name == dependency),
                None => ANYTHING.contains(&name.as_str()),
            };
            let playground = dependency == "shoal-playground";
            if !may || (playground && !PLAYGROUND_USERS.contains(&name.as_str())) {
                wrong.push(format!("{name} → {dependency}"));
            }
        }
    }
    assert!(wrong.is_empty(), "arrows that are not in the picture: {wrong:?}");
}

/// Only `shoal-http` may use `rustls-native-certs`. On macOS that library reads the keychain, and
/// then the client can only be linked with Apple's SDK.
#[test]
fn one_crate_reads_the_authorities_of_the_system() {
    let all = dependencies();
    let readers = all.iter().filter(|(_, used)| used.contains("rustls-native-certs"));
    assert_eq!(Vec::from_iter(readers.map(|(name, _)| name)), ["shoal-http"]);
}

#[test]
fn every_crate_is_in_the_picture() {
    for name in dependencies().keys() {
        let known =
            ARROWS.iter().any(|(known, _)| known == name) || ANYTHING.contains(&name.as_str());
        assert!(known, "{name} has no place in the picture");
    }
}

#[test]
fn pure_crates_have_no_clock_no_chance_and_no_io() {
    let dependencies = dependencies();
    for (name, forbidden) in PURE {
        let used: Vec<_> =
            forbidden.iter().filter(|used| dependencies[*name].contains(**used)).collect();
        assert!(used.is_empty(), "{name} uses {used:?}");
    }
}

#[test]
fn raft_library_stays_inside_the_manager() {
    for (name, dependencies) in dependencies() {
        if dependencies.contains("openraft") {
            assert_eq!(name, "shoal-raft");
        }
        if dependencies.contains("actix") {
            assert_eq!(name, "shoal-engine");
        }
    }
}

fn source_files(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).expect("readable directory").flatten() {
        let path = entry.path();
        let name = entry.file_name();
        let is_generated = name == "target" || name == "node_modules";
        if path.is_dir() && !is_generated && !name.to_string_lossy().starts_with('.') {
            source_files(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

/// Cluster events come from the manager and not from the engine. `node/history` merges the two.
#[test]
fn the_engine_has_no_events_of_the_cluster() {
    const WORDS: [&str; 4] =
        ["Scope::Swarm", "EventType::Task", "EventType::Stack", "EventType::Condition"];
    let mut files = Vec::new();
    source_files(&root().join("node/engine/src"), &mut files);
    assert!(!files.is_empty(), "no file was found");
    files.retain(|path| {
        let text = std::fs::read_to_string(path).expect("text");
        WORDS.iter().any(|word| text.contains(word))
    });
    assert!(files.is_empty(), "these name events of the cluster: {files:?}");
}

#[test]
fn no_file_is_too_long_to_read() {
    let mut files = Vec::new();
    source_files(&root(), &mut files);
    assert!(files.len() > 50, "only {} files were found", files.len());
    let lines = |path: &PathBuf| std::fs::read_to_string(path).expect("text").lines().count();
    let long: Vec<_> = files
        .iter()
        .map(|path| (lines(path), path))
        .filter(|(lines, _)| *lines > FILE_LINES_MAX)
        .collect();
    assert!(long.is_empty(), "longer than {FILE_LINES_MAX} lines: {long:?}");
}

#[test]
fn the_made_up_next_version_still_applies() {
    let mut apply = Command::new("git");
    apply.args(["apply", "--check", "tests/it/upgrades/next-version.patch"]).current_dir(root());
    let output = apply.output().expect("git runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn every_module_says_what_it_is_for() {
    let mut files = Vec::new();
    source_files(&root(), &mut files);
    let silent: Vec<_> = files
        .iter()
        .filter(|path| !std::fs::read_to_string(path).expect("text").contains("//! "))
        .collect();
    assert!(silent.is_empty(), "without a `//!` line: {silent:?}");
}

/// This replaces the lint `missing_docs`, which can't exempt fields and variants, whose names are
/// usually self-explanatory.
#[test]
fn public_types_and_functions_are_documented() {
    const KINDS: [&str; 8] = ["fn", "async", "const", "static", "struct", "enum", "trait", "type"];
    let mut files = Vec::new();
    source_files(&root(), &mut files);
    // The client's argument types are exempt, because a doc comment there would replace the
    // description of a command in the help.
    files.retain(|path| !path.starts_with(root().join("cli/client/src/args")));
    let mut bare = Vec::new();
    for path in files {
        let mut documented = false;
        for line in std::fs::read_to_string(&path).expect("text").lines().map(str::trim) {
            let kind = line.strip_prefix("pub ").and_then(|rest| rest.split(' ').next());
            // An API endpoint counts as documented, because its description is an argument, from
            // which the reference is generated.
            documented |= line.starts_with("pub const") && line.contains(": Endpoint");
            if !documented && kind.is_some_and(|kind| KINDS.contains(&kind)) {
                bare.push(format!("{}: {line}", path.display()));
            }
            // Attributes may come between a doc comment and its item. In a macro, the doc comment
            // is itself an attribute.
            let is_doc = line.starts_with("///") || line.starts_with("$(#[");
            documented =
                is_doc || (documented && !line.is_empty() && !line.ends_with([';', '{', '}']));
        }
    }
    assert!(bare.is_empty(), "without a doc comment: {bare:#?}");
}

/// Two fields with one tag would share a section, and a reader that knows only one of them would
/// misread it.
#[test]
fn no_two_added_fields_have_the_same_tag() {
    let mut files = Vec::new();
    source_files(&root(), &mut files);
    let mut places: BTreeMap<String, Vec<&PathBuf>> = BTreeMap::new();
    for path in files.iter().filter(|path| !path.ends_with("codec/tests.rs")) {
        let text = std::fs::read_to_string(path).expect("text");
        let attributes = text.lines().filter(|line| line.trim_start().starts_with("#[serde("));
        for tag in attributes.filter_map(|line| line.split_once("::<")?.1.split_once('>')) {
            places.entry(tag.0.to_owned()).or_default().push(path);
        }
    }
    assert!(!places.is_empty(), "no tag was found");
    places.retain(|_, paths| paths.len() > 1);
    assert!(places.is_empty(), "used twice: {places:?}");
}
