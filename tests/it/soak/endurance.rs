//! Hours of releases and requests, in which nothing may grow. The scripts are `endurance.sh` and
//! `endurance.py`.

use crate::harness::story::play;
use crate::harness::with_hosts;
use std::path::Path;
use std::process::{Command, Output};

const MINUTES_DEFAULT: &str = "120";
const RELEASES_DEFAULT: &str = "150";

#[test]
#[ignore = "takes two hours: cargo xtask endurance"]
fn root_hours_of_releases_leave_memory_descriptors_and_disks_flat() {
    let minutes = std::env::var("SHOAL_ENDURANCE_MINUTES");
    let minutes = minutes.as_deref().unwrap_or(MINUTES_DEFAULT);
    let releases = std::env::var("SHOAL_ENDURANCE_RELEASES");
    let releases = releases.as_deref().unwrap_or(RELEASES_DEFAULT);
    let outcome = evaluated("endurance", &format!("{minutes} {releases}"));
    assert!(outcome.status.success(), "see the lines that begin with FAILED");
}

/// Runs the test script with these arguments, and checks its samples. They stay in a file of that
/// name below `target`.
fn evaluated(name: &str, arguments: &str) -> Output {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR"));
    std::fs::create_dir_all(directory).unwrap();
    let samples = directory.join(format!("{name}.jsonl"));
    println!("the samples are in {}", samples.display());
    with_hosts(2, 1, &["--image-keep-hours", "0"], async |test| {
        test.cluster().join_all().await.unwrap();
        test.wait_ready(3).await;
        let variables = [("SAMPLES", samples.display().to_string())];
        play(test, &format!("soak/endurance {arguments}"), &variables).await;
    });
    let judge = concat!(env!("CARGO_MANIFEST_DIR"), "/it/soak/endurance.py");
    let outcome = Command::new("python3").args([judge, "judge"]).arg(samples).output().unwrap();
    print!("{}", String::from_utf8_lossy(&outcome.stdout));
    eprint!("{}", String::from_utf8_lossy(&outcome.stderr));
    outcome
}

mod long {
    use super::*;

    #[test]
    fn root_planted_leaks_are_found() {
        let outcome = evaluated("planted-leaks", "0 18 leaky");
        assert!(!outcome.status.success());
        let text = String::from_utf8(outcome.stdout).unwrap();
        let grows = |name: &str| text.contains(&format!("FAILED {name}: grows"));
        for name in
            ["daemon memory KiB", "daemon descriptors", "disk containers KiB", "kernel links"]
        {
            assert!(grows(&format!("manager2 {name}")), "{name}");
        }
        assert!(!grows("manager1 daemon descriptors") && !grows("manager1 kernel links"));
    }
}
