//! Keeps the promises of docs/reference/stability.md: a name that scripts and programs may rely on
//! never disappears.
//!
//! `promised.txt` has those names. `SHOAL_UPDATE_GOLDEN=1 cargo xtask test released` adds the new
//! ones, and removes none.

use crate::root;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The names that each owner has: the flags of a command, the parameters of a route, the fields of
/// a type, and so on.
type Names = BTreeMap<String, BTreeSet<String>>;

#[test]
fn released_names_are_kept() {
    let path = root().join("tests/tidy/promised.txt");
    let mut promised = parse(&std::fs::read_to_string(&path).unwrap());
    let present = Names::from_iter([commands(), api(), others()].into_iter().flatten());
    let gone = gone(&promised, &present);
    assert!(gone.is_empty(), "these are promised in docs/reference/stability.md: {gone:#?}");
    if std::env::var_os("SHOAL_UPDATE_GOLDEN").is_some() {
        for (owner, names) in present {
            promised.entry(owner).or_default().extend(names);
        }
        let line = |(owner, names): (String, BTreeSet<String>)| {
            names.iter().fold(owner + ":", |line, name| line + " " + name) + "\n"
        };
        std::fs::write(path, String::from_iter(promised.into_iter().map(line))).unwrap();
    }
}

#[test]
fn a_name_may_be_added_but_not_removed() {
    let promised = parse("shoal ps: --all -a\nshoal top:\n");
    let present = parse("shoal ps: --all --size\nshoal wait:\n");
    assert_eq!(gone(&promised, &present), ["shoal ps: -a", "shoal top"]);
}

fn parse(text: &str) -> Names {
    let lines = text.lines().map(|line| line.split_once(':').unwrap());
    let words = |names: &str| names.split_whitespace().map(str::to_owned).collect();
    lines.map(|(owner, names)| (owner.to_owned(), words(names))).collect()
}

fn gone(promised: &Names, present: &Names) -> Vec<String> {
    let of_owner = |(owner, names): (&String, &BTreeSet<String>)| match present.get(owner) {
        Some(kept) => names.difference(kept).map(|name| format!("{owner}: {name}")).collect(),
        None => vec![owner.clone()],
    };
    promised.iter().flat_map(of_owner).collect()
}

fn page(name: &str) -> String {
    std::fs::read_to_string(root().join("docs/reference").join(name)).unwrap()
}

/// Each command with its flags, from the page that is generated from the client's grammar.
fn commands() -> Names {
    let mut found = Names::new();
    for section in page("commands.md").split("# shoal ").skip(1) {
        let (command, text) = section.split_once('\n').unwrap();
        let flags = match text.split_once("The same as [`") {
            Some((_, rest)) => found[rest.split('`').next().unwrap()].clone(),
            None => {
                let cells =
                    text.lines().filter_map(|row| row.strip_prefix("| `")?.split('`').next());
                let words = cells.flat_map(|cell| cell.split([' ', ',', '[', '=']));
                let flags = words.filter(|word| word.starts_with('-'));
                flags.map(|flag| flag.trim_end_matches('.').to_owned()).collect()
            }
        };
        found.insert(format!("shoal {command}"), flags);
    }
    found
}

/// Each route with its parameters, and each type with its fields and words, from the generated
/// OpenAPI document.
fn api() -> Names {
    let document: Value = page("openapi.json").parse().unwrap();
    let mut found = Names::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            let names = parameters.map(|it| it["name"].as_str().unwrap().to_owned());
            found.insert(format!("{} {path}", method.to_uppercase()), names.collect());
        }
    }
    for (name, schema) in document["components"]["schemas"].as_object().unwrap() {
        found.insert(format!("type {name}"), fields_and_words(schema));
    }
    found
}

fn fields_and_words(schema: &Value) -> BTreeSet<String> {
    let list = |key: &str| schema[key].as_array().into_iter().flatten();
    let words = list("enum").chain([&schema["const"]]).filter_map(Value::as_str);
    let mut found = BTreeSet::from_iter(words.map(|word| word.replace(' ', "_")));
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        found.insert(name.clone());
        found.extend(fields_and_words(field).iter().map(|inner| format!("{name}.{inner}")));
    }
    found.extend(list("oneOf").chain(list("anyOf")).flat_map(fields_and_words));
    found
}

/// The metrics, and Shoal's own keys in Compose files.
fn others() -> Names {
    let metrics = documented("metrics.md", &["shoal_", "process_"], "node/daemon/src/metrics");
    let keys = documented("compose.md", &["x-"], "lib/compose/src");
    Names::from([("metrics".to_owned(), metrics), ("stack keys".to_owned(), keys)])
}

/// The names on a page that have one of the `prefixes`. The page is written by hand, so a name
/// counts only while it is also a string in the code of the directory `dir`.
fn documented(name: &str, prefixes: &[&str], dir: &str) -> BTreeSet<String> {
    let files = std::fs::read_dir(root().join(dir)).unwrap().map(|entry| entry.unwrap().path());
    let files = files.filter(|path| path.is_file() && !path.ends_with("tests.rs"));
    let code = String::from_iter(files.map(|path| std::fs::read_to_string(path).unwrap()));
    // The library for metrics appends `_total` to the name of a counter.
    let is_in_code =
        |word: &&str| code.contains(&format!("\"{}\"", word.trim_end_matches("_total")));
    let has_prefix =
        |word: &&str| prefixes.iter().any(|prefix| word.starts_with(*prefix) && word != prefix);
    // A key may be shown with its value, as in `x-dialect: compose`.
    let page = page(name);
    let words = page.split('`').filter_map(|text| text.split([':', ' ']).next());
    words.filter(has_prefix).filter(is_in_code).map(str::to_owned).collect()
}
