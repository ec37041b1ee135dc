//! Tests the client-only build of `shoal`, which is the one for macOS, against a real daemon.

use crate::harness::{CHECKS, TestCluster, portable_program, script, with_cluster};
use std::process::{Command, Output};

/// Runs the client as a new user would, without a context.
fn alone(line: &str) -> Output {
    let home = tempfile::tempdir().unwrap();
    let mut command = Command::new(portable_program());
    command.env_clear().env("HOME", home.path()).args(line.split(' ')).output().unwrap()
}

#[test]
fn a_command_of_a_server_says_where_it_belongs() {
    for line in
        ["install", "uninstall --purge", "daemon --debug", "playground demo", "doctor --machine"]
    {
        let output = alone(line);
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{line}: {said}");
        assert!(said.contains("works on a Linux server"), "{line}: {said}");
    }
    assert!(alone("completion zsh").status.success());
}

#[test]
fn without_a_server_the_client_alone_says_how_to_get_one() {
    for command in ["ps", "doctor"] {
        let output = alone(&format!("--host unix:///nowhere {command}"));
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(said.contains("shoal machine init") && !said.contains("`shoal daemon`"), "{said}");
    }
}

/// Runs a script in which `shoal` is the client-only build. It finds nothing in `/proc`, as on a
/// Mac.
async fn play(test: &TestCluster, script: &str) {
    let program = portable_program();
    let shoal = format!(
        r#"shoal() {{ timeout 60 unshare --mount sh -c 'mount -t tmpfs none /proc && exec "$@"' sh '{}' --host "$DOCKER_HOST" "$@"; }}"#,
        program.display()
    );
    test.docker_script(&format!("{CHECKS}{shoal}\n{script}")).await;
}

const BUILD_COPY_AND_DEPLOY: &str = script!("portable.sh", "build_copy_and_deploy");

#[test]
fn root_the_client_alone_builds_copies_and_deploys_without_proc() {
    with_cluster(1, 0, async |test| play(test, BUILD_COPY_AND_DEPLOY).await);
}
