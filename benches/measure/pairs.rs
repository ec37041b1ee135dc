//! Times two builds in turn, so that a drift in the machine's speed affects both.

use crate::run::SETTLE;
use anyhow::Result;
use std::time::Duration;

/// Calls `time` with the side (0 is this build) and the number of the pair. The first pair only
/// warms up.
pub(crate) async fn compare<const N: usize>(
    labels: [String; N],
    pairs: usize,
    mut time: impl AsyncFnMut(usize, usize) -> Result<[Duration; N]>,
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
    let count = pairs.len();
    let ratios = sorted(|[ours, theirs]| ours / theirs);
    let ours = sorted(|pair| pair[0])[count / 2];
    let theirs = sorted(|pair| pair[1])[count / 2];
    // The sign test: 95 % of the time, the true median lies within √n places of the middle.
    let low = (count / 2).saturating_sub(count.isqrt());
    let ratio = ratios[count / 2];
    let least = ratios[low];
    let most = ratios[count - 1 - low];
    println!(
        "{label}: {ours:.1} ms, {theirs:.1} ms; {ratio:.2} ({least:.2} to {most:.2}), n={count}"
    );
}
