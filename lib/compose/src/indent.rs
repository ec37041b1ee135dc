//! Go's YAML parser ignores indentation inside brackets and quotes, although the YAML spec does
//! not. Compose files are tested with that parser, so an invalid file is parsed again with those
//! lines indented.

/// Values that are indented further than this are not repaired, so that a file can't grow much.
const MARGIN_MAX: usize = 64;

/// Returns `text` with each continuation line of a bracket or a quote indented deeper than its key.
/// Lines and values are otherwise unchanged.
pub(crate) fn indented(text: &str) -> String {
    let mut out = String::new();
    let mut flow = Flow::default();
    let mut margin = 0;
    // Lines indented deeper than this column continue a block scalar or a plain scalar, in which
    // brackets and quotes are ordinary characters.
    let mut scalar_column = None;
    for line in text.split_inclusive('\n') {
        let content = line.trim_start_matches([' ', '\t']);
        let is_blank = content.trim().is_empty();
        if flow.is_open() && !is_blank {
            flow.scan(content);
            out.extend([&" ".repeat(margin), content]);
        } else if is_blank
            || scalar_column.is_some_and(|column| line.len() - content.len() > column)
        {
            out.push_str(line);
        } else {
            let (column, value) = value_of(line);
            (scalar_column, margin) = (None, MARGIN_MAX.min(column + 2));
            match value.chars().next() {
                Some('[' | '{' | '"' | '\'') => flow = Flow::of(value),
                None | Some('#') => {}
                Some(_) => scalar_column = Some(column),
            }
            // Go's YAML parser also accepts a tab between a key and its value, so replace that tab
            // with a space.
            out.extend([&line[..line.len() - value.len()].replace(":\t", ": "), value]);
        }
    }
    out
}

/// Splits a line into the column of its key or dash, and the value that follows, up to the end of
/// the line.
pub(crate) fn value_of(line: &str) -> (usize, &str) {
    let column_of = |rest: &str| line.len() - rest.len();
    let mut rest = line.trim_start();
    let mut column = column_of(rest);
    while let Some(item) =
        rest.strip_prefix('-').filter(|rest| rest.starts_with(char::is_whitespace))
    {
        (column, rest) = (column_of(rest), item.trim_start());
    }
    if let Some(value) = after_key(without_properties(rest)) {
        (column, rest) = (column_of(rest), value.trim_start());
    }
    (column, without_properties(rest))
}

/// Returns the comment at the end of a line, including its `#`. The line must not begin inside a
/// quoted string.
pub(crate) fn comment_of(line: &str) -> Option<&str> {
    Flow::default().scan(value_of(line).1).map(str::trim_end)
}

/// Skips an anchor and a tag.
fn without_properties(mut text: &str) -> &str {
    while text.starts_with(['&', '!']) {
        text = text.trim_start_matches(|it: char| !it.is_whitespace()).trim_start();
    }
    text
}

fn after_key(text: &str) -> Option<&str> {
    let first = text.chars().next().filter(|first| !"[{#".contains(*first))?;
    if matches!(first, '"' | '\'') {
        return text[1..].split_once(first)?.1.trim_start().strip_prefix(':');
    }
    let colons = text.split(" #").next()?.match_indices(':');
    colons.map(|(at, _)| &text[at + 1..]).find(|rest| rest.starts_with(char::is_whitespace))
}

/// Tracks which brackets and which quote are open while lines are scanned.
#[derive(Default)]
struct Flow {
    depth: usize,
    quote: Option<char>,
    /// Whether the last character was part of a plain scalar. A quote that follows it is then part
    /// of that scalar too.
    in_plain: bool,
}

impl Flow {
    fn of(first_line: &str) -> Self {
        let mut flow = Self::default();
        flow.scan(first_line);
        flow
    }

    fn is_open(&self) -> bool {
        self.depth > 0 || self.quote.is_some()
    }

    /// Scans one line, updating the state. Returns the comment at its end, if any.
    fn scan<'a>(&mut self, line: &'a str) -> Option<&'a str> {
        let mut letters = line.chars();
        let mut after_space = true;
        while let Some(letter) = letters.next() {
            match (self.quote, letter) {
                (Some('"'), '\\') => drop(letters.next()),
                (Some(quote), _) => self.quote = Some(quote).filter(|quote| *quote != letter),
                (None, '#') if after_space => {
                    return Some(&line[line.len() - letters.as_str().len() - 1..]);
                }
                (None, '"' | '\'') if !self.in_plain => self.quote = Some(letter),
                (None, '[' | '{') => (self.depth, self.in_plain) = (self.depth + 1, false),
                (None, ']' | '}') => self.depth = self.depth.saturating_sub(1),
                (None, ',' | ':') => self.in_plain = false,
                (None, _) => self.in_plain |= !letter.is_whitespace(),
            }
            after_space = letter.is_whitespace();
        }
        None
    }
}
