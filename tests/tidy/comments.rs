//! Checks that comments stay within the code's line width, because rustfmt wraps only the code.

use crate::{root, source_files};

/// rustfmt's width, in characters.
const WIDTH: usize = 100;

#[test]
fn no_comment_is_wider_than_the_code() {
    let mut files = Vec::new();
    source_files(&root(), &mut files);
    assert!(!files.is_empty(), "no file was found");
    let mut found = Vec::new();
    for path in files {
        let lines = wide_comments(&std::fs::read_to_string(&path).expect("text"));
        found.extend(lines.iter().map(|number| format!("{}:{number}", path.display())));
    }
    assert!(found.is_empty(), "wrap these at column {WIDTH}: {found:#?}");
}

#[test]
fn only_what_can_be_wrapped_is_too_wide() {
    let (words, link) = ("word ".repeat(20), "x".repeat(WIDTH));
    let text = format!("// | {words}\n// {link}\n/// ```\n/// {words}\n/// ```\n  //! {words}");
    assert_eq!(wide_comments(&text), [6]);
}

/// The numbers of the lines that should be wrapped. Tables, examples and single words can't be.
fn wide_comments(text: &str) -> Vec<usize> {
    let mut is_example = false;
    let mut numbers = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        let Some(comment) = line.trim_start().strip_prefix("//") else { continue };
        let comment = comment.trim_start_matches(['/', '!', ' ']);
        is_example ^= comment.starts_with("```");
        let is_prose = !is_example && !comment.starts_with('|') && comment.contains(' ');
        if is_prose && line.chars().count() > WIDTH {
            numbers.push(number);
        }
    }
    numbers
}
