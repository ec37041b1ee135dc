//! The manager's store and its rules are pure, so every manager computes the same from the same entries.
//!
//! Clippy's bans hold for a whole crate, and the rest of the manager needs clocks. So this reads the source.

use crate::imports::{imports, production_files};

const STORE: &str = "manager/src/store/";
const RULES: &str = "manager/src/rules/";

/// Names of clocks, of sources of random numbers, and of maps whose order is random.
const IMPURE_NAMES: [&str; 9] = [
    "Instant",
    "SystemTime",
    "UNIX_EPOCH",
    "rand",
    "getrandom",
    "SystemRandom",
    "RandomState",
    "HashMap",
    "HashSet",
];

#[test]
fn store_and_rules_have_no_clock_and_no_random_numbers() {
    let mut files = production_files();
    files.retain(|(name, _)| name.starts_with(STORE) || name.starts_with(RULES));
    assert!(files.len() > 50, "only {} files were found", files.len());
    let mut wrong = Vec::new();
    for (name, code) in &files {
        let impure = code.split_whitespace().filter(|token| IMPURE_NAMES.contains(token));
        wrong.extend(impure.map(|token| format!("{name}: {token}")));
    }
    assert!(
        wrong.is_empty(),
        "take the time and new ids as arguments, and use sorted maps: {wrong:#?}"
    );
}

#[test]
fn rules_import_only_the_store_and_loops_never_import_control() {
    let files = production_files();
    let mut wrong = Vec::new();
    for import in imports(&files) {
        let is_allowed = if import.from.starts_with(STORE) {
            import.to.starts_with(STORE)
        } else if import.from.starts_with(RULES) {
            import.to.starts_with(STORE) || import.to.starts_with(RULES)
        } else if import.from.starts_with("manager/src/loops/") {
            !import.to.starts_with("manager/src/control/")
        } else {
            true
        };
        if !is_allowed {
            wrong.push(format!("{} imports {} from {}", import.from, import.item, import.to));
        }
    }
    assert!(wrong.is_empty(), "move these items into `rules`, or pass them in: {wrong:#?}");
}
