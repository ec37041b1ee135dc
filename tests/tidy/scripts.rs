//! The shell scripts of tests are files, so that shellcheck sees them, and they share their checks.

use crate::{root, source_files};
use std::process::Command;

/// The longest script that may be a string in Rust.
const INLINE_LINES_MAX: usize = 5;
/// A string counts as a script if two of its lines begin with one of these words.
const SHELL_WORDS: &str = "[ cat cd curl docker echo export fi has inside is lacks mkdir \
                           mount printf rm serve shoal soon steps test touch trap";

#[test]
fn a_long_script_of_a_test_is_a_file() {
    let mut files = Vec::new();
    source_files(&root(), &mut files);
    let mut found = Vec::new();
    for path in &files {
        let name = path.strip_prefix(root()).expect("below the root").to_string_lossy();
        let text = std::fs::read_to_string(path).expect("text");
        let is_all_tests = name.contains("tests") || name.contains("benches");
        let start = if is_all_tests { Some(0) } else { text.find("#[cfg(test)]") };
        for script in long_scripts(&text[start.unwrap_or(text.len())..]) {
            found.push(format!("{name}: {:.40}", script.trim()));
        }
    }
    assert!(found.is_empty(), "move these into .sh files, as `script!` does it: {found:#?}");
}

#[test]
fn long_scripts_are_found_in_each_kind_of_string() {
    for (open, line, lines, close, found) in [
        ("\"", "echo \\\"a\n", 6, "\"", 1),
        ("r#\"\n", "echo \"a\"\n", 6, "\"#", 1),
        ("// \"\nf('\"', r\"\\\", \"", "echo a\n", 6, "\")", 1),
        ("\"\n", "echo a\n", 5, "\"", 0),
        ("\"", "image: a\n", 6, "\"", 0),
    ] {
        let code = [open, &line.repeat(lines), close].concat();
        assert_eq!(long_scripts(&code).len(), found, "{code}");
    }
}

#[test]
fn the_shared_functions_of_scripts_are_defined_once() {
    let read = |name| std::fs::read_to_string(root().join("tests/it/harness").join(name));
    let shared = ["checks.sh", "background.sh"].map(|name| read(name).expect("text")).concat();
    let names = shared.lines().filter_map(|line| Some(line.split_once("() {")?.0));
    // Scripts are meant to redefine `hushed`, so it is exempt.
    let names: Vec<_> = names.filter(|name| *name != "hushed").collect();
    let mut grep = Command::new("grep");
    grep.args(["-rnE", "--include=*.sh", "--include=*.rs"]).current_dir(root());
    grep.arg(format!(r"(^|;) *({})\(\) *[{{(]", names.join("|")));
    let output = grep.args(["tests/it", "tests/guest", "benches"]).output().expect("grep runs");
    let definitions = String::from_utf8_lossy(&output.stdout);
    assert_eq!(definitions.lines().count(), names.len(), "{definitions}");
}

#[test]
fn a_failed_check_ends_its_shell() {
    for shell in ["dash", "bash"] {
        let script = root().join("tests/tidy/failed_checks.sh");
        let output = Command::new(shell).arg(script).output().expect("the shell runs");
        assert!(output.status.success(), "{shell}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

fn long_scripts(code: &str) -> Vec<&str> {
    let is_command = |line: &&str| {
        let first = line.trim_start().split([' ', ';']).next().unwrap_or_default();
        first.ends_with("()") || SHELL_WORDS.split(' ').any(|word| word == first)
    };
    let mut found = strings(code);
    found.retain(|text| text.trim().lines().count() > INLINE_LINES_MAX);
    found.retain(|text| text.lines().filter(is_command).count() >= 2);
    found
}

/// The string literals of Rust code, as they are written between their quotes.
fn strings(code: &str) -> Vec<&str> {
    let bytes = code.as_bytes();
    let mut found = Vec::new();
    let mut at = 0;
    while at < bytes.len() {
        at += match bytes[at..] {
            [b'/', b'/', ..] => code[at..].find('\n').unwrap_or(code.len()),
            [b'\'', b'\\', _, b'\'', ..] => 4,
            [b'\'', _, b'\'', ..] => 3,
            [b'"', ..] => {
                let text = literal(&code[..at], &code[at + 1..]);
                found.push(text);
                text.len() + 2
            }
            _ => 1,
        };
    }
    found
}

/// The text of the literal whose opening quote stands between `before` and `after`.
fn literal<'a>(before: &str, after: &'a str) -> &'a str {
    let prefix = before.trim_end_matches('#');
    let end = if prefix.ends_with('r') {
        after.find(&format!("\"{}", &before[prefix.len()..]))
    } else {
        let mut is_escaped = false;
        after.bytes().position(|byte| {
            let is_end = byte == b'"' && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
            is_end
        })
    };
    &after[..end.unwrap_or(after.len())]
}
