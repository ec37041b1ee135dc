//! Wildcards, and the rules of `.dockerignore`. Matching never backtracks, so no pattern can make it slow.

use super::root::{normal, path_of};
use super::walk::Node;
use std::io;
use std::path::Path;

/// A pattern with `*`, `?`, `[a-z]`, `[^a-z]` and `\` to escape.
#[derive(Debug, Clone)]
pub struct Glob(Vec<Part>);

#[derive(Debug, Clone)]
enum Part {
    /// One character that is in one of the ranges, or in none.
    One { ranges: Vec<(char, char)>, negated: bool },
    /// Any text without a slash.
    Name,
    /// Any text.
    Anything,
    /// Nothing, or any text that ends with a slash.
    Directories,
}

impl Glob {
    /// For paths: only `**` matches a slash.
    pub fn for_paths(pattern: &str) -> io::Result<Self> {
        Self::parse(pattern, true)
    }

    pub(crate) fn parse(pattern: &str, for_paths: bool) -> io::Result<Self> {
        let bad = || {
            io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("syntax error in pattern `{pattern}`"),
            )
        };
        let (mut parts, mut chars) = (Vec::new(), pattern.chars().peekable());
        while let Some(c) = chars.next() {
            parts.push(match c {
                '*' if !for_paths => Part::Anything,
                '*' if chars.next_if_eq(&'*').is_none() => Part::Name,
                '*' if chars.next_if_eq(&'/').is_none() => Part::Anything,
                '*' => Part::Directories,
                '?' => Part::One {
                    ranges: Vec::from_iter(for_paths.then_some(('/', '/'))),
                    negated: true,
                },
                '[' if for_paths => {
                    let (mut ranges, negated) = (Vec::new(), chars.next_if_eq(&'^').is_some());
                    while ranges.is_empty() || chars.next_if_eq(&']').is_none() {
                        chars.next_if_eq(&'\\');
                        let low = chars.next().ok_or_else(bad)?;
                        let high = chars.next_if_eq(&'-').map_or(Some(low), |_| chars.next());
                        ranges.push((low, high.ok_or_else(bad)?));
                    }
                    Part::One { ranges, negated }
                }
                c => {
                    let c = if c == '\\' { chars.next().ok_or_else(bad)? } else { c };
                    Part::One { ranges: vec![(c, c)], negated: false }
                }
            });
        }
        Ok(Self(parts))
    }

    /// Whether all of `text` matches.
    pub fn matches(&self, text: &str) -> bool {
        self.ends(text).last() == Some(&text.len())
    }

    /// The lengths of the prefixes of `text` that match, in ascending order.
    pub(crate) fn ends(&self, text: &str) -> Vec<usize> {
        let mut ends = vec![0];
        for part in &self.0 {
            let Some(&first) = ends.first() else { break };
            if let Part::One { ranges, negated } = part {
                ends.retain_mut(|end| {
                    text[*end..].chars().next().is_some_and(|c| {
                        *end += c.len_utf8();
                        ranges.iter().any(|(low, high)| (*low..=*high).contains(&c)) != *negated
                    })
                });
                continue;
            }
            let mut next = vec![first];
            for (at, c) in text[first..].char_indices() {
                let (start, end) = (first + at, first + at + c.len_utf8());
                let reached = match part {
                    Part::Name => c != '/' && next.last() == Some(&start),
                    Part::Directories => c == '/',
                    _ => true,
                };
                if reached || ends.binary_search(&end).is_ok() {
                    next.push(end);
                }
            }
            ends = next;
        }
        ends
    }
}

/// Patterns that exclude paths, and exceptions (`!`). The last one that matches a path or one of its parents decides.
#[derive(Debug, Clone, Default)]
pub struct IgnoreRules(Vec<Rule>);

#[derive(Debug, Clone)]
struct Rule {
    text: String,
    glob: Glob,
    /// For an exception, its text up to the first wildcard.
    exception: Option<String>,
}

type Visit<'a> = dyn FnMut(&[u8], &Node) -> io::Result<()> + 'a;

impl IgnoreRules {
    /// Reads one pattern per line.
    pub fn parse(text: &str) -> io::Result<Self> {
        let mut rules = Vec::new();
        let lines =
            text.trim_start_matches('\u{feff}').lines().filter(|line| !line.starts_with('#'));
        for line in lines.map(str::trim).filter(|line| !line.is_empty()) {
            let exception = line.strip_prefix('!').map(str::trim);
            if exception == Some("") {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidInput,
                    "illegal exclusion pattern: \"!\"",
                ));
            }
            let pattern = exception.unwrap_or(line);
            if pattern.starts_with("../") {
                continue;
            }
            let pattern = normal(Path::new(pattern));
            let pattern = &pattern.to_string_lossy()[1..];
            let exception =
                exception.and(pattern.split(['*', '?', '[', '\\']).next()).map(str::to_owned);
            rules.push(Rule {
                text: pattern.to_owned(),
                glob: Glob::for_paths(pattern)?,
                exception,
            });
        }
        Ok(Self(rules))
    }

    /// The rules as clean, relative patterns, with `!` in front of exceptions.
    pub fn patterns(&self) -> Vec<String> {
        let write =
            |rule: &Rule| format!("{}{}", rule.exception.as_ref().map_or("", |_| "!"), rule.text);
        self.0.iter().filter(|rule| !rule.text.is_empty()).map(write).collect()
    }

    /// Whether a relative path is excluded.
    pub fn excludes(&self, path: &[u8]) -> bool {
        let path = String::from_utf8_lossy(path);
        let ends_name =
            |end: &usize| *end > 0 && path.as_bytes().get(*end).is_none_or(|next| *next == b'/');
        let last = self.0.iter().rev().find(|rule| rule.glob.ends(&path).iter().any(ends_name));
        last.is_some_and(|rule| rule.exception.is_none())
    }

    /// Whether a relative path is excluded with all that may be below it.
    pub fn excludes_wholly(&self, path: &[u8]) -> bool {
        self.excludes(path) && !self.may_include_below(path)
    }

    /// Visits `top`, what is not excluded below it, and the directories on the way there.
    pub fn walk(&self, top: &Node, visit: &mut Visit<'_>) -> io::Result<()> {
        let mut excluded_above: Vec<(Vec<u8>, Node)> = Vec::new();
        top.walk(&mut |path, node| {
            excluded_above.retain(|(dir, _)| path_of(path).starts_with(path_of(dir)));
            if self.excludes(path) {
                excluded_above.push((path.to_vec(), Node::new(node.fd.try_clone()?)?));
                return Ok(self.may_include_below(path));
            }
            excluded_above.drain(..).try_for_each(|(path, dir)| visit(&path, &dir))?;
            visit(path, node).map(|()| true)
        })
    }

    /// Whether an exception could match something in an excluded directory.
    fn may_include_below(&self, dir: &[u8]) -> bool {
        let mut starts =
            self.0.iter().filter_map(|rule| rule.exception.as_deref()).map(str::as_bytes);
        starts.any(|start| start.starts_with(dir) || dir.starts_with(start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_matching_rule_decides() {
        for (rules, excluded, included) in [
            ("*.md\n!README*.md", "a.md a.md/x", "README-1.md d/a.md"),
            ("**/*.o", "a.o d/e/a.o", "a.oo"),
            ("/d/\n! d/keep ", "d d/x", "d/keep d/keep/x dd"),
            ("a/**/b\nc/**", "a/b a/x/y/b c/x/y", "a/xb c"),
            ("#x\n[a-c]?\n\\*\n[^a]z", "aé * xz", "#x d1 a/"),
            (".\n../x\ny/../z", "z", "x y"),
        ] {
            let parsed = IgnoreRules::parse(rules).unwrap();
            assert!(excluded.split(' ').all(|path| parsed.excludes(path.as_bytes())), "{rules}");
            assert!(!included.split(' ').any(|path| parsed.excludes(path.as_bytes())), "{rules}");
        }
        assert!(IgnoreRules::parse("[a").is_err() && IgnoreRules::parse("!").is_err());
        assert!(!Glob::for_paths(&("*a".repeat(50) + "b")).unwrap().matches(&"a".repeat(200)));
    }
}
