//! Reads the command line as Docker's client does: Go's forms of flags, and plugins for unknown
//! commands.

use crate::args::{Cli, GlobalFlags};
use crate::connection::{self, config, context};
use crate::error::{self, CliError, Result};
use crate::json::{items, text};
use crate::spec::parse::boolean;
use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, Args, FromArgMatches};
use std::ffi::{OsStr, OsString};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::ExitCode;

const SYSTEM_PLUGIN_DIRS: [&str; 4] = [
    "/usr/local/lib/docker/cli-plugins",
    "/usr/local/libexec/docker/cli-plugins",
    "/usr/lib/docker/cli-plugins",
    "/usr/libexec/docker/cli-plugins",
];

/// A function that builds the clap definition of all commands.
type Grammar<'a> = &'a dyn Fn() -> clap::Command;

/// The command to run, or the exit code after help or an error was printed. A plugin replaces this
/// process.
pub(crate) fn parse(grammar: Grammar<'_>) -> std::result::Result<Cli, ExitCode> {
    let mut words: Vec<OsString> = std::env::args_os().collect();
    parse_words(grammar, &mut words).map_err(|refusal| match become_plugin(&words, &refusal) {
        // Under the name `docker`, print the version in Docker's format, because tools read that
        // line to choose their flags.
        Ok(())
            if refusal.kind() == ErrorKind::DisplayVersion
                && crate::program::program_name() == "docker" =>
        {
            println!(
                "Docker version {}, build {}",
                shoal_model::SERVER_VERSION,
                env!("CARGO_PKG_VERSION")
            );
            ExitCode::SUCCESS
        }
        Ok(()) => {
            let code = error::usage(&refusal);
            let name = unknown_command(&words, &refusal).map(|(_, name)| name);
            let meant = name.map(|name| in_groups(grammar, &name)).unwrap_or_default();
            if !meant.is_empty() {
                eprintln!("\nDid you mean {}?", meant.join(" or "));
            }
            code
        }
        Err(error) => error.report(),
    })
}

/// Returns the subcommands called `name` in the command groups, such as `shoal service scale` for
/// `scale`.
fn in_groups(grammar: Grammar<'_>, name: &str) -> Vec<String> {
    let mut root = grammar();
    root.build();
    let groups = root.get_subcommands().filter(|group| {
        !group.is_hide_set() && group.get_name() != "help" && group.find_subcommand(name).is_some()
    });
    let program = crate::program::program_name();
    groups.map(|group| format!("`{program} {} {name}`", group.get_name())).collect()
}

/// Parses the command line, and rewrites Go-style flags where needed. Only an argument that the
/// parser rejects is rewritten, so a container's own arguments stay unchanged.
fn parse_words(
    grammar: Grammar<'_>,
    words: &mut Vec<OsString>,
) -> std::result::Result<Cli, clap::Error> {
    let mut rounds = 0..words.len();
    loop {
        match grammar().try_get_matches_from(&*words) {
            Err(refusal)
                if rounds.next().and_then(|_| rewrite(grammar, words, &refusal)).is_some() => {}
            outcome => {
                return Cli::from_arg_matches_mut(&mut outcome?)
                    .map_err(|err| err.format(&mut grammar()));
            }
        }
    }
}

/// Rewrites `--rm=true` and `-t=false`, and moves the flags that choose a cluster from behind the
/// command to the front.
fn rewrite(grammar: Grammar<'_>, words: &mut Vec<OsString>, refusal: &clap::Error) -> Option<()> {
    let refused = refusal.get(ContextKind::InvalidArg)?.to_string();
    let mut texts = words.iter().map(|word| word.to_str().unwrap_or_default());
    let short = match (refusal.kind(), refused.as_str()) {
        (ErrorKind::TooManyValues, _) => false,
        (ErrorKind::UnknownArgument, "-=") => true,
        (ErrorKind::UnknownArgument, "-H" | "--host" | "--context" | "--target") => {
            let at = texts.position(|word| word.split('=').next() == Some(&refused))?;
            let count = if words[at] == *refused { 2 } else { 1 };
            return words.get_mut(1..at + count).map(|front| front.rotate_right(count));
        }
        // A boolean flag with an optional value accepts only `true` and `false`, so rewrite other
        // spellings.
        (ErrorKind::InvalidValue, _) => {
            let (flag, _) = refused.split_once("[=")?;
            let (at, on) = texts.enumerate().find_map(|(at, word)| {
                let value = word.strip_prefix(flag)?.strip_prefix('=')?;
                Some((at, boolean(value).filter(|_| !matches!(value, "true" | "false"))?))
            })?;
            words[at] = format!("{flag}={on}").into();
            return Some(());
        }
        _ => return None,
    };
    let mut root = grammar();
    root.build();
    let mut command = &root;
    let mut first = 1;
    let mut found = None;
    let mut is_value = false;
    let mut values = Vec::new();
    for (at, word) in texts.enumerate().skip(1) {
        if std::mem::take(&mut is_value) {
            values.push(at);
            continue;
        }
        let (flag, value) = word.split_once('=').unwrap_or((word, ""));
        if let Some(inner) = command.find_subcommand(word) {
            (command, first) = (inner, at + 1);
        } else if let Some(arg) = last_flag(command, flag) {
            let is_refused = if short { !flag.starts_with("--") } else { flag == refused };
            is_value = flag == word && !is_switch(arg);
            // Rewrite only flags that take no value. In `-u=0`, the `0` is a value and not a
            // boolean.
            if let Some(on) =
                boolean(value).filter(|_| is_refused && !arg.get_action().takes_values())
            {
                found = Some((at, flag.to_owned(), arg, on));
                break;
            }
        }
    }
    let (at, flag, switch, on) = found?;
    words[at] = flag.into();
    if !on {
        // The last occurrence wins, so `--privileged --privileged=false` is not privileged.
        let keep = |(at, word): (usize, OsString)| {
            if values.contains(&at) { Some(word) } else { without(&word, switch, command) }
        };
        let kept: Vec<_> = (first..).zip(words.drain(first..=at)).filter_map(keep).collect();
        words.splice(first..first, kept);
    }
    Some(())
}

/// Returns the last flag in a word such as `--tty` or `-it`. Returns `None` for a word that ends
/// with a value, such as `-eDEBUG`.
fn last_flag<'a>(command: &'a clap::Command, word: &str) -> Option<&'a Arg> {
    if let Some(long) = word.strip_prefix("--") {
        return command.get_arguments().find(|arg| arg.get_long() == Some(long));
    }
    let mut flags = word.strip_prefix('-')?.chars().map(|letter| short_flag(command, letter));
    let last = flags.next_back()?;
    last.filter(|_| flags.all(|flag| flag.is_some_and(is_switch)))
}

fn short_flag(command: &clap::Command, letter: char) -> Option<&Arg> {
    command.get_arguments().find(|arg| arg.get_short() == Some(letter))
}

/// Whether the flag can be given without a value.
fn is_switch(arg: &Arg) -> bool {
    arg.is_require_equals_set() || !arg.get_action().takes_values()
}

/// Removes the switch from a word such as `--tty` or `-itu0`, and returns the rest.
fn without(word: &OsStr, switch: &Arg, command: &clap::Command) -> Option<OsString> {
    let Some(letters) = word.to_str().and_then(|word| word.strip_prefix('-')) else {
        return Some(word.to_owned());
    };
    if let Some(long) = letters.strip_prefix('-') {
        return (switch.get_long() != Some(long)).then(|| word.to_owned());
    }
    let end = letters
        .find(|letter: char| !short_flag(command, letter).is_some_and(is_switch))
        .unwrap_or(letters.len());
    let (switches, rest) = letters.split_at(end);
    let kept: String = switches.chars().filter(|one| Some(*one) != switch.get_short()).collect();
    (end == 0 || !kept.is_empty() || !rest.is_empty()).then(|| format!("-{kept}{rest}").into())
}

/// Replaces this process with `docker-NAME` if the parse error is about the unknown command NAME.
/// Returns only if there is no such plugin.
fn become_plugin(words: &[OsString], refusal: &clap::Error) -> Result<()> {
    let Some((flags, name)) = unknown_command(words, refusal) else { return Ok(()) };
    config::choose_dir(flags.config.as_deref());
    let extra = items(config::setting("cliPluginsExtraDirs")).iter().map(text).map(PathBuf::from);
    let dirs = extra
        .chain([config::dir().join("cli-plugins")])
        .chain(SYSTEM_PLUGIN_DIRS.map(PathBuf::from));
    let mut programs = dirs.map(|dir| dir.join(format!("docker-{name}")));
    let Some(program) = programs.find(|program| program.is_file()) else { return Ok(()) };
    let mut plugin = std::process::Command::new(&program);
    plugin.args(&words[1..]).env("DOCKER_CLI_PLUGIN_ORIGINAL_CLI_COMMAND", &words[0]);
    // Pass the daemon's address in `DOCKER_HOST`, because a plugin knows neither Shoal's default
    // socket nor `SHOAL_HOST`.
    match connection::current_context(&flags).as_str() {
        context::DEFAULT => plugin.env("DOCKER_HOST", connection::default_endpoint(&flags).host),
        _ => plugin.env_remove("DOCKER_HOST"),
    };
    Err(CliError::io(format!("run the plugin `{}`", program.display()))(plugin.exec()))
}

fn unknown_command(words: &[OsString], refusal: &clap::Error) -> Option<(GlobalFlags, String)> {
    let name = refusal.get(ContextKind::InvalidSubcommand)?.to_string();
    let at = words.iter().position(|word| *word == *name && !name.contains('/'))?;
    let parser = GlobalFlags::augment_args(clap::Command::new("shoal"));
    let matches = parser.try_get_matches_from(&words[..at]).ok()?;
    Some((GlobalFlags::from_arg_matches(&matches).ok()?, name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory as _;

    fn check(line: &str, expected: &str) {
        let mut words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        parse_words(&Cli::command, &mut words).unwrap();
        assert_eq!(words.join(" ".as_ref()), expected);
    }

    #[test]
    fn a_command_without_its_group_is_found_in_the_groups() {
        let meant = in_groups(&Cli::command, "rollback").join(" ");
        assert!(
            meant.contains(" stack rollback`") && meant.contains(" service rollback`"),
            "{meant}"
        );
        assert!(in_groups(&Cli::command, "nonsense").is_empty());
    }

    #[test]
    fn switches_take_values_as_in_go() {
        check("d run --privileged=true --rm=false i --rm=true", "d run --privileged i --rm=true");
        check("d run -d=1 -it=false i -t=0", "d run -d -i i -t=0");
        check("d ps -a -H unix:///s -q", "d -H unix:///s ps -a -q");
        check("d logs web --target test", "d --target test logs web");
        check("d build --target test .", "d build --target test .");
        check("d run --name a --name b i -H x", "d run --name a --name b i -H x");
        check("d run --init=1 --sig-proxy=F i", "d run --init=true --sig-proxy=false i");
    }

    #[test]
    fn the_last_value_of_a_switch_decides() {
        check("d run --privileged --rm --privileged=false i --rm=0", "d run --rm i --rm=0");
        check("d container run -itu0 -t --tty=false i -t", "d container run -iu0 i -t");
        check("d run --detach -d=false i", "d run i");
        check("d run --rm=false --rm i", "d run --rm i");
        check("d -l debug ps -l -l=false", "d -l debug ps");
    }

    #[test]
    fn a_value_that_looks_like_a_switch_stays() {
        check("d run -u=0 -eDEBUG=1 -d=true i", "d run -u=0 -eDEBUG=1 -d i");
        check("d service update --args -q --quiet=false s", "d service update --args -q s");
        check("d --config config ps -a=1", "d --config config ps -a");
    }
}
