//! The layers of the manager, as far as the borders of its crates do not guard them.

use crate::imports::{imports, production_files};
use crate::root;

/// Clippy enforces the bans. It reads only the nearest file, so that must repeat the root's.
#[test]
fn store_and_rules_have_no_clock_and_no_random_numbers() {
    let [common, store, rules] = [".", "manager/store", "manager/rules"].map(|folder| {
        std::fs::read_to_string(root().join(folder).join("clippy.toml")).expect("readable")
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
