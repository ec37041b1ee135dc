//! Splits a Dockerfile into instructions, flags, arguments and here-documents. Quotes and variables
//! stay as written.

use super::error::{Result, SyntaxError, refuse};
use serde_json::Value;
use std::collections::BTreeMap;

const INSTRUCTIONS_MAX: usize = 4000;
/// Maximum total number of flags and arguments in all instructions. Some processing is quadratic in
/// this number.
const WORDS_MAX: usize = 20_000;

/// A parsed file.
#[derive(Debug, Clone)]
pub struct Dockerfile {
    pub escape: char,
    /// The frontend that `# syntax=` names.
    pub syntax: Option<String>,
    /// The value of `# check=`.
    pub check: Option<String>,
    pub instructions: Vec<Instruction>,
}

/// The first word of an instruction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keyword {
    Add,
    Arg,
    Cmd,
    Copy,
    Entrypoint,
    Env,
    Expose,
    From,
    Healthcheck,
    Label,
    Maintainer,
    Onbuild,
    Run,
    Shell,
    Stopsignal,
    User,
    Volume,
    Workdir,
}

/// One instruction.
#[derive(Debug, Clone)]
pub struct Instruction {
    /// The line on which the instruction starts, counted from one.
    pub line: usize,
    /// The line on which the instruction ends, not counting its here-documents.
    pub last_line: usize,
    /// The comments right above it, without `#`.
    pub comments: Vec<String>,
    /// Whether the instruction is continued across an empty line.
    pub has_empty_line: bool,
    pub keyword: Keyword,
    /// The instruction's lines, joined into one.
    pub text: String,
    /// The flags without dashes and quotes, such as `from=base`.
    pub flags: Vec<String>,
    /// For ENV and LABEL, names and values alternate. A command in shell form is one argument.
    pub args: Vec<String>,
    /// The arguments were a JSON list.
    pub is_json: bool,
    pub heredocs: Vec<Heredoc>,
}

/// The lines that `<<NAME` introduces.
#[derive(Debug, Clone)]
pub struct Heredoc {
    /// The marker as it is written, such as `<<-"NAME"`.
    pub marker: String,
    pub name: String,
    pub content: String,
}

type Lines<'a> = dyn Iterator<Item = (usize, &'a str)> + 'a;

impl Keyword {
    fn parse(word: &str) -> Result<Self> {
        Ok(match word.to_ascii_uppercase().as_str() {
            "ADD" => Self::Add,
            "ARG" => Self::Arg,
            "CMD" => Self::Cmd,
            "COPY" => Self::Copy,
            "ENTRYPOINT" => Self::Entrypoint,
            "ENV" => Self::Env,
            "EXPOSE" => Self::Expose,
            "FROM" => Self::From,
            "HEALTHCHECK" => Self::Healthcheck,
            "LABEL" => Self::Label,
            "MAINTAINER" => Self::Maintainer,
            "ONBUILD" => Self::Onbuild,
            "RUN" => Self::Run,
            "SHELL" => Self::Shell,
            "STOPSIGNAL" => Self::Stopsignal,
            "USER" => Self::User,
            "VOLUME" => Self::Volume,
            "WORKDIR" => Self::Workdir,
            _ => return refuse(format!("unknown instruction: {word}")),
        })
    }

    fn flags(self) -> &'static [&'static str] {
        match self {
            Self::Add => {
                &["chown", "chmod", "link", "exclude", "checksum", "keep-git-dir", "unpack"]
            }
            Self::Copy => &["chown", "chmod", "link", "exclude", "from", "parents"],
            Self::From => &["platform"],
            Self::Healthcheck => {
                &["interval", "timeout", "start-period", "start-interval", "retries"]
            }
            Self::Run => &["mount", "network", "security"],
            _ => &[],
        }
    }
}

impl std::fmt::Display for Keyword {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&format!("{self:?}").to_ascii_uppercase())
    }
}

impl Dockerfile {
    /// Parses a file, and checks the flags and the number of arguments of each instruction.
    pub fn parse(text: &str) -> Result<Self, SyntaxError> {
        let file = Self::split(text)?;
        for instruction in &file.instructions {
            instruction.check().map_err(|reason| SyntaxError { line: instruction.line, reason })?;
        }
        Ok(file)
    }

    pub(crate) fn split(text: &str) -> Result<Self, SyntaxError> {
        let text = text.trim_start_matches('\u{feff}');
        let at = |line| move |reason| SyntaxError { line, reason };
        let mut file = Self::with_directives(text).map_err(at(1))?;
        let mut lines = (1..).zip(text.lines());
        let mut words = 0;
        while let Some(joined) = logical_line(&mut lines, file.escape) {
            let line = joined.first;
            let mut instruction = Instruction::parse(joined, file.escape).map_err(at(line))?;
            instruction.read_heredocs(&mut lines).map_err(at(line))?;
            words += instruction.args.len() + instruction.flags.len() + instruction.heredocs.len();
            if words > WORDS_MAX || file.instructions.len() == INSTRUCTIONS_MAX {
                let text =
                    format!("more than {INSTRUCTIONS_MAX} instructions or {WORDS_MAX} arguments");
                return refuse(text).map_err(at(line));
            }
            file.instructions.push(instruction);
        }
        if file.instructions.is_empty() {
            return refuse("file with no instructions").map_err(at(1));
        }
        Ok(file)
    }

    fn with_directives(text: &str) -> Result<Self> {
        let mut found = BTreeMap::new();
        for (key, value) in
            text.lines().map_while(|line| line.trim().strip_prefix('#')?.split_once('='))
        {
            let key = key.trim().to_ascii_lowercase();
            if !matches!(key.as_str(), "escape" | "syntax" | "check") {
                break;
            }
            if found.insert(key.clone(), value.trim().to_owned()).is_some() {
                return refuse(format!("only one {key} parser directive can be used"));
            }
        }
        let escape = match found.remove("escape").as_deref() {
            None | Some("\\") => '\\',
            Some("`") => '`',
            Some(other) => {
                return refuse(format!("invalid escape token '{other}' does not match ` or \\"));
            }
        };
        let syntax = found.remove("syntax");
        let check = found.remove("check");
        Ok(Self { escape, syntax, check, instructions: Vec::new() })
    }
}

/// The lines of one instruction.
#[derive(Default)]
struct Joined {
    first: usize,
    last: usize,
    text: String,
    comments: Vec<String>,
    has_empty_line: bool,
}

/// Joins continued lines. Comments and empty lines between them are dropped.
fn logical_line(lines: &mut Lines<'_>, escape: char) -> Option<Joined> {
    let mut joined = Joined::default();
    for (number, line) in lines {
        let has_begun = joined.first > 0;
        match (line.trim(), line.trim().strip_prefix('#')) {
            ("", _) if has_begun => joined.has_empty_line = true,
            (_, Some(_)) if has_begun => {}
            ("" | "#", _) => joined.comments.clear(),
            (_, Some(comment)) => joined.comments.push(comment.trim().to_owned()),
            (_, None) => {
                (joined.first, joined.last) =
                    (if has_begun { joined.first } else { number }, number);
                let continued =
                    line.trim_end().strip_suffix(escape).filter(|rest| !rest.ends_with(escape));
                joined.text.push_str(continued.unwrap_or(line));
                if continued.is_none() {
                    break;
                }
            }
        }
    }
    (joined.first > 0).then_some(joined)
}

impl Instruction {
    fn parse(joined: Joined, escape: char) -> Result<Self> {
        use Keyword as K;
        let text = joined.text.trim();
        let (word, mut rest) = first_word(text);
        let keyword = Keyword::parse(word)?;
        let mut flags = Vec::new();
        let mut args = Vec::new();
        for word in words(rest, escape).into_iter().take_while(|word| word.starts_with("--")) {
            rest = rest[word.len()..].trim_start();
            if word == "--" {
                break;
            }
            flags.push(unquote(&word[2..], escape));
        }
        if keyword == K::Healthcheck && !rest.is_empty() {
            let (kind, command) = first_word(rest);
            args.push(kind.to_owned());
            rest = command;
        }
        let takes_json = matches!(
            keyword,
            K::Add
                | K::Copy
                | K::Volume
                | K::Cmd
                | K::Entrypoint
                | K::Run
                | K::Shell
                | K::Healthcheck
        );
        let json = if takes_json { json_list(rest)? } else { None };
        let is_json = json.is_some();
        let plain = match keyword {
            _ if is_json || rest.is_empty() => Vec::new(),
            K::Add | K::Copy | K::Volume | K::Expose | K::From => rest.split_whitespace().collect(),
            K::Arg => words(rest, escape),
            K::Env | K::Label => pairs(keyword, rest, escape)?,
            _ => vec![rest],
        };
        args.extend(json.into_iter().flatten().chain(plain.into_iter().map(str::to_owned)));
        Ok(Self {
            line: joined.first,
            last_line: joined.last,
            comments: joined.comments,
            has_empty_line: joined.has_empty_line,
            keyword,
            text: text.to_owned(),
            flags,
            args,
            is_json,
            heredocs: Vec::new(),
        })
    }

    fn read_heredocs(&mut self, lines: &mut Lines<'_>) -> Result<()> {
        if self.is_json || !matches!(self.subject()?, Keyword::Run | Keyword::Copy | Keyword::Add) {
            return Ok(());
        }
        let mut words = words(&self.text, '\\').into_iter();
        let mut in_arithmetic = false;
        while let Some(word) = words.next() {
            let marker = word.trim_start_matches(|c: char| c.is_ascii_digit());
            let rest =
                marker.strip_prefix("<<").filter(|rest| !rest.contains('<') && !in_arithmetic);
            in_arithmetic = (in_arithmetic || word.contains("((")) && !word.contains("))");
            let Some(rest) = rest else { continue };
            let strips_tabs = rest.starts_with('-');
            let name = Some(&rest[usize::from(strips_tabs)..]).filter(|name| !name.is_empty());
            let Some(name) = name.or_else(|| words.next()).map(|name| unquote(name, '\\')) else {
                continue;
            };
            let mut content = String::new();
            loop {
                let Some((_, line)) = lines.next() else {
                    return refuse(format!("unterminated heredoc: no line `{name}` follows"));
                };
                let line = if strips_tabs { line.trim_start_matches('\t') } else { line };
                if line == name {
                    break;
                }
                content.extend([line, "\n"]);
            }
            self.heredocs.push(Heredoc { marker: word.to_owned(), name, content });
        }
        Ok(())
    }

    /// Returns the instruction's keyword. For ONBUILD, returns the keyword of the instruction that
    /// it triggers.
    fn subject(&self) -> Result<Keyword> {
        match (self.keyword, self.args.first()) {
            (Keyword::Onbuild, Some(trigger)) => Keyword::parse(first_word(trigger).0),
            (keyword, _) => Ok(keyword),
        }
    }

    fn check(&self) -> Result<()> {
        use Keyword as K;
        let keyword = self.keyword;
        for name in self.flags.iter().filter_map(|flag| flag.split('=').next()) {
            if !keyword.flags().contains(&name) {
                return refuse(format!("unknown flag: --{name}"));
            }
            if !matches!(name, "mount" | "exclude") && self.flag_values(name).len() > 1 {
                return refuse(format!("duplicate flag specified: --{name}"));
            }
        }
        let needs = match (keyword, self.args.as_slice()) {
            (K::Cmd | K::Entrypoint | K::Run, _) | (K::From, [_]) => return Ok(()),
            (K::From, [_, word, _]) if word.eq_ignore_ascii_case("as") => return Ok(()),
            (K::From, _) => "either one or three arguments: FROM IMAGE [AS NAME]",
            (K::Add | K::Copy, [] | [_]) => "at least two arguments: sources and a destination",
            (_, []) => "at least one argument",
            (K::Shell, _) if !self.is_json => "the arguments to be in JSON form",
            (K::Onbuild, _) if matches!(self.subject()?, K::Onbuild | K::From | K::Maintainer) => {
                return refuse(format!("{} isn't allowed as an ONBUILD trigger", self.subject()?));
            }
            _ => return Ok(()),
        };
        refuse(format!("{keyword} requires {needs}"))
    }

    /// The values of a flag. Without `=` the value is `true`.
    pub fn flag_values(&self, name: &str) -> Vec<&str> {
        let pairs = self.flags.iter().map(|flag| flag.split_once('=').unwrap_or((flag, "true")));
        pairs.filter(|pair| pair.0 == name).map(|pair| pair.1).collect()
    }

    /// The value of a flag that is given at most once. An empty value counts as none, as in
    /// `--chown=$UNSET`.
    pub fn flag(&self, name: &str) -> Option<&str> {
        self.flag_values(name).pop().filter(|value| !value.is_empty())
    }

    /// The arguments followed by the here-documents, as a shell would read them.
    pub fn script(&self) -> String {
        let mut script = self.args.join(" ");
        for heredoc in &self.heredocs {
            script.extend(["\n", &heredoc.content, &heredoc.name]);
        }
        script
    }
}

pub(crate) fn first_word(text: &str) -> (&str, &str) {
    text.split_once(char::is_whitespace)
        .map_or((text, ""), |(word, rest)| (word, rest.trim_start()))
}

fn json_list(text: &str) -> Result<Option<Vec<String>>> {
    let Ok(Value::Array(items)) = serde_json::from_str(text) else { return Ok(None) };
    match items.iter().map(|item| item.as_str().map(str::to_owned)).collect() {
        None => refuse("when using JSON array syntax, arrays must be comprised of strings only"),
        strings => Ok(strings),
    }
}

/// Parses the arguments of ENV or LABEL: `A=1 B="two words"`, or the legacy form `A the rest`.
fn pairs(keyword: Keyword, text: &str, escape: char) -> Result<Vec<&str>> {
    let words = words(text, escape);
    if !words.first().is_some_and(|word| word.contains('=')) {
        return match first_word(text) {
            (_, "") => refuse(format!("{keyword} must have two arguments")),
            (name, value) => Ok(vec![name, value]),
        };
    }
    let mut pairs = Vec::new();
    for word in words {
        let Some((name, value)) = word.split_once('=') else {
            return refuse(format!(
                "can't find = in \"{word}\": it must be of the form name=value"
            ));
        };
        pairs.extend([name, value]);
    }
    Ok(pairs)
}

/// Splits at blanks that are neither quoted nor escaped.
fn words(text: &str, escape: char) -> Vec<&str> {
    let mut quote = None;
    let mut escaped = false;
    let is_gap = |c: char| {
        match quote {
            _ if escaped => escaped = false,
            Some(open) if c == open => quote = None,
            None | Some('"') if c == escape => escaped = true,
            None if matches!(c, '"' | '\'') => quote = Some(c),
            _ => return quote.is_none() && c.is_whitespace(),
        }
        false
    };
    text.split(is_gap).filter(|word| !word.is_empty()).collect()
}

fn unquote(word: &str, escape: char) -> String {
    let mut plain = String::new();
    let mut quote = None;
    let mut chars = word.chars();
    while let Some(c) = chars.next() {
        match c {
            _ if c == escape => plain.extend(chars.next()),
            _ if quote == Some(c) => quote = None,
            '"' | '\'' if quote.is_none() => quote = Some(c),
            _ => plain.push(c),
        }
    }
    plain
}
