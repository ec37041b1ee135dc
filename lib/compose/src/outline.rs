//! Splits the text of a mapping or a list into its entries, by indentation alone.
//!
//! The YAML parser drops comments, so `layout` finds them with this module. An outline is only a
//! guess at the structure, so `stored` verifies any output that is based on it.

/// Lines of a file, each with its line break.
#[derive(Clone, Copy)]
pub(crate) struct Lines<'a> {
    /// The number of the first line, counted from 1.
    pub(crate) first: usize,
    pub(crate) all: &'a [&'a str],
}

/// A key with its value, or an item of a list.
pub(crate) struct Entry<'a> {
    /// The comments and blank lines before it.
    pub(crate) above: &'a [&'a str],
    pub(crate) lines: Lines<'a>,
}

/// A mapping or a list in block style, with one entry below the other.
pub(crate) struct Outline<'a> {
    pub(crate) column: usize,
    pub(crate) is_list: bool,
    pub(crate) entries: Vec<Entry<'a>>,
    /// The comments and blank lines after the last entry.
    pub(crate) below: &'a [&'a str],
}

impl<'a> Entry<'a> {
    /// The line with the key or the dash.
    pub(crate) fn head(&self) -> &'a str {
        self.lines.all.first().copied().unwrap_or_default()
    }

    /// The lines after the head.
    pub(crate) fn body(&self) -> Lines<'a> {
        Lines { first: self.lines.first + 1, all: self.lines.all.get(1..).unwrap_or_default() }
    }

    /// Whether it is YAML's `<<`, which adds the keys of another mapping.
    pub(crate) fn is_merge(&self) -> bool {
        self.head().trim_start().starts_with("<<")
    }

    /// Returns the names that follow `sign`: `&` finds anchors, and `*` finds aliases. The result
    /// may also include words from quoted strings.
    pub(crate) fn names_after(&self, sign: char) -> Vec<&'a str> {
        let ends_word = |letter: char| letter.is_whitespace() || "[]{},".contains(letter);
        let words = self.lines.all.iter().copied().flat_map(|line| line.split(ends_word));
        words.filter_map(|word| word.strip_prefix(sign)).filter(|name| !name.is_empty()).collect()
    }
}

impl<'a> Outline<'a> {
    /// Splits the lines into entries. Returns `None` if they are not in block style, for example if
    /// they use brackets.
    pub(crate) fn of(Lines { first, all }: Lines<'a>) -> Option<Self> {
        let opening = all.iter().find(|line| !is_remark(line))?;
        if opening.trim_start().starts_with(['{', '[', '?', '&', '!', '|', '>']) {
            return None;
        }
        let (column, is_list) = (column_of(opening), is_item(opening));
        let mut starts = Vec::new();
        for (index, line) in all.iter().enumerate().filter(|(_, line)| !is_remark(line)) {
            if column_of(line) < column {
                return None;
            }
            let closes = line.trim_start().starts_with([']', '}']);
            if column_of(line) == column && is_item(line) == is_list && !closes {
                starts.push(index);
            }
        }
        // A deeper line that begins with `#` may be part of a value, so it stays with the entry
        // above it.
        let is_between =
            |line: &str| line.trim().is_empty() || (is_remark(line) && column_of(line) <= column);
        let mut entries = Vec::new();
        let mut end = 0;
        for (index, &start) in starts.iter().enumerate() {
            let next = starts.get(index + 1).copied().unwrap_or(all.len());
            let between = all[start..next].iter().rev().take_while(|line| is_between(line)).count();
            let above = &all[end..start];
            end = next - between;
            let lines = Lines { first: first + start, all: &all[start..end] };
            entries.push(Entry { above, lines });
        }
        Some(Self { column, is_list, entries, below: &all[end..] })
    }
}

/// Whether the line is blank, or only a comment.
pub(crate) fn is_remark(line: &str) -> bool {
    line.trim_start().chars().next().is_none_or(|first| first == '#')
}

fn column_of(line: &str) -> usize {
    line.len() - line.trim_start_matches(' ').len()
}

fn is_item(line: &str) -> bool {
    line.trim_start().strip_prefix('-').is_some_and(|rest| rest.starts_with(char::is_whitespace))
}
