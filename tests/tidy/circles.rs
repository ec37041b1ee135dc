//! Checks that neither the files nor the modules of a crate form import cycles.
//!
//! A module is a file together with the directory of its submodules. Modules are compared with
//! their siblings, at every depth. They can form a circle although their files form none: `a/x.rs`
//! imports `b.rs`, which imports `a/y.rs`.

use crate::imports::{File, Import, code, imports, module, production_files};
use std::collections::{BTreeMap, BTreeSet};

/// For each file or module in a circle, the imports that lead back to it.
type Circles = BTreeMap<String, BTreeSet<String>>;

#[test]
fn no_files_import_each_other_in_a_circle() {
    let found = file_circles(&production_files());
    assert!(found.is_empty(), "move what these share into a file of its own: {found:#?}");
}

#[test]
fn no_modules_import_each_other_in_a_circle() {
    let found = module_circles(&production_files());
    assert!(found.is_empty(), "move what these share into a module of its own: {found:#?}");
}

#[test]
fn circles_are_found_in_every_spelling() {
    for (last, files_in_circles) in [
        ("use crate::a::A;", 3),
        ("use crate::{x::{Y, Z}, a::{self, A as B}};", 3),
        ("fn f() { super::super::a::f::<u8>() }", 3),
        ("use crate::A;", 3),
        ("use super::B;", 2),
        ("/// See [`crate::a::A`].", 0),
        ("use other::a::A;", 0),
        ("#[cfg(test)]\nmod tests {\nuse crate::a::A; }", 0),
    ] {
        let files = [
            ("k/src/lib.rs", "mod a; mod b; pub use a::A;"),
            ("k/src/a.rs", "use crate::b::B;"),
            ("k/src/b/mod.rs", "mod c; fn f() { c::f() }"),
            ("k/src/b/c.rs", last),
        ];
        let files = files.map(|(name, text)| (name.to_owned(), code(text)));
        assert_eq!(file_circles(&files).len(), files_in_circles, "{last}");
    }
}

#[test]
fn circles_of_modules_are_found_at_every_depth() {
    for (file, import, expected) in [
        ("k/src/b.rs", "use crate::a::x::two::Two;", "k::a k::b"),
        ("k/src/b.rs", "use crate::a::Two;", "k::a k::b"),
        ("k/src/a/y.rs", "use super::x::two::Two;", "k::a::x k::a::y"),
        // A module may use its own parts, and they may use it.
        ("k/src/a/x/two.rs", "use crate::a::A;", ""),
        ("k/src/a/x/two.rs", "use crate::b::B;", ""),
    ] {
        let mut files = BTreeMap::from([
            ("k/src/lib.rs", "mod a; mod b;"),
            ("k/src/a/mod.rs", "mod x; mod y; pub use x::two::Two; fn f() { x::one::f() }"),
            ("k/src/a/x/mod.rs", "mod one; mod two;"),
            ("k/src/a/x/one.rs", "use crate::b::B; use crate::a::y::Y;"),
            ("k/src/a/x/two.rs", ""),
            ("k/src/a/y.rs", ""),
            ("k/src/b.rs", ""),
        ]);
        files.insert(file, import);
        let files: Vec<File> =
            files.into_iter().map(|(name, text)| (name.to_owned(), code(text))).collect();
        assert_eq!(file_circles(&files), Circles::new(), "{file}: {import}");
        let modules: Vec<String> = module_circles(&files).into_keys().collect();
        assert_eq!(modules.join(" "), expected, "{file}: {import}");
    }
}

fn file_circles(files: &[File]) -> Circles {
    circles(files, |import| Some((import.from.to_owned(), import.to.to_owned())))
}

fn module_circles(files: &[File]) -> Circles {
    circles(files, |import| {
        let from = module(import.from);
        let to = module(import.to);
        // Attribute the import to the two sibling modules at which the paths diverge. There are
        // none if one module contains the other.
        let depth = from.iter().zip(&to).position(|(left, right)| left != right)?;
        Some((from[..=depth].join("::"), to[..=depth].join("::")))
    })
}

/// Returns the cycles in the graph whose edges come from applying `edge` to each import.
fn circles(files: &[File], edge: impl Fn(&Import<'_>) -> Option<(String, String)>) -> Circles {
    let mut graph = BTreeMap::<String, BTreeMap<String, BTreeSet<String>>>::new();
    for import in imports(files) {
        let Some((from, to)) = edge(&import) else { continue };
        let text = format!("{} imports {} from {}", import.from, import.item, import.to);
        graph.entry(from).or_default().entry(to).or_default().insert(text);
    }
    let mut found = Circles::new();
    for (from, targets) in &graph {
        for (to, texts) in targets {
            let mut reached = BTreeSet::new();
            let mut open = vec![to];
            while let Some(next) = open.pop() {
                let further = graph.get(next).into_iter().flat_map(BTreeMap::keys);
                open.extend(further.filter(|name| reached.insert(*name)));
            }
            if reached.contains(from) {
                found.entry(from.clone()).or_default().extend(texts.iter().cloned());
            }
        }
    }
    found
}
