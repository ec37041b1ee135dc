//! Tests that every command suggested in Shoal's messages can be parsed. Placeholders in a
//! suggestion are not checked.

use clap::Command;
use std::path::Path;

/// The directories with the code of the product.
const SOURCES: [&str; 7] = ["cli", "lib", "manager", "model", "node", "overlay-net", "scheduler"];

#[test]
fn every_suggested_command_has_only_subcommands_and_flags_that_exist() {
    let mut root = <super::Cli as clap::CommandFactory>::command();
    root.build();
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut texts = Vec::new();
    SOURCES.iter().for_each(|name| read_all(&repository.join(name), &mut texts));
    let commands: Vec<_> = texts.iter().flat_map(|text| suggested(&root, text)).collect();
    assert!(commands.len() > 300, "only {} commands were found", commands.len());
    let wrong: Vec<_> = commands.iter().filter(|line| !is_valid(&root, line)).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
    for line in ["svc run-now --overlap replace job", "volume repair data", "svc ps -Z"] {
        assert!(!is_valid(&root, line), "{line}");
    }
}

/// Reads the code below `path`, without tests and comments, and joins continued lines.
fn read_all(path: &Path, texts: &mut Vec<String>) {
    let name = path.file_name().unwrap().to_str().unwrap();
    if name.starts_with("test") || name == "suggestions.rs" {
        return;
    }
    if let Ok(entries) = path.read_dir() {
        entries.for_each(|entry| read_all(&entry.unwrap().path(), texts));
    } else if path.extension().is_some_and(|it| it == "rs") {
        let text = std::fs::read_to_string(path).unwrap();
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let lines = code.lines().map(str::trim_start).filter(|line| !line.starts_with("//"));
        texts.push(Vec::from_iter(lines).join("\n").replace("\\\n", ""));
    }
}

/// Returns the suggested command lines in `code`: the text after `shoal` at the start of a backtick
/// quotation, or at the start of a string if a subcommand follows. Skips `daemon`, whose flags are
/// defined in another crate.
fn suggested<'a>(root: &'a Command, code: &'a str) -> impl Iterator<Item = &'a str> {
    let is_command = move |(at, start): &(usize, &str)| {
        let word = code[at + start.len()..].split([' ', '"', '`']).next().unwrap();
        word != "daemon" && (start.starts_with('`') || root.find_subcommand(word).is_some())
    };
    let starts = code.match_indices("`shoal ").chain(code.match_indices("\"shoal "));
    let starts = starts.filter(is_command);
    starts.map(|(at, start)| code[at + start.len()..].split(['`', '"', '\\', '\n']).next().unwrap())
}

fn is_valid(root: &Command, line: &str) -> bool {
    let mut command = root;
    let mut words = line.split_whitespace().take_while(|word| !["--", "|", "&&"].contains(word));
    while let Some(word) = words.next() {
        let name = word.split(['=', '{', '[']).next().unwrap();
        let mut known = command.get_arguments().chain(root.get_arguments());
        let flag = if let Some(long) = name.strip_prefix("--").filter(|it| !it.is_empty()) {
            known.find(|it| {
                it.get_long() == Some(long)
                    || it.get_all_aliases().is_some_and(|all| all.contains(&long))
            })
        } else if let Some(short) = name.strip_prefix('-').and_then(|it| it.chars().next()) {
            known.find(|it| {
                it.get_short_and_visible_aliases().is_some_and(|all| all.contains(&short))
            })
        } else if let Some(next) = command.find_subcommand(name).filter(|_| name == word) {
            command = next;
            continue;
        } else if command.has_subcommands() {
            // A placeholder may stand for any subcommand.
            return name != word || word.starts_with(|it: char| !it.is_ascii_lowercase());
        } else {
            continue;
        };
        let Some(flag) = flag else { return name.starts_with("--") && name.len() == 2 };
        if flag.get_action().takes_values() && !flag.is_require_equals_set() && name == word {
            words.next();
        }
    }
    true
}
