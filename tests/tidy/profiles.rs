//! The profiles in `.config/nextest.toml` name tests that exist.
//!
//! nextest says nothing about a name that matches no test, so a renamed test would silently change its profile.

use crate::{root, source_files};
use std::path::Path;

#[test]
fn every_test_that_a_profile_names_exists() {
    let config = std::fs::read_to_string(root().join(".config/nextest.toml")).expect("readable");
    let names = config.split("test(=").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
    let names: Vec<_> = names.collect();
    assert!(names.len() > 50, "only {} names were found", names.len());
    let missing: Vec<_> = names.into_iter().filter(|name| !exists(name)).collect();
    assert!(missing.is_empty(), "not in tests/it: {missing:#?}");
}

#[test]
fn a_name_in_the_wrong_module_or_cut_short_does_not_exist() {
    assert!(exists("tutorial::root_the_commands_of_the_tutorial_print_what_it_shows"));
    assert!(!exists("doctor::root_the_commands_of_the_tutorial_print_what_it_shows"));
    assert!(!exists("tutorial::root_the_commands_of_the_tutorial"));
}

/// Whether the file of that module in `tests/it` has this function, or gives its name to a macro.
fn exists(name: &str) -> bool {
    let Some((module, function)) = name.rsplit_once("::") else { return false };
    let path = root().join("tests/it").join(module.replace("::", "/"));
    let has_function = |file: &Path| {
        let text = std::fs::read_to_string(file).unwrap_or_default();
        text.contains(&format!("fn {function}(")) || text.contains(&format!("{function},"))
    };
    has_function(&path.with_extension("rs")) || has_function(&path.join("mod.rs"))
}

/// Slow tests go into a profile. `#[ignore]` hides a test from every machine, unless a command of xtask asks for it.
#[test]
fn an_ignored_test_names_the_command_that_runs_it() {
    let mut files = Vec::new();
    source_files(&root(), &mut files);
    let runners = [
        "xtask clients",
        "xtask soak",
        "xtask endurance",
        "xtask guest",
        "xtask upgrade",
        "only runs as a child",
    ];
    let mut hidden = Vec::new();
    for path in files {
        let text = std::fs::read_to_string(&path).expect("text");
        for line in text.lines().filter(|line| line.trim_start().starts_with("#[ignore")) {
            if !runners.iter().any(|runner| line.contains(runner)) {
                hidden.push(format!("{}: {line}", path.display()));
            }
        }
    }
    assert!(hidden.is_empty(), "put these into a profile instead: {hidden:#?}");
}
