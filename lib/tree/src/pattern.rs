//! Wildcards and `.dockerignore` rules. Matching never backtracks: its cost is at most the pattern
//! length times the text length, and is charged to a [`Budget`].

use super::names::{normal, path_of};
use super::pack::TreeNode;
use crate::budget::{Budget, BudgetError, ENTRY_BYTES, Meter};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

/// The steps charged for starting a match, because that allocates memory.
const CALL_STEPS: usize = 4;

/// A pattern with `*`, `?`, `[a-z]`, `[^a-z]` and `\` to escape.
#[derive(Debug, Clone)]
pub struct Glob(Vec<Part>);

#[derive(Debug, Clone)]
enum Part {
    /// This character.
    Literal(char),
    /// One character that is in one of the ranges or, if `negated`, in none of them.
    One { ranges: Vec<(char, char)>, negated: bool },
    /// Any text without a slash.
    Name,
    /// Any text.
    Anything,
    /// Nothing, or any text that ends with a slash.
    Directories,
}

impl Glob {
    /// Parses a pattern for paths, in which only `**` matches a slash.
    pub fn for_paths(pattern: &str, budget: &Budget) -> io::Result<Self> {
        Self::parse(pattern, true, budget)
    }

    /// Parses a pattern as in a shell's `${NAME#PATTERN}`, where a slash is a character like any
    /// other.
    pub fn for_text(pattern: &str, budget: &Budget) -> io::Result<Self> {
        Self::parse(pattern, false, budget)
    }

    fn parse(pattern: &str, for_paths: bool, budget: &Budget) -> io::Result<Self> {
        budget.keep(pattern.len() * size_of::<Part>())?;
        let bad = || {
            io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("syntax error in pattern `{pattern}`"),
            )
        };
        let mut parts = Vec::new();
        let mut chars = pattern.chars().peekable();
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
                    let mut ranges = Vec::new();
                    let negated = chars.next_if_eq(&'^').is_some();
                    while ranges.is_empty() || chars.next_if_eq(&']').is_none() {
                        chars.next_if_eq(&'\\');
                        let low = chars.next().ok_or_else(bad)?;
                        let high = chars.next_if_eq(&'-').map_or(Some(low), |_| chars.next());
                        ranges.push((low, high.ok_or_else(bad)?));
                    }
                    Part::One { ranges, negated }
                }
                '\\' => Part::Literal(chars.next().ok_or_else(bad)?),
                c => Part::Literal(c),
            });
        }
        Ok(Self(parts))
    }

    /// Whether all of `text` matches.
    pub fn matches(&self, text: &str, meter: &mut Meter<'_>) -> Result<bool, BudgetError> {
        Ok(self.ends(text, meter)?.last() == Some(&text.len()))
    }

    /// The lengths of the prefixes of `text` that match, in ascending order.
    pub fn ends(&self, text: &str, meter: &mut Meter<'_>) -> Result<Vec<usize>, BudgetError> {
        ends(&self.0, text, meter)
    }

    /// The lengths of the suffixes of `text` that match, in ascending order. Not for paths.
    pub fn suffixes(
        mut self,
        text: &str,
        meter: &mut Meter<'_>,
    ) -> Result<Vec<usize>, BudgetError> {
        self.0.reverse();
        self.ends(&text.chars().rev().collect::<String>(), meter)
    }

    /// Finds the leftmost non-empty match, and the longest one at that position. Not for path
    /// patterns.
    pub fn find(
        &self,
        text: &str,
        meter: &mut Meter<'_>,
    ) -> Result<Option<Range<usize>>, BudgetError> {
        let head = self.0.split(|part| matches!(part, Part::Anything)).next().unwrap_or_default();
        for (start, _) in text.char_indices() {
            // Once the part before the first star matches, later start positions need not be tried:
            // the star covers them too.
            if !ends(head, &text[start..], meter)?.is_empty() {
                let end = self.ends(&text[start..], meter)?.pop().filter(|end| *end > 0);
                return Ok(end.map(|end| start..start + end));
            }
        }
        Ok(None)
    }
}

impl Part {
    /// Whether this is a single-character part that matches `c`.
    fn admits(&self, c: char) -> bool {
        match self {
            Self::Literal(own) => *own == c,
            Self::One { ranges, negated } => {
                ranges.iter().any(|(low, high)| (*low..=*high).contains(&c)) != *negated
            }
            Self::Name | Self::Anything | Self::Directories => false,
        }
    }
}

fn ends(parts: &[Part], text: &str, meter: &mut Meter<'_>) -> Result<Vec<usize>, BudgetError> {
    meter.spend(CALL_STEPS)?;
    let mut ends = vec![0];
    for part in parts {
        let Some(&first) = ends.first() else { break };
        let comparisons = match part {
            Part::Literal(_) => 1,
            Part::One { ranges, .. } => 1 + ranges.len(),
            Part::Name | Part::Anything | Part::Directories => {
                meter.spend(1 + text.len() - first)?;
                ends = after_star(part, text, &ends);
                continue;
            }
        };
        meter.spend(ends.len().saturating_mul(comparisons))?;
        ends.retain_mut(|end| {
            text[*end..].chars().next().is_some_and(|c| {
                *end += c.len_utf8();
                part.admits(c)
            })
        });
    }
    Ok(ends)
}

/// Returns the positions at which a star's match can end, if it begins at one of `starts` (in
/// ascending order).
fn after_star(star: &Part, text: &str, starts: &[usize]) -> Vec<usize> {
    let mut starts = starts.iter().copied().peekable();
    let Some(first) = starts.next() else { return Vec::new() };
    let mut ends = vec![first];
    for (at, c) in text[first..].char_indices() {
        let start = first + at;
        let end = first + at + c.len_utf8();
        let reached = match star {
            Part::Name => c != '/' && ends.last() == Some(&start),
            Part::Directories => c == '/',
            _ => true,
        };
        if starts.next_if_eq(&end).is_some() || reached {
            ends.push(end);
        }
    }
    ends
}

/// Patterns that exclude paths, and exceptions (`!`). The last one that matches a path or one of
/// its parents decides.
#[derive(Debug, Clone, Default)]
pub struct IgnoreRules {
    rules: Arc<Vec<Rule>>,
    budget: Budget,
}

#[derive(Debug, Clone)]
struct Rule {
    text: String,
    glob: Glob,
    /// If the rule is an exception (`!`), its text up to the first wildcard.
    exception: Option<String>,
}

type Visit<'a, N> = dyn FnMut(&[u8], &N) -> io::Result<()> + 'a;

impl IgnoreRules {
    /// Reads one pattern per line. The rules get a budget of their own.
    pub fn parse(text: &str) -> io::Result<Self> {
        Self::parse_within(text, &Budget::default())
    }

    /// Like [`Self::parse`], but the rules and all their uses draw on `budget`.
    pub fn parse_within(text: &str, budget: &Budget) -> io::Result<Self> {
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
            budget.keep(size_of::<Rule>() + 4 * ENTRY_BYTES)?;
            rules.push(Rule {
                text: pattern.to_owned(),
                glob: Glob::for_paths(pattern, budget)?,
                exception,
            });
        }
        Ok(Self { rules: Arc::new(rules), budget: budget.clone() })
    }

    /// The rules as clean, relative patterns, with `!` in front of exceptions.
    pub fn patterns(&self) -> Vec<String> {
        let write =
            |rule: &Rule| format!("{}{}", rule.exception.as_ref().map_or("", |_| "!"), rule.text);
        self.rules.iter().filter(|rule| !rule.text.is_empty()).map(write).collect()
    }

    /// Whether the relative path of a file is excluded.
    pub fn excludes(&self, path: &[u8]) -> Result<bool, BudgetError> {
        self.decide(path, &mut self.budget.meter_for_file()?)
    }

    /// Whether a relative path in a Dockerfile is excluded, together with everything that may be
    /// below it.
    pub fn excludes_wholly(&self, path: &[u8]) -> Result<bool, BudgetError> {
        self.budget.spend(self.rules.len())?;
        Ok(self.decide(path, &mut self.budget.meter())? && !self.may_include_below(path))
    }

    fn decide(&self, path: &[u8], meter: &mut Meter<'_>) -> Result<bool, BudgetError> {
        let path = String::from_utf8_lossy(path);
        let ends_name =
            |end: &usize| *end > 0 && path.as_bytes().get(*end).is_none_or(|next| *next == b'/');
        for rule in self.rules.iter().rev() {
            if rule.glob.ends(&path, meter)?.iter().any(ends_name) {
                return Ok(rule.exception.is_none());
            }
        }
        Ok(false)
    }

    /// Visits `top`, every file below it that is not excluded, and the parent directories of those
    /// files.
    pub fn walk<N: TreeNode>(&self, top: &N, visit: &mut Visit<'_, N>) -> io::Result<()> {
        let mut excluded_above: Vec<(Vec<u8>, N)> = Vec::new();
        top.walk(&mut |path, node| {
            excluded_above.retain(|(dir, _)| path_of(path).starts_with(path_of(dir)));
            if self.excludes(path)? {
                excluded_above.push((path.to_vec(), node.try_clone()?));
                return Ok(self.may_include_below(path));
            }
            excluded_above.drain(..).try_for_each(|(path, dir)| visit(&path, &dir))?;
            visit(path, node).map(|()| true)
        })
    }

    /// Whether an exception could match something in an excluded directory.
    fn may_include_below(&self, dir: &[u8]) -> bool {
        let mut starts =
            self.rules.iter().filter_map(|rule| rule.exception.as_deref()).map(str::as_bytes);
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
            assert!(
                excluded.split(' ').all(|path| parsed.excludes(path.as_bytes()).unwrap()),
                "{rules}"
            );
            assert!(
                !included.split(' ').any(|path| parsed.excludes(path.as_bytes()).unwrap()),
                "{rules}"
            );
        }
        assert!(IgnoreRules::parse("[a").is_err() && IgnoreRules::parse("!").is_err());
        let stars = IgnoreRules::parse(&("*a".repeat(50) + "b")).unwrap();
        assert_eq!(stars.excludes(&[b'a'; 200]), Ok(false));
    }

    #[test]
    fn ordinary_rules_cost_nothing_per_file_and_hostile_ones_run_out() {
        let path = "directory/".repeat(20) + "file.txt";
        let nearly_spent = Budget::default();
        nearly_spent.spend(crate::budget::STEPS_MAX - 1).unwrap();
        let excludes = |rules: String| {
            IgnoreRules::parse_within(&rules, &nearly_spent).unwrap().excludes(path.as_bytes())
        };
        assert_eq!(excludes("**/*.extension\n".repeat(1_000)), Ok(false));
        assert_eq!(excludes("**".repeat(10_000) + "x"), Err(BudgetError::Steps));
        assert!(IgnoreRules::parse(&"a\n".repeat(2 << 20)).is_err());
    }
}
