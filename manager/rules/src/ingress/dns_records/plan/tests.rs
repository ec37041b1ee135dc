//! Tests the plan for a name with examples and with generated records.

use super::*;
use proptest::prelude::*;

const TTL: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
const NOW: Timestamp = Timestamp::from_seconds(1_000);

/// The cluster's own addresses. `OTHERS` has addresses that don't belong to the cluster.
const OWN: &str = "1.0.0.1 1.0.0.2 1.0.0.3 1::1 1::2";
const OTHERS: &str = "9.0.0.1 9.0.0.2 9::1";

fn addresses(text: &str) -> BTreeSet<IpAddr> {
    text.split_whitespace().map(|word| word.parse().unwrap()).collect()
}

/// Parses one record from each word: an address, `txt` for a text record, or else the target of an
/// alias.
fn records(text: &str) -> Vec<Record> {
    let data = |word: &str| match word.parse() {
        Ok(address) => RecordData::Address(address),
        Err(_) if word == "txt" => RecordData::Text(word.to_owned()),
        Err(_) => RecordData::Alias(word.to_owned()),
    };
    text.split_whitespace().map(|word| Record::new(data(word), TTL)).collect()
}

fn goal_of(addresses: BTreeSet<IpAddr>, own: &str) -> Goal {
    let target = Some(Target { addresses, keeps_ipv4: false, ttl: TTL });
    Goal { target, ttl: TTL, own: self::addresses(own), wildcard_leads_here: false }
}

fn goal(wanted: &str) -> Goal {
    goal_of(addresses(wanted), OWN)
}

fn claiming(claimed: &str) -> DnsName {
    DnsName { claimed: addresses(claimed), ..DnsName::default() }
}

fn adopting() -> DnsName {
    DnsName { is_adopting: true, ..DnsName::default() }
}

fn found(text: &str) -> Found {
    Found { records: records(text), wildcard: None }
}

/// Checks the plan for a name. `expected` has a word for each edit, and ends with `!` if there is
/// an obstacle.
#[track_caller]
fn check(name: &DnsName, goal: &Goal, found: &Found, expected: &str) {
    let plan = plan(name, goal, found);
    let value = |data: &RecordData| data.to_string().split_once(' ').unwrap().1.to_owned();
    let added = plan.add.iter().map(|record| format!("+{}", value(&record.data)));
    let removed = plan.remove.iter().map(|data| format!("-{}", value(data)));
    let mark = plan.obstacle.as_ref().map(|_| "!".to_owned());
    assert_eq!(Vec::from_iter(added.chain(removed).chain(mark)).join(" "), expected);
}

#[test]
fn claimed_records_follow_the_target_but_never_into_emptiness() {
    let name = claiming("1.0.0.1 1.0.0.2");
    check(&claiming(""), &goal("1.0.0.1 1::1"), &found("txt"), "+1.0.0.1 +1::1");
    check(&name, &goal("1.0.0.1 1.0.0.3"), &found("1.0.0.1 1.0.0.2"), "+1.0.0.3 -1.0.0.2");
    check(&name, &goal(""), &found("1.0.0.1 1.0.0.2"), "");
    let mut only_ipv6 = goal("1::1");
    only_ipv6.target.as_mut().unwrap().keeps_ipv4 = true;
    check(&name, &only_ipv6, &found("1.0.0.1"), "+1::1");
    let removal = Goal { target: None, ..goal("") };
    check(&name, &removal, &found("1.0.0.1 9.0.0.1 txt"), "-1.0.0.1 !");
}

#[test]
fn other_records_stay_until_they_are_adopted() {
    for foreign in ["9.0.0.1", "9::1", "1.0.0.1", "cdn.example"] {
        check(&claiming(""), &goal("1.0.0.2"), &found(foreign), "!");
        check(&adopting(), &goal(""), &found(foreign), "!");
        let replaced = format!("+1.0.0.2 -{foreign}");
        check(&adopting(), &goal("1.0.0.2"), &found(&format!("{foreign} txt")), &replaced);
    }
    let beside = found("1.0.0.1 9.0.0.1");
    check(&claiming("1.0.0.1"), &goal("1.0.0.2"), &beside, "+1.0.0.2 -1.0.0.1 !");
}

#[test]
fn a_user_can_take_an_adoption_back_by_hand() {
    let mut name = adopting();
    let mut zone = records("9.0.0.1");
    attempt(&mut name, &goal("1.0.0.1"), &mut zone, usize::MAX);
    check(&name, &goal("1.0.0.1"), &found("9.0.0.1"), "!");
}

#[test]
fn a_wildcard_that_leads_elsewhere_is_not_overridden() {
    let proxied = Record { is_proxied: true, ..records("9.0.0.1").remove(0) };
    let covered = Found { records: Vec::new(), wildcard: Some(("*.x".to_owned(), vec![proxied])) };
    check(&claiming(""), &goal("1.0.0.1"), &covered, "!");
    check(&adopting(), &goal("1.0.0.1"), &covered, "+1.0.0.1");
    let here = Goal { wildcard_leads_here: true, ..goal("1.0.0.1") };
    assert!(plan(&claiming(""), &here, &covered).add[0].is_proxied);
    assert_eq!(wildcards_above("a.b.c.x", "c.x"), ["*.b.c.x", "*.c.x"]);
    assert_eq!(wildcards_above("*.b.c.x", "c.x"), ["*.c.x"]);
    assert!(wildcards_above("c.x", "c.x").is_empty());
}

#[test]
fn the_longer_life_of_an_earlier_record_is_remembered() {
    let mut name = adopting();
    let mut zone = vec![Record { ttl: HOUR, ..records("1.0.0.1").remove(0) }];
    attempt(&mut name, &goal("1.0.0.1 1.0.0.2"), &mut zone, usize::MAX);
    assert_eq!(zone, records("1.0.0.1 1.0.0.2"));
    attempt(&mut name, &goal("1.0.0.3"), &mut zone, usize::MAX);
    assert_eq!(Vec::from_iter(name.cached_until.into_values()), [NOW.plus(HOUR), NOW.plus(TTL)]);
}

/// Simulates one attempt by a leader that crashes after `steps` writes to the store and the
/// provider.
fn attempt(name: &mut DnsName, goal: &Goal, zone: &mut Vec<Record>, steps: usize) {
    let plan = plan(name, goal, &Found { records: zone.clone(), wildcard: None });
    let mut steps = 0..steps;
    if plan.has_edits() && steps.next().is_some() {
        plan.announce(name);
    }
    for (record, _) in plan.add.iter().zip(&mut steps) {
        zone.retain(|old| old.data != record.data);
        zone.push(record.clone());
    }
    for (data, _) in plan.remove.iter().zip(&mut steps) {
        zone.retain(|old| old.data != *data);
    }
    if steps.next().is_some() {
        plan.conclude(name, NOW);
    }
}

fn in_zone(zone: &[Record]) -> BTreeSet<IpAddr> {
    zone.iter().filter_map(address_of).collect()
}

fn some_of(text: &str) -> impl Strategy<Value = BTreeSet<IpAddr>> + use<> {
    let all = Vec::from_iter(addresses(text));
    let count = all.len();
    proptest::sample::subsequence(all, 0..=count).prop_map(BTreeSet::from_iter)
}

proptest! {
    #[test]
    fn leaders_that_die_anywhere_leave_no_name_empty_and_no_record_behind(
        attempts in proptest::collection::vec((some_of(OWN), 0..8_usize), 0..12),
        last in some_of(OWN),
    ) {
        let mut name = DnsName::default();
        let mut zone = records("txt");
        for (wanted, steps) in attempts {
            let before = in_zone(&zone);
            attempt(&mut name, &goal_of(wanted.clone(), ""), &mut zone, steps);
            let after = in_zone(&zone);
            prop_assert!(after.is_subset(&name.claimed));
            prop_assert!(name.followed.is_none() || name.published == after);
            for family in [IpAddr::is_ipv4, IpAddr::is_ipv6] {
                let is_wanted = wanted.is_empty() || wanted.iter().any(family);
                prop_assert!(!is_wanted || !before.iter().any(family) || after.iter().any(family));
            }
        }
        let goal = goal_of(last.clone(), "");
        attempt(&mut name, &goal, &mut zone, usize::MAX);
        prop_assert!(last.is_empty() || in_zone(&zone) == last);
        let settled = name.clone();
        attempt(&mut name, &goal, &mut zone, usize::MAX);
        prop_assert_eq!(&name, &settled);
        attempt(&mut name, &Goal { target: None, ..goal }, &mut zone, usize::MAX);
        prop_assert_eq!(zone, records("txt"));
        prop_assert!(name.claimed.is_empty());
    }

    #[test]
    fn two_clusters_touch_each_others_records_only_by_adoption(
        turns in proptest::collection::vec(
            (0..2_usize, some_of(OWN), some_of(OTHERS), 0..8_usize, proptest::bool::weighted(0.1)),
            0..24,
        ),
    ) {
        let mut names = [DnsName::default(), DnsName::default()];
        let mut zone = Vec::new();
        for (turn, first, second, steps, adopts) in turns {
            let goal = if turn == 0 { goal_of(first, OWN) } else { goal_of(second, OTHERS) };
            let name = &mut names[turn];
            name.is_adopting = adopts;
            let steps = if adopts { usize::MAX } else { steps };
            let before = in_zone(&zone);
            attempt(name, &goal, &mut zone, steps);
            let after = in_zone(&zone);
            let others = &before - &goal.own;
            prop_assert!(adopts || others.is_empty() || after == before);
            prop_assert!(after.is_subset(&goal.own) || after.is_disjoint(&goal.own));
        }
    }
}
