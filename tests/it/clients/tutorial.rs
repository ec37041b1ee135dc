//! Runs the commands of the book's tutorial, and compares their output with what the tutorial
//! shows.
//!
//! Every `sh` block runs, in the order of `docs/SUMMARY.md`, and must succeed. A word after `sh`
//! changes that:
//!
//! * `repeat`: the block runs until it passes, where the text tells the reader to wait a moment;
//! * `fails`: it must fail;
//! * `install`: it is left out, because the test brings its own `shoal` and packages;
//! * `serves`: it runs until the reader presses Ctrl-C, so the test ends it once it has printed
//!   what is shown.
//!
//! Each line of a `text` block must be a line of the preceding block's output, in the same order.
//! The number of blanks does not matter, and `…` stands for any text.

use crate::harness::shoal_program;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const BOOK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs");
const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples");
/// The playground directory that the tutorial names. The test uses its own directory instead.
const PLAYGROUND: &str = "/var/tmp/shoal-playground";
/// Timeout for one block of commands, in seconds.
const BLOCK_SECONDS_MAX: &str = "180";
/// How long a `repeat` block may take to pass. After an outage, a condition can outlast its cause
/// by a minute.
const REPEAT_MAX: Duration = Duration::from_secs(120);
/// The polling interval while waiting for something to become ready.
const PAUSE: Duration = Duration::from_millis(200);

#[test]
fn root_the_commands_of_the_tutorial_print_what_it_shows() {
    let steps = steps();
    assert!(steps.iter().filter(|step| !step.shown.is_empty()).count() > 10, "{steps:#?}");
    let shell = Shell::new();
    for step in steps.iter().filter(|step| step.mode != "install") {
        let start = Instant::now();
        loop {
            let (succeeded, output) = match step.mode.as_str() {
                "serves" => shell.run_until_shown(&step.commands, &step.shown),
                _ => shell.run(&step.commands),
            };
            if succeeded != (step.mode == "fails") && shows(&output, &step.shown) {
                break;
            }
            let Step { commands, shown, mode } = step;
            let again = mode == "repeat" && start.elapsed() < REPEAT_MAX;
            assert!(again, "{commands}--- expected\n{shown}--- succeeded: {succeeded}\n{output}");
            std::thread::sleep(PAUSE);
        }
        eprintln!("{:.1?}: {}", start.elapsed(), step.commands.lines().next().unwrap());
    }
    assert!(!shell.dir.path().join("playground").exists(), "the tutorial leaves its playground");
}

#[test]
fn output_is_compared_line_by_line_and_in_order() {
    let output = "a1   web.1  Running\nb2   web.2  Failed\n";
    assert!(shows(output, "… web.1 Running\n… web.2 …"));
    assert!(!shows(output, "… web.2 …\n… web.1 …"));
    assert!(!shows(output, "… web.1 … Failed"));
    assert!(!shows(output, "web.1 Running"));
    assert!(!shows(output, "a1 web.1"));
}

#[derive(Debug)]
struct Step {
    mode: String,
    commands: String,
    shown: String,
}

fn steps() -> Vec<Step> {
    let read = |page: &str| std::fs::read_to_string(Path::new(BOOK).join(page)).unwrap();
    let mut steps: Vec<Step> = Vec::new();
    for link in read("SUMMARY.md").split("](tutorial/").skip(1) {
        let page = read(&format!("tutorial/{}", link.split_once(')').unwrap().0));
        for block in page.split("```").skip(1).step_by(2) {
            let (kind, text) = block.split_once('\n').unwrap();
            match kind {
                "text" => steps.last_mut().unwrap().shown += text,
                "sh" | "sh repeat" | "sh fails" | "sh install" | "sh serves" => {
                    let mode = kind["sh".len()..].trim().to_owned();
                    let commands = text.to_owned();
                    steps.push(Step { mode, commands, shown: String::new() });
                }
                other => panic!("the tutorial has a block of the unknown kind `{other}`"),
            }
        }
    }
    steps
}

fn shows(output: &str, shown: &str) -> bool {
    let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut lines = output.lines().map(words);
    shown.lines().map(words).all(|pattern| lines.any(|line| matches(&line, &pattern)))
}

fn matches(line: &str, pattern: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('…') else { return line == pattern };
    line.strip_prefix(start).is_some_and(|line| {
        (0..=line.len()).any(|at| line.get(at..).is_some_and(|it| matches(it, rest)))
    })
}

/// The reader's terminal: the working directory, exported variables and functions carry over from
/// one block to the next. It begins in a directory that stands for the reader's clone, and has only
/// the examples.
struct Shell {
    dir: tempfile::TempDir,
}

impl Shell {
    fn new() -> Self {
        let dir = tempfile::Builder::new().prefix("shoal-it-").tempdir().unwrap();
        std::fs::create_dir(dir.path().join("bin")).unwrap();
        std::os::unix::fs::symlink(shoal_program(), dir.path().join("bin/shoal")).unwrap();
        std::fs::create_dir(dir.path().join("clone")).unwrap();
        std::os::unix::fs::symlink(EXAMPLES, dir.path().join("clone/examples")).unwrap();
        let start = "export PATH=$HOME/bin:$PATH SHOAL_PLAYGROUND=$HOME/playground no_proxy='*'\n\
                     unset DISPLAY WAYLAND_DISPLAY; cd ~/clone";
        std::fs::write(dir.path().join("state"), start).unwrap();
        Self { dir }
    }

    /// Returns whether every command has succeeded, and both output streams.
    fn run(&self, commands: &str) -> (bool, String) {
        let status = self.start(commands).wait().unwrap();
        (status.success(), self.output())
    }

    /// Ends the commands once they have printed `shown`. Returns whether they were still running,
    /// and their output.
    fn run_until_shown(&self, commands: &str, shown: &str) -> (bool, String) {
        let mut bash = self.start(commands);
        while bash.try_wait().unwrap().is_none() {
            if shows(&self.output(), shown) {
                // `timeout` passes the signal on to all that the block has started.
                let pid = Pid::from_raw(bash.id().try_into().unwrap());
                kill(pid, Signal::SIGTERM).unwrap();
                bash.wait().unwrap();
                return (true, self.output());
            }
            std::thread::sleep(PAUSE);
        }
        (false, self.output())
    }

    fn start(&self, commands: &str) -> Child {
        let commands = commands.replace(PLAYGROUND, "$SHOAL_PLAYGROUND");
        // The output goes to a file, because the playground's processes would keep a pipe open.
        std::fs::write(self.dir.path().join("output"), "").unwrap();
        let script = format!(
            "exec >>~/output 2>&1; . ~/state; set -eo pipefail\n{commands}\n\
             {{ export -p; declare -f; printf 'cd %q\\n' \"$PWD\"; }} >~/state"
        );
        let mut bash = Command::new("timeout");
        bash.args([BLOCK_SECONDS_MAX, "bash", "-c", &script]).env("HOME", self.dir.path());
        bash.stdin(Stdio::null()).spawn().unwrap()
    }

    fn output(&self) -> String {
        let bytes = std::fs::read(self.dir.path().join("output")).unwrap();
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        if self.dir.path().join("playground").exists() {
            self.run("shoal playground down");
        }
    }
}
