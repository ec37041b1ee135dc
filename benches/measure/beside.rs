//! Compares this build with another `shoal` binary, on two clusters that take turns.

use crate::cluster::Subject;
use crate::hosts::{Hosts, IMAGE};
use crate::pairs::compare;
use crate::run::{self, Engine, sleeper};
use crate::{failover, overlay};
use anyhow::{Context as _, Result, bail};
use std::path::Path;
use std::time::{Duration, Instant};

/// How many pairs of runs, one run for each build, are timed for a single command. Longer
/// measurements use a fraction of this number.
const PAIRS: usize = 200;
const PARTS: [&str; 7] =
    ["containers", "services", "failover", "traffic", "requests", "tables", "rolling"];

/// `words` are the other program, and the parts to measure; all by default.
pub(crate) async fn measure(words: &[&str], pairs: Option<usize>) -> Result<()> {
    let (other, parts) =
        words.split_first().context("name the other program: `cargo xtask bench beside PATH`")?;
    let other =
        Path::new(other).canonicalize().with_context(|| format!("cannot find `{other}`"))?;
    if let Some(part) = parts.iter().find(|part| !PARTS.contains(part)) {
        bail!("`{part}` is not one of {}", PARTS.join(", "));
    }
    let mut ours = Hosts::start(3, 2).await?;
    let outcome = async {
        let mut theirs = Hosts::start_program(other, 3, 2, &[]).await?;
        let outcome = series([&mut ours, &mut theirs], parts, pairs.unwrap_or(PAIRS)).await;
        theirs.finish(outcome).await
    };
    let outcome = outcome.await;
    ours.finish(outcome).await
}

async fn series([ours, theirs]: [&mut Hosts; 2], parts: &[&str], pairs: usize) -> Result<()> {
    ours.join().await?;
    theirs.join().await?;
    println!("medians of this build and the other; median ratio of the pairs (95 % interval)");
    // The overlay's parts come last, because they leave services behind.
    let mut has_overlay = false;
    for part in PARTS.into_iter().filter(|part| parts.is_empty() || parts.contains(part)) {
        match part {
            "containers" => containers([ours, theirs], pairs).await?,
            "services" => services([ours, theirs], pairs).await?,
            "failover" => failover::in_turn([ours, theirs], pairs / 20).await?,
            _ => {
                if !std::mem::replace(&mut has_overlay, true) {
                    overlay::prepare(ours).await?;
                    overlay::prepare(theirs).await?;
                }
                overlay::in_turn(part, [ours, theirs], pairs / 10).await?;
            }
        }
    }
    Ok(())
}

async fn services(both: [&Hosts; 2], pairs: usize) -> Result<()> {
    for (replicas, on_network, share) in
        [(1, false, 5), (10, false, 5), (100, false, 20), (10, true, 5)]
    {
        let mut subjects = Vec::new();
        for hosts in both {
            subjects.push(Subject::on(hosts, on_network.then_some("vip")).await?);
        }
        let place = if on_network { " on a network" } else { "" };
        let labels = ["create", "remove"].map(|verb| format!("{verb} {replicas} replicas{place}"));
        compare(labels, pairs / share, async |side, number| {
            subjects[side].once(&format!("b{replicas}-{on_network}-{number}"), replicas).await
        })
        .await?;
    }
    Ok(())
}

async fn containers(both: [&Hosts; 2], pairs: usize) -> Result<()> {
    let engine = |hosts| anyhow::Ok(run::engines(hosts, "worker1")?.swap_remove(0));
    let engines = [engine(both[0])?, engine(both[1])?];
    let single = async |args: &[&str]| {
        let time = async |side: usize, _| Ok([engines[side].run(args).await?.1]);
        compare([args.join(" ")], pairs, time).await
    };
    for network in ["bridge", "none", "host"] {
        single(&["run", "--rm", "--network", network, IMAGE, "true"]).await?;
    }
    for engine in &engines {
        engine.run(&sleeper(&["--name", "sleeper"])).await?;
    }
    single(&["exec", "sleeper", "true"]).await?;
    for engine in &engines {
        engine.run(&["rm", "-f", "sleeper"]).await?;
    }
    let labels = ["100 × run -d", "rm -f of all"].map(str::to_owned);
    compare(labels, pairs / 20, async |side, _| start_and_remove(&engines[side]).await).await
}

async fn start_and_remove(engine: &Engine) -> Result<[Duration; 2]> {
    let start = Instant::now();
    let ids = run::start_many(engine).await?;
    let started = start.elapsed();
    let args: Vec<_> = ["rm", "-f"].into_iter().chain(ids.iter().map(String::as_str)).collect();
    Ok([started, engine.run(&args).await?.1])
}
