//! Checks that the commands in the book's guides are ones that `shoal` accepts.
//!
//! A command in a block of shell code must parse as it stands. A command in a sentence may leave
//! out its arguments, but its subcommands and flags must exist.

use clap::error::ErrorKind;
use shoal_daemon::Program;

const GUIDES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/guides");

#[test]
fn every_command_in_the_guides_parses() {
    let (mut faults, mut count) = (Vec::new(), 0);
    for entry in std::fs::read_dir(GUIDES).unwrap() {
        let path = entry.unwrap().path();
        for (code, is_complete) in code_of(&std::fs::read_to_string(&path).unwrap()) {
            for words in commands(&code) {
                count += 1;
                if let Some(refusal) = refusal(&words, is_complete) {
                    faults.push(format!("{}: {}\n{refusal}", path.display(), words.join(" ")));
                }
            }
        }
    }
    assert!(count > 300, "only {count} commands were found");
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn commands_are_found_in_pipelines_and_substitutions() {
    let found =
        commands("A=1 shoal rm $(shoal ps -q) | sudo shoal load >log; echo shoal # shoal no");
    let found: Vec<_> = found.iter().map(|words| words.join(" ")).collect();
    assert_eq!(found, ["shoal ps -q", "shoal rm VALUE", "shoal load"]);
}

fn refusal(words: &[String], is_complete: bool) -> Option<clap::Error> {
    let grammar = shoal_client::grammar(|it| crate::daemon::with_flags(it, Program::Shoal));
    grammar.try_get_matches_from(words).err().filter(|refusal| match refusal.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => false,
        ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand => true,
        _ => is_complete,
    })
}

/// Returns the code on a page: the lines of its `sh` blocks, which must be complete commands, and
/// its inline code, which may be partial.
fn code_of(page: &str) -> Vec<(String, bool)> {
    let mut code = Vec::new();
    for (index, part) in page.split("```").enumerate() {
        if index.is_multiple_of(2) {
            let spans = part.split('`').skip(1).step_by(2);
            code.extend(spans.map(|span| (span.replace("\\|", "|"), false)));
        } else if let Some(block) = part.strip_prefix("sh\n") {
            code.extend(block.replace("\\\n", " ").lines().map(|line| (line.to_owned(), true)));
        }
    }
    code
}

/// The words of each call of `shoal` in a line of shell code.
fn commands(line: &str) -> Vec<Vec<String>> {
    if let Some((before, rest)) = line.rsplit_once("$(")
        && let Some((inner, after)) = rest.split_once(')')
    {
        return [commands(inner), commands(&format!("{before}VALUE{after}"))].concat();
    }
    let words = shlex::split(&line.replace("; ", " ; ")).unwrap_or_default();
    let ends_command =
        |word: &String| ["|", "&&", ";"].contains(&word.as_str()) || word.starts_with(['<', '>']);
    let without_prefix = |command: &[String]| -> Vec<String> {
        command.iter().skip_while(|word| *word == "sudo" || word.contains('=')).cloned().collect()
    };
    words
        .split(ends_command)
        .map(without_prefix)
        .filter(|command| command.first().is_some_and(|program| program == "shoal"))
        .collect()
}
