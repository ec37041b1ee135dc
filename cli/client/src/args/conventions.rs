//! Tests the conventions that all commands follow.

use super::{Cli, Command};
use clap::{Arg, CommandFactory as _, Parser as _};
use std::path::Path;

/// The most flags that a command may list without a heading.
const UNGROUPED_FLAGS_MAX: usize = 25;

/// Calls `check` with the full name and the definition of every command.
fn for_each_command(check: fn(&str, &clap::Command)) {
    fn visit(path: &str, command: &clap::Command, check: fn(&str, &clap::Command)) {
        check(path, command);
        for inner in command.get_subcommands() {
            visit(&format!("{path} {}", inner.get_name()), inner, check);
        }
    }
    let mut root = Cli::command();
    root.build();
    visit("shoal", &root, check);
}

fn parse(line: &str) -> Result<Cli, clap::Error> {
    Cli::try_parse_from(["shoal"].into_iter().chain(line.split(' ')))
}

#[test]
fn plan_and_dry_run_are_accepted_together() {
    for_each_command(|path, command| {
        let names = command.get_arguments().filter_map(Arg::get_long_and_visible_aliases);
        let names: Vec<&str> = names.flatten().collect();
        assert_eq!(names.contains(&"plan"), names.contains(&"dry-run"), "{path}");
    });
    for line in ["deploy --dry-run", "node drain --dry-run a", "install --plan"] {
        parse(line).unwrap();
    }
}

#[test]
fn cluster_is_an_alias_of_swarm() {
    assert!(matches!(parse("cluster update --autolock").unwrap().command, Command::Swarm(_)));
}

#[test]
fn long_help_is_grouped_under_headings() {
    for_each_command(|path, command| {
        let flags = command.get_arguments().filter(|arg| !arg.is_positional());
        let ungrouped = flags.filter(|arg| !arg.is_hide_set() && arg.get_help_heading().is_none());
        assert!(ungrouped.count() <= UNGROUPED_FLAGS_MAX, "`{path}` needs more headings");
    });
}

#[test]
fn yes_is_accepted_only_where_no_data_is_at_risk() {
    let safe = ["network prune", "image prune", "builder prune", "node prune a", "swarm update"];
    for command in safe {
        for flag in ["--yes", "-y", "--force", "-f"] {
            parse(&format!("{command} {flag}")).unwrap();
        }
    }
    for command in [
        "container prune",
        "volume prune",
        "system prune",
        "node prune --containers a",
        "node prune --volume data a",
        "volume reset data",
    ] {
        parse(&format!("{command} --force")).unwrap();
        assert!(parse(&format!("{command} --yes")).is_err(), "{command}");
    }
}

/// Clap would print a doc comment on an `Args` or `Subcommand` type as the description of every
/// command that uses the type.
#[test]
fn no_type_with_flags_or_subcommands_has_a_doc_comment() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/args");
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let code = std::fs::read_to_string(&path).unwrap();
        for (above, line) in code.lines().zip(code.lines().skip(1)) {
            let derives_clap = line.starts_with("#[derive(")
                && (line.contains("Args") || line.contains("Subcommand"));
            assert!(!derives_clap || !above.starts_with("///"), "{}: {above}", path.display());
        }
    }
}
