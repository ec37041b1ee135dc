//! The command line of `ps` in its three styles: `-ef`, `aux` and `--sort`. Pure.

use super::columns::{Column, UnknownColumn};

/// Longest command line. It bounds the number of columns.
const ARGS_BYTES_MAX: usize = 1024;

/// The column formats that options imply. The first entry whose option is given is used.
const FORMATS: [(&str, &str); 3] = [
    ("u", "user,pid,%cpu,%mem,vsz,rss,tname,stat,start_time,bsdtime,args"),
    ("-f", "user=UID,pid,ppid,c,stime,tname,time,cmd"),
    (BSD, "pid,tname,stat,bsdtime,args"),
];
const FORMAT_DEFAULT: &str = "pid,tname,time,ucmd";
/// A pseudo-option that represents any BSD-style option, that is, one without a dash.
const BSD: &str = "bsd";

/// Options that select every process.
const EVERY: [&str; 4] = ["-e", "-A", "a", "x"];
/// Options without a value. Lines are never cut, so `w` changes nothing.
const SWITCHES: &str = "-e -A -a -f -w -H -L -T a x u w f --forest";

/// The rows and columns that a table shows.
#[derive(Default)]
pub(crate) struct Options {
    /// Whether to list threads instead of processes.
    pub(crate) threads: bool,
    pub(super) tree: bool,
    /// The columns with their titles.
    pub(super) columns: Vec<(Column, String)>,
    /// The selection criteria, as columns with required values. A process is shown if it matches
    /// any of them, or if the list is empty.
    pub(super) selection: Vec<(Column, String)>,
    /// The columns to sort by. The flag is true for descending order.
    pub(super) order: Vec<(Column, bool)>,
}

/// Why the arguments of `ps` can't be honoured.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OptionsError {
    #[error("longer than {ARGS_BYTES_MAX} bytes")]
    TooLong,
    #[error("Couldn't find PID field in ps output: add `-o pid`")]
    NoPid,
    #[error("option `{name}` needs a value")]
    NoValue { name: String },
    #[error("unsupported option `{name}`: choose columns with `-o`")]
    Unsupported { name: String },
    #[error(transparent)]
    Column(#[from] UnknownColumn),
}

impl Options {
    pub(crate) fn parse(args: &str) -> Result<Self, OptionsError> {
        if args.len() > ARGS_BYTES_MAX {
            return Err(OptionsError::TooLong);
        }
        let mut options = Self::default();
        let switches = options.read(args)?;
        let has = |name: &str| switches.iter().any(|given| given == name);
        options.threads = has("-L") || has("-T");
        options.tree = has("f") || has("-H") || has("--forest");
        if EVERY.into_iter().any(has) {
            options.selection.clear();
        }
        if options.columns.is_empty() {
            options.add_columns(&standard_format(&has))?;
        }
        if !options.columns.iter().any(|(column, _)| column.title == "PID") {
            return Err(OptionsError::NoPid);
        }
        Ok(options)
    }

    pub(crate) fn titles(&self) -> Vec<String> {
        self.columns.iter().map(|(_, title)| title.clone()).collect()
    }

    /// Consumes the options that take a value, and returns the remaining options.
    fn read(&mut self, args: &str) -> Result<Vec<String>, OptionsError> {
        let is_switch = |name: &str| SWITCHES.split(' ').any(|known| known == name);
        let mut words = args.split_whitespace();
        let mut switches = Vec::new();
        while let Some(word) = words.next() {
            if word.starts_with("--") {
                match word.split_once('=') {
                    Some((name, value)) => self.set(name, Some(value))?,
                    None if is_switch(word) => switches.push(word.to_owned()),
                    None => self.set(word, words.next())?,
                }
                continue;
            }
            let letters = word.trim_start_matches('-');
            if letters.starts_with(|letter: char| letter.is_ascii_digit()) {
                self.set("-p", Some(letters))?;
                continue;
            }
            // There is no `-x`: like procps, read `-aux` as `aux`.
            let mut leading = letters.chars().take_while(|letter| "aefuwx".contains(*letter));
            let is_bsd = letters == word || leading.any(|letter| letter == 'x');
            switches.extend(is_bsd.then(|| BSD.to_owned()));
            for (place, letter) in letters.char_indices() {
                let name = format!("{}{letter}", if is_bsd { "" } else { "-" });
                if !is_switch(&name) {
                    let rest = Some(&letters[place + letter.len_utf8()..]);
                    self.set(&name, rest.filter(|rest| !rest.is_empty()).or_else(|| words.next()))?;
                    break;
                }
                switches.push(name);
            }
        }
        Ok(switches)
    }

    fn set(&mut self, name: &str, value: Option<&str>) -> Result<(), OptionsError> {
        let value = value.ok_or_else(|| OptionsError::NoValue { name: name.to_owned() });
        let selects_by: &[&str] = match name {
            "-o" | "o" | "--format" => return self.add_columns(value?),
            "k" | "--sort" => {
                for key in value?.split(',') {
                    let column = Column::named(key.trim_start_matches(['+', '-']))?;
                    self.order.push((column, key.starts_with('-')));
                }
                return Ok(());
            }
            "-p" | "p" | "--pid" => &["pid"],
            "--ppid" => &["ppid"],
            "-C" => &["comm"],
            "-u" | "-U" | "U" | "--user" => &["uid", "user"],
            _ => return Err(OptionsError::Unsupported { name: name.to_owned() }),
        };
        for wanted in value?.split(',') {
            for keyword in selects_by {
                self.selection.push((Column::named(keyword)?, wanted.to_owned()));
            }
        }
        Ok(())
    }

    /// Reads `KEYWORD[:WIDTH][=TITLE],…`. The client chooses the widths.
    fn add_columns(&mut self, format: &str) -> Result<(), OptionsError> {
        for item in format.split(',').filter(|item| !item.is_empty()) {
            let column = Column::named(item.split([':', '=']).next().unwrap_or(item))?;
            let title = item.split_once('=').map_or(column.title, |(_, title)| title);
            self.columns.push((column, title.to_owned()));
        }
        Ok(())
    }
}

fn standard_format(has: &dyn Fn(&str) -> bool) -> String {
    let found = FORMATS.iter().find(|(option, _)| has(option));
    let format = found.map_or(FORMAT_DEFAULT, |(_, format)| format);
    match (has("-L"), has("-T")) {
        (true, _) if format.contains(",c,") => format.replace(",c,", ",lwp,c,nlwp,"),
        (true, _) => format.replacen("pid,", "pid,lwp,", 1),
        (false, true) => format.replacen("pid,", "pid,spid,", 1),
        (false, false) => format.to_owned(),
    }
}
