//! Checks the conventions by which a test's module path decides when and how it runs.

use crate::{root, source_files};

/// nextest says nothing about a pattern that matches no test, so a renamed module would silently
/// lose its timeout and its slots.
#[test]
fn nextest_names_only_modules_that_exist() {
    let config = std::fs::read_to_string(root().join(".config/nextest.toml")).expect("readable");
    let mut modules = Vec::new();
    for rest in config.split("test(").skip(1) {
        let line = rest.lines().next().unwrap_or_default();
        let Some((pattern, _)) = line.split_once("::/)") else {
            panic!("a pattern names modules, and so ends with `::`: {line}");
        };
        let names = pattern.split(['/', '^', '(', '|', ')']).map(|name| name.trim_matches(':'));
        modules.extend(names.filter(|name| !["", "ci", "long"].contains(name)));
    }
    assert!(!modules.is_empty(), "no module was found");
    modules.retain(|module| {
        let path = root().join("tests/it").join(module.replace("::", "/"));
        !path.is_dir() && !path.with_extension("rs").is_file()
    });
    assert!(modules.is_empty(), "not in tests/it: {modules:#?}");
}

/// Slow tests go into a module `ci` or `long`. `#[ignore]` hides a test from every machine, unless
/// a command of xtask asks for it.
#[test]
fn an_ignored_test_names_the_command_that_runs_it() {
    let mut files = Vec::new();
    source_files(&root(), &mut files);
    let runners = [
        "xtask clients",
        "xtask simulate",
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
    assert!(hidden.is_empty(), "put these into a module `ci` or `long` instead: {hidden:#?}");
}
