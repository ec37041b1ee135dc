//! Checks the size of traits. A trait should be one abstraction, so one with very many methods must
//! be split.

use std::path::Path;

const METHODS_MAX: usize = 20;

/// The name of each trait in a formatted source file, with the number of its methods.
fn traits(source: &str) -> Vec<(String, usize)> {
    let mut found = Vec::new();
    let mut lines = source.lines();
    while let Some(line) = lines.next() {
        let Some(name) = declared(line, "trait") else { continue };
        let indent = &line[..line.len() - line.trim_start().len()];
        let mut methods = 0;
        if !line.ends_with('}') {
            let end = format!("{indent}}}");
            let body = lines.by_ref().take_while(|line| *line != end);
            // A function inside a provided method is indented further.
            let items = body.filter_map(|line| line.strip_prefix(indent)?.strip_prefix("    "));
            let is_method = |item: &&str| !item.starts_with(' ') && declared(item, "fn").is_some();
            methods = items.filter(is_method).count();
        }
        found.push((name.to_owned(), methods));
    }
    found
}

/// The word after `keyword`, if the line declares such an item.
pub(crate) fn declared<'a>(line: &'a str, keyword: &str) -> Option<&'a str> {
    let is_qualifier = |word: &&str| word.starts_with("pub") || ["async", "unsafe"].contains(word);
    let mut words = line.split_whitespace().skip_while(is_qualifier);
    words.next().filter(|word| *word == keyword).and(words.next())
}

#[test]
fn the_methods_of_a_trait_are_counted() {
    let source = "pub(crate) trait Empty {}\npub trait Two {\n    /// fn no\n    fn one();\n    \
                  async fn two() {\n        fn inner() {}\n    }\n}\nfn free() {}\n";
    assert_eq!(traits(source), [("Empty".to_owned(), 0), ("Two".to_owned(), 2)]);
}

#[test]
fn no_trait_has_more_than_twenty_methods() {
    let mut files = Vec::new();
    crate::source_files(&crate::root(), &mut files);
    let read = |path: &Path| traits(&std::fs::read_to_string(path).expect("text"));
    let mut all: Vec<_> = files.iter().flat_map(|path| read(path)).collect();
    assert!(all.len() > 20, "only {} traits were found", all.len());
    all.retain(|(_, methods)| *methods > METHODS_MAX);
    assert!(all.is_empty(), "more than {METHODS_MAX} methods: {all:?}");
}
