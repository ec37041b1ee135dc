//! This build beside another `shoal`. The two take turns, so a drift in the machine's speed affects both.

use crate::cluster::Subject;
use crate::hosts::{Hosts, IMAGE};
use crate::run::{self, Engine, SETTLE, sleeper};
use anyhow::{Context as _, Result};
use std::path::Path;
use std::time::{Duration, Instant};

/// Pairs of each single command. Services get a fifth as many, and work on 100 containers a twentieth.
const PAIRS: usize = 200;

pub(crate) async fn measure(other: Option<&str>, pairs: Option<usize>) -> Result<()> {
    let other = other.context("name the other program: `cargo xtask bench beside PATH`")?;
    let other =
        Path::new(other).canonicalize().with_context(|| format!("cannot find `{other}`"))?;
    let ours = Hosts::start(3, 2).await?;
    let outcome = async {
        let theirs = Hosts::start_program(other, 3, 2, &[]).await?;
        let outcome = series([&ours, &theirs], pairs.unwrap_or(PAIRS)).await;
        theirs.finish(outcome).await
    };
    let outcome = outcome.await;
    ours.finish(outcome).await
}

async fn series(both: [&Hosts; 2], pairs: usize) -> Result<()> {
    for hosts in both {
        hosts.join().await?;
    }
    println!("medians of this build and the other; median ratio of the pairs (95 % interval)");
    containers(both, pairs).await?;
    for (replicas, on_network, share) in
        [(1, false, 5), (10, false, 5), (100, false, 20), (10, true, 5)]
    {
        let mut subjects = Vec::new();
        for hosts in both {
            subjects.push(Subject::on(hosts, on_network).await?);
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

/// Calls `time` with the side (0 is this build) and the number of the pair. The first pair only warms up.
async fn compare<const N: usize>(
    labels: [String; N],
    pairs: usize,
    time: impl AsyncFn(usize, usize) -> Result<[Duration; N]>,
) -> Result<()> {
    let mut taken = Vec::new();
    for number in 0..=pairs.max(1) {
        let mut pair = [[Duration::ZERO; N]; 2];
        // Each side goes first in every other pair.
        for side in [number % 2, 1 - number % 2] {
            tokio::time::sleep(SETTLE).await;
            pair[side] = time(side, number).await?;
        }
        taken.push(pair);
    }
    for (step, label) in labels.iter().enumerate() {
        let ms = |pair: &[[Duration; N]; 2]| pair.map(|side| side[step].as_secs_f64() * 1e3);
        report(label, &taken[1..].iter().map(ms).collect::<Vec<_>>());
    }
    Ok(())
}

fn report(label: &str, pairs: &[[f64; 2]]) {
    let sorted = |value: fn(&[f64; 2]) -> f64| {
        let mut values: Vec<_> = pairs.iter().map(value).collect();
        values.sort_by(f64::total_cmp);
        values
    };
    let (count, ratios) = (pairs.len(), sorted(|[ours, theirs]| ours / theirs));
    let (ours, theirs) = (sorted(|pair| pair[0])[count / 2], sorted(|pair| pair[1])[count / 2]);
    // The sign test: 95 % of the time, the true median lies within √n places of the middle.
    let low = (count / 2).saturating_sub(count.isqrt());
    let (ratio, least, most) = (ratios[count / 2], ratios[low], ratios[count - 1 - low]);
    println!(
        "{label}: {ours:.1} ms, {theirs:.1} ms; {ratio:.2} ({least:.2} to {most:.2}), n={count}"
    );
}
