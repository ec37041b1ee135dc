//! Checks that errors are typed: no production code may fail with a bare string, which callers
//! could not match on.

use crate::{root, source_files};
use std::path::Path;

/// The directories and modules that hold tests, benchmarks and tools.
const NOT_PRODUCTION: [&str; 5] = ["tests", "benches", "chaos", "xtask", "testing"];

#[test]
fn no_error_is_a_bare_text() {
    let root = root();
    let mut files = Vec::new();
    source_files(&root, &mut files);
    files.retain(|path| is_production(path.strip_prefix(&root).expect("below the root")));
    assert!(files.len() > 50, "only {} files were found", files.len());
    let mut untyped = Vec::new();
    for path in files {
        let text = std::fs::read_to_string(&path).expect("text");
        let production = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        if has_text_as_error(production) {
            untyped.push(path);
        }
    }
    assert!(untyped.is_empty(), "an error is a `String` or a `&str`; give it a type: {untyped:#?}");
}

#[test]
fn a_text_is_found_only_in_the_place_of_the_error() {
    for code in [
        "fn f() -> Result<(), String> {",
        "Option<Result<Vec<(u8, u8)>, &'static str>>",
        "Result<\n    Box<dyn Fn() -> u8>,\n    &str,\n>",
        "type Err = String;",
        "type Error = &'static str;",
    ] {
        assert!(has_text_as_error(code), "{code}");
    }
    for code in ["Result<String>", "Result<Map<String, String>>", "Result<(u8, String), Error>"] {
        assert!(!has_text_as_error(code), "{code}");
    }
}

fn is_production(path: &Path) -> bool {
    path.with_extension("")
        .iter()
        .filter_map(|name| name.to_str())
        .all(|name| !NOT_PRODUCTION.contains(&name) && !name.ends_with("_tests"))
}

fn has_text_as_error(code: &str) -> bool {
    let results = code.match_indices("Result<").map(|(at, start)| &code[at + start.len()..]);
    let in_results = results.filter_map(second_argument);
    let aliases = ["type Err =", "type Error =", "type Failure ="];
    let in_aliases = aliases.iter().flat_map(|alias| code.split(alias).skip(1));
    let in_aliases = in_aliases.filter_map(|rest| rest.split(';').next());
    in_results.chain(in_aliases).map(str::trim).any(|name| {
        name == "String" || name == "&str" || (name.starts_with('&') && name.ends_with(" str"))
    })
}

/// Returns the second type argument of the list at the start of `code`.
fn second_argument(code: &str) -> Option<&str> {
    let mut depth = 0;
    let mut start = None;
    for (at, character) in code.char_indices() {
        match character {
            '>' if code[..at].ends_with('-') => {}
            '<' | '(' | '[' => depth += 1,
            '>' | ')' | ']' if depth > 0 => depth -= 1,
            ',' if depth == 0 && start.is_none() => start = Some(at + 1),
            ',' | '>' if depth == 0 => return Some(&code[start?..at]),
            _ => {}
        }
    }
    None
}
