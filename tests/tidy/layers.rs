//! Checks the manager's layering rules that crate boundaries don't enforce.

use crate::imports::{imports, production_files};
use crate::root;

/// Clippy enforces the bans on clocks and randomness. It reads only the nearest `clippy.toml`, so
/// those of both crates must repeat the root's.
#[test]
fn store_and_rules_have_no_clock_and_no_random_numbers() {
    let [common, store, rules] = [".", "manager/store", "manager/rules"].map(|directory| {
        std::fs::read_to_string(root().join(directory).join("clippy.toml")).expect("readable")
    });
    assert_eq!(store, rules, "both crates have the same bans");
    let wanted =
        common.lines().chain(["Instant", "SystemTime", "RandomState", "HashMap", "HashSet"]);
    let missing: Vec<_> = wanted.filter(|line| !store.contains(line)).collect();
    assert!(missing.is_empty(), "add these to the `clippy.toml` of both crates: {missing:#?}");
}

#[test]
fn loops_never_import_control() {
    let files = production_files();
    let mut of_loops = imports(&files);
    of_loops.retain(|import| import.from.starts_with("manager/src/loops/"));
    assert!(!of_loops.is_empty(), "no import was found");
    let wrong = of_loops.iter().filter(|import| import.to.starts_with("manager/src/control/"));
    let wrong: Vec<_> = wrong.map(|import| (import.from, import.item)).collect();
    assert!(wrong.is_empty(), "move these items into `manager/rules`, or pass them in: {wrong:#?}");
}

/// The ways to refuse a request, other than for a missing object or a missing leader.
const REFUSALS: [(&str, &str); 9] = [
    ("Failure", "precondition"),
    ("Failure", "invalid"),
    ("Failure", "out_of_date"),
    ("ErrorCode", "FailedPrecondition"),
    ("ErrorCode", "InvalidArgument"),
    ("ErrorCode", "AlreadyExists"),
    ("ErrorCode", "Conflict"),
    ("ErrorCode", "PermissionDenied"),
    ("ErrorCode", "ResourceExhausted"),
];

/// The files of `control` that may each contain one refusal, because it reports a failure that no
/// validation rule could predict.
const REPORTERS: [&str; 6] = [
    // A receiver did not accept the test alert.
    "alert.rs",
    // The clients of the CA and of the DNS provider can't use the settings.
    "certificate.rs",
    // An external CA did not sign.
    "cluster.rs",
    // A node did not send its new key.
    "feeds.rs",
    // A registry did not confirm an image.
    "images.rs",
    // A key could not be generated.
    "port.rs",
];

#[test]
fn control_leaves_refusals_to_the_rules() {
    let mut found = Vec::new();
    for (name, code) in production_files() {
        let Some(name) = name.strip_prefix("manager/src/control/") else { continue };
        // These two only carry requests and their errors between nodes.
        if ["forward.rs", "server.rs"].contains(&name) {
            continue;
        }
        let tokens: Vec<_> = code.split_whitespace().collect();
        let refusals = tokens.windows(4).filter(|path| REFUSALS.contains(&(path[0], path[3])));
        found.extend(refusals.map(|_| name.to_owned()));
    }
    found.sort();
    assert_eq!(found, REPORTERS, "decide in a pure function in `manager/rules/src/requests`");
}
