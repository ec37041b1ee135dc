//! Splits a `command` or an `entrypoint` that is written as a single string. No shell runs it, and
//! Compose and Swarm imitate shell word splitting in different ways.

use crate::stack::Dialect;

/// Returns the words, and the shell operator at which splitting stopped, if any. `None` if a quote
/// is not closed.
pub fn split(line: &str, dialect: Dialect) -> Option<(Vec<String>, Option<char>)> {
    match dialect {
        Dialect::Swarm => shlex::split(line).map(|words| (words, None)),
        Dialect::Compose => split_as_compose(line),
    }
}

/// Returns the words before the first shell operator, and that operator. `None` if a quote is not
/// closed.
fn split_as_compose(line: &str) -> Option<(Vec<String>, Option<char>)> {
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut closer = None;
    let mut letters = line.chars();
    while let Some(letter) = letters.next() {
        match (letter, closer) {
            ('\\', _) if closer != Some('\'') => {
                word.get_or_insert_default().push(match letters.next()? {
                    'n' => '\n',
                    't' => '\t',
                    other => other,
                });
            }
            (' ' | '\t' | '\r' | '\n', None) => words.extend(word.take()),
            (';' | '&' | '|' | '<' | '>', None) => {
                // A file descriptor number, as in `2>`, belongs to the operator, so it is not kept
                // as a word.
                words.extend(word.filter(|it| letter != '>' || it.parse::<u8>().is_err()));
                return Some((words, Some(letter)));
            }
            ('\'' | '"', None) => {
                closer = Some(letter);
                word.get_or_insert_default();
            }
            ('\'' | '"', _) if closer == Some(letter) => closer = None,
            // A substitution is not executed. It is kept as one word, including its delimiters.
            _ => {
                let word = word.get_or_insert_default();
                closer = match (letter, closer) {
                    ('`', None) => Some('`'),
                    ('(', None) if word.ends_with('$') => Some(')'),
                    _ => closer.filter(|closer| *closer != letter),
                };
                word.push(letter);
            }
        }
    }
    words.extend(word);
    closer.is_none().then_some((words, None))
}

#[cfg(test)]
mod tests {
    use super::split_as_compose;

    /// The expected words are what `docker compose config` 5.5 prints.
    #[test]
    fn a_line_is_split_as_compose_splits_it() {
        let check = |line: &str, expected: &[&str]| {
            assert_eq!(split_as_compose(line).unwrap().0, expected, "{line}");
        };
        check("a b;c d", &["a", "b"]);
        check("a 2>x y", &["a"]);
        check(r#"a #b "c;" \; '|' | d"#, &["a", "#b", "c;", ";", "|"]);
        check(r#"a "\n\$x" $(b; c) `d | e` f"#, &["a", "\n$x", "$(b; c)", "`d | e`", "f"]);
        check("a \\\n b ''", &["a", "\n", "b", ""]);
        assert_eq!(split_as_compose("a 'b"), None);
    }
}
