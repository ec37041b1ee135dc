//! `cargo xtask install` and `cargo xtask demo`. Scripts stand in for the compilers, which take
//! many minutes.

use crate::harness::shoal_program;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

/// A fake `cargo`. Its `build` creates a program that prints its target, unless a file named
/// `broken` exists.
const CARGO: &str = include_str!("stand_in_cargo.sh");

/// A home directory with xtask in its target directory, and a `PATH` without Node.js.
struct Computer(tempfile::TempDir);

impl Computer {
    fn new() -> Self {
        let computer = Self(tempfile::tempdir().unwrap());
        for dir in ["target/host/debug", "tools"] {
            fs::create_dir_all(computer.path(dir)).unwrap();
        }
        // Write the programs from another process. A fork of this process could inherit their open
        // descriptors, which would keep them from being executed.
        let script = r#"cp "$0" target/host/debug/xtask; printf %s "$1" >tools/cargo
            printf '#!/bin/sh\necho /\n' >tools/rustc; chmod +x tools/*; ln -s "$(command -v mkdir)" tools/"#;
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).arg(shoal_program().with_file_name("xtask")).arg(CARGO);
        assert!(shell.current_dir(computer.0.path()).status().unwrap().success());
        computer
    }

    fn path(&self, below_home: &str) -> PathBuf {
        self.0.path().join(below_home)
    }

    /// Runs xtask, and returns whether it succeeded and its output.
    fn xtask(&self, args: &[&str]) -> (bool, String) {
        let path = std::env::join_paths([self.path("tools"), self.path(".local/bin")]).unwrap();
        let mut xtask = Command::new(self.path("target/host/debug/xtask"));
        xtask.args(args).env_clear().env("HOME", self.0.path()).env("PATH", path);
        let output = xtask.output().unwrap();
        let printed =
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (output.status.success(), printed)
    }
}

#[test]
fn install_puts_the_program_on_the_path_and_leaves_no_servers_binary_of_an_earlier_build() {
    let computer = Computer::new();
    let program = computer.path(".local/bin/shoal");
    let stale =
        program.with_file_name(concat!("shoal-", env!("CARGO_PKG_VERSION"), "-linux-arm64"));
    fs::create_dir_all(computer.path(".local/bin")).unwrap();
    fs::write(&stale, "earlier").unwrap();

    fs::write(computer.path("broken"), "").unwrap();
    let (succeeded, printed) = computer.xtask(&["install"]);
    assert!(!succeeded && stale.exists() && !program.exists(), "{printed}");

    fs::remove_file(computer.path("broken")).unwrap();
    let (succeeded, printed) = computer.xtask(&["install"]);
    assert!(succeeded && !stale.exists() && !printed.contains("PATH"), "{printed}");
    assert!(fs::read_to_string(&program).unwrap().contains(std::env::consts::ARCH));
    assert_eq!(fs::metadata(&program).unwrap().permissions().mode() & 0o777, 0o755);

    let elsewhere = computer.path("elsewhere");
    let (succeeded, printed) = computer.xtask(&["install", "--dir", elsewhere.to_str().unwrap()]);
    assert!(succeeded && elsewhere.join("shoal").exists(), "{printed}");
    let warning = format!("`{}` comes first in your PATH", program.display());
    assert!(printed.contains(&warning), "{printed}");

    let (succeeded, printed) = computer.xtask(&["install", "x86"]);
    assert!(!succeeded && printed.contains("use amd64 or arm64"), "{printed}");
}

#[test]
fn the_demo_needs_no_node_and_without_a_terminal_waits_for_nobody() {
    let computer = Computer::new();
    std::os::unix::fs::symlink("/bin/echo", computer.path("target/host/debug/shoal")).unwrap();
    let (succeeded, printed) = computer.xtask(&["demo", "--keep"]);
    assert!(succeeded && printed.ends_with("\nplayground demo --keep\n"), "{printed}");
}
