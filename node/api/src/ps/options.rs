//! The command line of `ps` in its three styles: `-ef`, `aux` and `--sort`. Pure.

use super::columns::Column;
use shoal_engine::ProcessExtras;

/// Longest command line. It bounds the number of columns.
const ARGS_BYTES_MAX: usize = 1024;

/// The formats that options stand for. The first whose options are all given is used.
const FORMATS: [(&[&str], &str); 14] = [
    (&["X"], "pid,stackp,esp,eip,tmout,alarm,stat,tname,bsdtime,args"),
    (&["s"], "uid,pid,pending,blocked,ignored,caught,stat,tname,bsdtime,args"),
    (&["v"], "pid,tname,stat,bsdtime,maj_flt,trs,drs,rss,%mem,args"),
    (&["-l", "-F"], "f,s,user=UID,pid,ppid,c,opri,ni,addr,sz,wchan,rss,psr,stime,tname,time,cmd"),
    (&["u"], "user,pid,%cpu,%mem,vsz,rss,tname,stat,start_time,bsdtime,args"),
    (&["j"], "ppid,pid,pgid,sid,tname,tpgid,stat,uid,bsdtime,args"),
    (&["l"], "f,uid,pid,ppid,priority,ni,vsz,rss,wchan,stat,tname,bsdtime,args"),
    (&["-l", "-f"], "f,s,user=UID,pid,ppid,c,opri,ni,addr,sz,wchan,stime,tname,time,cmd"),
    (&["-l"], "f,s,uid,pid,ppid,c,opri,ni,addr,sz,wchan,tname,time,ucmd"),
    (&["-j", "-f"], "user=UID,pid,ppid,pgid,sid,c,stime,tname,time,cmd"),
    (&["-j"], "pid,pgid,sid,tname,time,ucmd"),
    (&["-F"], "user=UID,pid,ppid,c,sz,rss,psr,stime,tname,time,cmd"),
    (&["-f"], "user=UID,pid,ppid,c,stime,tname,time,cmd"),
    (&[BSD], "pid,tname,stat,bsdtime,args"),
];
const FORMAT_DEFAULT: &str = "pid,tname,time,ucmd";
/// Stands for any option without a dash.
const BSD: &str = "bsd";

/// Options that select every process.
const EVERY: [&str; 5] = ["-e", "-A", "a", "x", "g"];
/// Options without a value. Lines are never cut, so `w` changes nothing.
const SWITCHES: &str = "-e -A -a -f -F -l -j -w -H -L -T -m -M -Z -P -c -y -d -N \
                        a x g u j l s v w f c e n r m h H S T X Z --forest --context --cumulative --deselect";

/// The rows and columns that a table shows.
#[derive(Default)]
pub(crate) struct Options {
    /// Threads instead of processes.
    pub(super) threads: bool,
    /// Each process has a row above those of its threads.
    pub(super) mixed: bool,
    pub(super) tree: bool,
    /// It follows the command line.
    pub(super) environment: bool,
    /// Times include those of ended children.
    pub(super) cumulative: bool,
    pub(super) only_running: bool,
    /// All but the leaders of sessions are selected.
    pub(super) followers: bool,
    /// Inverts the selection.
    pub(super) negated: bool,
    /// With their titles.
    pub(super) columns: Vec<(Column, String)>,
    /// A process is shown if any of these columns has its value, or if there are none.
    pub(super) selection: Vec<(Column, String)>,
    /// `true`: descending.
    pub(super) order: Vec<(Column, bool)>,
}

impl Options {
    pub(crate) fn parse(args: &str) -> Result<Self, String> {
        if args.len() > ARGS_BYTES_MAX {
            return Err(format!("longer than {ARGS_BYTES_MAX} bytes"));
        }
        let mut options = Self::default();
        let switches = options.read(args)?;
        let has = |name: &str| switches.iter().any(|given| given == name);
        options.mixed = has("m") || has("-m");
        options.threads = options.mixed || has("-L") || has("-T") || has("H");
        (options.environment, options.only_running) = (has("e"), has("r"));
        options.cumulative = has("S") || has("--cumulative");
        (options.followers, options.negated) = (has("-d"), has("-N") || has("--deselect"));
        options.tree = has("f") || has("-H") || has("--forest");
        if has("T") {
            // The terminal of `ps` would be the daemon's, which has none.
            options.set("t", Some("?"))?;
        }
        if EVERY.into_iter().any(has) {
            options.selection.clear();
            options.followers = false;
        }
        if options.columns.is_empty() {
            options.add_columns(&standard_format(&has))?;
        }
        if has("n") {
            for (column, _) in &mut options.columns {
                match column.title {
                    "USER" | "EUSER" => *column = Column::named("uid")?,
                    "GROUP" | "EGROUP" => *column = Column::named("gid")?,
                    _ => {}
                }
            }
        }
        if has("h") {
            options.columns.iter_mut().for_each(|(_, title)| title.clear());
        }
        if !options.columns.iter().any(|(column, _)| column.title == "PID") {
            return Err("Couldn't find PID field in ps output: add `-o pid`".to_owned());
        }
        Ok(options)
    }

    /// The optional process data that has to be read.
    pub(crate) fn extras(&self) -> ProcessExtras {
        let facts = self.columns.iter().any(|(column, _)| column.is_fact())
            || self.order.iter().any(|(column, _)| column.is_fact());
        ProcessExtras { threads: self.threads, environment: self.environment, facts }
    }

    pub(crate) fn titles(&self) -> Vec<String> {
        self.columns.iter().map(|(_, title)| title.clone()).collect()
    }

    /// Takes the options that have a value, and returns the others.
    fn read(&mut self, args: &str) -> Result<Vec<String>, String> {
        let is_switch = |name: &str| SWITCHES.split(' ').any(|known| known == name);
        let (mut words, mut switches) = (args.split_whitespace(), Vec::new());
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
            let mut leading = letters.chars().take_while(|letter| "aefjluwx".contains(*letter));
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

    fn set(&mut self, name: &str, value: Option<&str>) -> Result<(), String> {
        let value = value.ok_or_else(|| format!("option `{name}` needs a value"));
        let selects_by: &[&str] = match name {
            "-o" | "o" | "--format" => return self.add_columns(value?),
            "-O" | "O" => return self.add_columns(&format!("pid,{},s,tname,time,args", value?)),
            "k" | "--sort" => {
                for key in value?.split(',') {
                    let column = Column::named(key.trim_start_matches(['+', '-']))?;
                    self.order.push((column, key.starts_with('-')));
                }
                return Ok(());
            }
            // Like `w`.
            "--cols" | "--columns" | "--width" => return value.map(drop),
            "-p" | "p" | "-q" | "q" | "--pid" | "--quick-pid" => &["pid"],
            "--ppid" => &["ppid"],
            "-s" | "--sid" => &["sid"],
            "-C" => &["comm"],
            "-t" | "t" | "--tty" => &["tty"],
            "-g" => &["sid", "group"],
            "-u" | "U" | "--user" => &["uid", "user"],
            "-U" | "--User" => &["ruid", "ruser"],
            "--group" => &["gid", "group"],
            "-G" | "--Group" => &["rgid", "rgroup"],
            _ => return Err(format!("unsupported option `{name}`: choose columns with `-o`")),
        };
        for wanted in value?.split(',') {
            for keyword in selects_by {
                self.selection.push((Column::named(keyword)?, wanted.to_owned()));
            }
        }
        Ok(())
    }

    /// Reads `KEYWORD[:WIDTH][=TITLE],…`. The client chooses the widths.
    fn add_columns(&mut self, format: &str) -> Result<(), String> {
        for item in format.split(',').filter(|item| !item.is_empty()) {
            let column = Column::named(item.split([':', '=']).next().unwrap_or(item))?;
            let title = item.split_once('=').map_or(column.title, |(_, title)| title);
            self.columns.push((column, title.to_owned()));
        }
        Ok(())
    }
}

fn standard_format(has: &dyn Fn(&str) -> bool) -> String {
    let found = FORMATS.iter().find(|(names, _)| names.iter().all(|name| has(name)));
    let format = format!(",{}", found.map_or(FORMAT_DEFAULT, |(_, format)| format));
    let mut format = if has("c") { format.replace("args", "comm") } else { format };
    let (anchor, psr, class) = match format.contains(",c,") {
        true => (",c,", ",psr,c,", ",cls,pri,"),
        false => (",tname,", ",psr,tname,", ",cls,pri,tname,"),
    };
    let has_label = ["-M", "-Z", "Z", "--context"].into_iter().any(has);
    for (applies, old, new) in [
        (has("-l") && has("-j"), ",ppid,", ",ppid,pgid,sid,"),
        (has("-y"), ",f,", ","),
        (has("-y"), ",addr,", ",rss,"),
        (has("-P") && !format.contains(",psr,"), anchor, psr),
        (has("-c"), ",c,opri,ni,", ",c,"),
        (has("-c"), anchor, class),
        (has_label, ",", ",label,"),
    ] {
        if applies {
            format = format.replacen(old, new, 1);
        }
    }
    match (has("-L"), has("-T")) {
        (true, _) if format.contains(",c,") => format.replace(",c,", ",lwp,c,nlwp,"),
        (true, _) => format.replace(",pid,", ",pid,lwp,"),
        (false, true) => format.replace(",pid,", ",pid,spid,"),
        (false, false) => format,
    }
}
