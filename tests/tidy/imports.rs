//! Finds out which files import which others.
//!
//! A file imports another if it names one of its items by a path. Declaring a module or
//! re-exporting an item is not an import, and tests may import anything.

use crate::{root, source_files};
use std::collections::BTreeMap;

/// The path of an item. In an absolute one, the first segment is the crate's directory.
pub(crate) type Segments<'a> = Vec<&'a str>;

/// The name of a file, relative to the root, and its [`code`].
pub(crate) type File = (String, String);

/// The file `from` names an `item` that the file `to` of the same crate defines.
pub(crate) struct Import<'a> {
    pub(crate) from: &'a str,
    pub(crate) to: &'a str,
    pub(crate) item: &'a str,
}

/// The source files of all crates, without tests.
pub(crate) fn production_files() -> Vec<File> {
    let mut paths = Vec::new();
    source_files(&root(), &mut paths);
    let mut files = Vec::new();
    for path in paths {
        let name = path.strip_prefix(root()).expect("below the root").display().to_string();
        if name.contains("/src/") && !name.contains("/tests/") && !name.ends_with("tests.rs") {
            files.push((name, code(&std::fs::read_to_string(path).expect("text"))));
        }
    }
    files
}

/// All imports among `files`. One that goes through a re-export counts for the file that defines
/// the item.
pub(crate) fn imports(files: &[File]) -> Vec<Import<'_>> {
    let modules: BTreeMap<_, _> = files.iter().map(|(name, _)| (module(name), &**name)).collect();
    let mut aliases = BTreeMap::new();
    let mut named = Vec::new();
    for (file, code) in files {
        let here = module(file);
        let tokens = code.split_whitespace().collect::<Vec<_>>();
        let mut rest = tokens.as_slice();
        while !rest.is_empty() {
            let before = &tokens[..tokens.len() - rest.len()];
            let exported = matches!(before, [.., "pub" | ")", "use"]);
            for path in paths(&mut rest).into_iter().filter(|path| path.len() > 1) {
                let name = path[path.len() - 1];
                let path = absolute(&here, &path);
                if exported {
                    aliases.insert([&here[..], &[name]].concat(), path.clone());
                }
                let mentions = tokens.windows(3).filter(|at| {
                    at[0] != "mod" && at[1] == name && !(at[0] == "use" && at[2] == ":")
                });
                if !exported || mentions.count() > 1 {
                    named.push((file.as_str(), path));
                }
            }
        }
    }
    let resolved = named.iter().filter_map(|(from, path)| {
        let (to, item) = home(path, &modules, &aliases)?;
        (to != *from).then_some(Import { from, to, item })
    });
    resolved.collect()
}

/// The file that defines an item, and the item's name.
fn home<'a>(
    path: &[&'a str],
    modules: &BTreeMap<Segments<'a>, &'a str>,
    aliases: &BTreeMap<Segments<'a>, Segments<'a>>,
) -> Option<(&'a str, &'a str)> {
    let length = (1..=path.len()).rfind(|length| modules.contains_key(&path[..*length]))?;
    match path.get(..=length).and_then(|item| aliases.get(item)) {
        Some(original) if original != path => home(original, modules, aliases),
        _ => Some((modules[&path[..length]], path.get(length).copied().unwrap_or("self"))),
    }
}

/// The text without comment lines and tests, with spaces between its tokens.
pub(crate) fn code(text: &str) -> String {
    let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or(text);
    let lines = text.split_inclusive('\n').filter(|line| !line.trim_start().starts_with("//"));
    let mut spaced = String::new();
    for c in lines.flat_map(str::chars) {
        if c.is_alphanumeric() || matches!(c, '_' | ' ') {
            spaced.push(c);
        } else {
            spaced.extend([' ', c, ' ']);
        }
    }
    spaced
}

/// The path of the module that a file holds.
pub(crate) fn module(file: &str) -> Segments<'_> {
    let (package, inside) = file.split_once("/src/").expect("only files in src are read");
    let inside = inside.trim_end_matches(".rs").split('/');
    [package]
        .into_iter()
        .chain(inside.filter(|name| !["mod", "lib", "main"].contains(name)))
        .collect()
}

/// Consumes one token, path or tree such as `a::{b, c::d}`.
fn paths<'a>(rest: &mut &[&'a str]) -> Vec<Segments<'a>> {
    let mut tails = Vec::new();
    let Some(&first) = rest.split_off_first() else { return tails };
    match *rest {
        [":", ":", "{", after @ ..] => {
            *rest = after;
            while rest.first().is_some_and(|token| *token != "}") {
                match *rest {
                    [",", after @ ..] | ["as", _, after @ ..] => *rest = after,
                    _ => tails.extend(paths(rest)),
                }
            }
            rest.split_off_first();
        }
        [":", ":", after @ ..] => {
            *rest = after;
            tails = paths(rest);
        }
        _ => return vec![vec![first]],
    }
    tails.into_iter().map(|tail| [vec![first], tail].concat()).collect()
}

fn absolute<'a>(here: &[&'a str], path: &[&'a str]) -> Segments<'a> {
    let mut absolute = here.to_vec();
    for segment in path {
        match *segment {
            "crate" => absolute.truncate(1),
            "super" => absolute.truncate(absolute.len().saturating_sub(1)),
            "self" => {}
            name => absolute.push(name),
        }
    }
    absolute
}
