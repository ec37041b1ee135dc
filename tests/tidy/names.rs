//! Checks that type names are specific, so that a search for one finds a single type.

use crate::traits::declared;

/// Words that fit so many types that they say nothing when they stand alone.
const VAGUE: [&str; 4] = ["Place", "Source", "Standing", "Verdict"];

fn declares_vague_type(line: &str) -> bool {
    let word = ["struct", "enum", "trait", "type"].iter().find_map(|kind| declared(line, kind));
    word.and_then(|word| word.split(['<', '(', ':', ';']).next())
        .is_some_and(|name| VAGUE.contains(&name))
}

#[test]
fn only_a_bare_word_is_vague() {
    assert!(declares_vague_type("pub(crate) struct Place(u16);"));
    assert!(declares_vague_type("    enum Source<'a> {"));
    assert!(!declares_vague_type("pub struct SourceFile {"));
}

#[test]
fn no_type_has_a_vague_name() {
    let mut files = Vec::new();
    crate::source_files(&crate::root(), &mut files);
    assert!(files.len() > 50, "only {} files were found", files.len());
    files.retain(|path| {
        let text = std::fs::read_to_string(path).expect("text");
        text.lines().any(declares_vague_type)
    });
    assert!(files.is_empty(), "a type needs a more exact name than {VAGUE:?} in {files:#?}");
}
