//! Runs generated traffic, from fixed seeds, through the proxies' path histories and the leader's
//! alarm rule. Checks that broken paths are reported, and above all that there are no false alarms.

use super::Outcome::{Failed, Refused, Served};
use super::{Ending, Outcome, PathHistory};
use crate::reception::Asked;
use shoal_model::route::RouteKey;
use shoal_model::route::proxy::FailingPaths;
use shoal_rules::release_analysis::broken_paths;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::{Duration, Instant};

const SEEDS: u32 = 10;
/// The number of requests that each version receives before the next release.
const RELEASE_EVERY: u32 = 300;

/// A simulated site with one low-traffic path, served by the proxies of several nodes.
struct Site {
    proxies: Vec<PathHistory>,
    route: RouteKey,
    asked: Asked,
    version: u64,
    now: Instant,
    seed: u32,
    rolls: u32,
}

impl Site {
    fn roll(&mut self, bound: u32) -> u32 {
        self.rolls += 1;
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        hasher.hash_one((self.seed, self.rolls)) as u32 % bound
    }

    /// Sends a request after a pause, and returns whether the path then counts as broken.
    fn ask(&mut self, client: u32, outcome: Outcome) -> bool {
        let pause = Duration::from_secs(self.roll(40).into());
        self.now += pause;
        let ending = Ending { outcome, client, version: self.version, at: self.now };
        self.proxies[client as usize % self.proxies.len()].note(&self.asked, ending);
        let report = |proxy: &PathHistory| {
            let failing = proxy.failing(|version| version == self.version, self.now);
            FailingPaths::from([(self.route.clone(), failing)])
        };
        !broken_paths(&Vec::from_iter(self.proxies.iter().map(report))).is_empty()
    }

    /// Sends requests from random clients, of which `percent` percent have the outcome `badly`.
    /// Returns the number of requests after which the path counted as broken.
    fn alarms(&mut self, requests: u32, percent: u32, badly: Outcome) -> usize {
        let alarming = (0..requests).filter(|_| {
            let client = self.roll(200);
            let outcome = if self.roll(100) < percent { badly } else { Served };
            self.ask(client, outcome)
        });
        alarming.count()
    }
}

/// Returns one site per seed, whose proxies have already seen `percent` percent of the path's
/// requests end with the outcome `badly`.
fn sites(percent: u32, badly: Outcome) -> impl Iterator<Item = Site> {
    (0..SEEDS).map(move |seed| {
        let mut site = Site {
            proxies: (0..=seed % 3).map(|_| PathHistory::default()).collect(),
            route: "shop.test".parse().unwrap(),
            asked: Asked::of("POST /order/1"),
            version: 1,
            now: Instant::now(),
            seed,
            rolls: 0,
        };
        site.alarms(RELEASE_EVERY, percent, badly);
        site
    })
}

#[test]
fn a_path_that_fails_or_refuses_as_often_as_ever_raises_no_alarm() {
    for (percent, badly) in [(1, Failed), (10, Failed), (30, Failed), (15, Refused), (60, Refused)]
    {
        for mut site in sites(percent, badly) {
            for version in 2..8 {
                site.version = version;
                let alarms = site.alarms(RELEASE_EVERY, percent, badly);
                assert_eq!(alarms, 0, "{percent}% {badly:?}, seed {}", site.seed);
            }
        }
    }
}

#[test]
fn a_few_outsiders_whose_requests_never_work_raise_no_alarm() {
    for (version, badly) in [(1, Failed), (2, Failed), (2, Refused)] {
        for mut site in sites(0, badly) {
            site.version = version;
            assert!(!(0..100).any(|turn| site.ask(1_000 + turn % 5, badly)), "{}", site.seed);
        }
    }
}

#[test]
fn a_path_that_breaks_raises_an_alarm_even_if_it_was_unsteady() {
    for (version, percent, badly, requests) in
        [(2, 0, Failed, 10), (1, 0, Failed, 10), (2, 0, Refused, 10), (2, 30, Failed, 60)]
    {
        for mut site in sites(percent, badly) {
            site.version = version;
            assert!(site.alarms(requests, 100, badly) > 0, "{percent}%, seed {}", site.seed);
        }
    }
}

#[test]
fn three_clients_raise_an_alarm_if_the_path_has_served_one_of_them() {
    for mut site in sites(0, Failed) {
        site.ask(1_000, Served);
        site.version = 2;
        assert!((0..5).any(|turn| site.ask(1_000 + turn % 3, Failed)), "{}", site.seed);
    }
}
