//! Generated requests and answers go through Traefik, Caddy and the proxy.
//!
//! Wherever Traefik and Caddy behave the same towards the task or the client, the proxy must do so
//! too, unless `accepted` lists the difference. Set `SEED` and `CASES` to run other cases.

mod accepted;
mod cases;
mod ends;
mod rivals;

use crate::site::{Site, Tasks};
use accepted::{ACCEPTED, Difference};
use cases::{Case, Generator};
use ends::{NO_STATUS, View};
use parking_lot::Mutex;
use shoal_model::route::RouteTls;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

const CASES: u64 = 1200;
/// The minimum number of cases. On a busy machine, the test stops after [`TIME_MAX`] once it has
/// run this many.
const CASES_MIN: u64 = 400;
const TIME_MAX: Duration = Duration::from_secs(20);
/// A difference counts only if it appears this many times in a row, because Traefik and Caddy have
/// race conditions of their own. On a busy machine they lose some races more often than not. The
/// trials end as soon as a difference disappears, so a high number costs nothing.
const TRIALS: usize = 20;

#[test]
fn the_book_explains_each_accepted_difference() {
    let page = include_str!("../../../../../docs/reference/proxy.md");
    for (name, _) in ACCEPTED {
        assert!(page.contains(&format!("\n| {name} |")), "proxy.md has no row `{name}`");
    }
}

/// The exchange in progress. Its number is used to ignore a late request from an earlier exchange.
#[derive(Default)]
struct Present {
    number: usize,
    case: Option<Case>,
    task_view: View,
}

struct Bench {
    rivals: [rivals::Rival; 2],
    site: Site,
    present: Arc<Mutex<Present>>,
}

impl Bench {
    fn start() -> Self {
        let present = Arc::new(Mutex::new(Present::default()));
        let shared = Arc::clone(&present);
        let tasks = Tasks::start(move |head, wire| {
            let Some(number) = head.get("case") else {
                wire.answer(200, "", "");
                return Some(());
            };
            let number: usize = number.parse().unwrap();
            let case = shared.lock().case.clone()?;
            let mut head = head.clone();
            head.headers.retain(|(name, _)| name != "case");
            ends::serve(&case, &head, wire, |view| {
                let mut present = shared.lock();
                if present.number == number {
                    present.task_view = view;
                }
            })
        });
        // Use a long timeout for `100 Continue`. With a short one, the machine's load would decide
        // whether a client is told to continue.
        let mut site = Site::with_args(tasks.port, &["continuation-ms=10000"]);
        site.route("shop.test", tasks.port, |route| route.options.tls = RouteTls::Off);
        Self { rivals: rivals::start(site.dir.path(), tasks.port), site, present }
    }

    fn view(&self, case: &Case, port: u16) -> View {
        let number = self.present.lock().number + 1;
        *self.present.lock() = Present { number, case: Some(case.clone()), task_view: View::new() };
        let mut view = ends::ask(case, number, port).unwrap_or_default();
        view.append(&mut self.present.lock().task_view);
        view
    }

    fn differences(&self, case: &Case) -> Vec<Difference> {
        let [traefik, caddy] = self.rivals.each_ref().map(|rival| self.view(case, rival.port));
        let ours = self.view(case, self.site.http);
        let views = [&traefik, &caddy, &ours];
        let mut aspects = BTreeSet::from_iter(views.into_iter().flat_map(View::keys));
        let is_served = |view: &&View| view.contains_key("task method");
        let has_failed = |view: &&View| {
            status(view) == NO_STATUS
                || status(view) == "502"
                || (status(view).starts_with('4') && !is_served(view))
        };
        // If no proxy delivers the task's response, it does not matter how each reports the
        // failure.
        if views.iter().all(has_failed) {
            aspects.retain(|aspect| aspect.starts_with("task"));
        }
        // Unless all proxies serve the task's answer with the same status, only the status is
        // compared. All other differences would follow from it.
        if !views.iter().all(|view| status(view) == status(&ours) && is_served(view)) {
            aspects.retain(|aspect| *aspect == "client status");
        }
        aspects
            .into_iter()
            .filter(|aspect| traefik.get(*aspect) == caddy.get(*aspect))
            .filter(|aspect| traefik.get(*aspect) != ours.get(*aspect))
            .map(|aspect| Difference {
                aspect: aspect.clone(),
                theirs: traefik.get(aspect).cloned(),
                ours: ours.get(aspect).cloned(),
            })
            .collect()
    }
}

fn status(view: &View) -> &str {
    view.get("client status").map_or(NO_STATUS, String::as_str)
}

mod ci {
    use super::*;

    #[test]
    fn the_proxy_does_what_traefik_and_caddy_agree_on() {
        let number =
            |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
        let bench = Bench::start();
        let mut generator = Generator::new(number("SEED", 1));
        let mut faults = BTreeMap::new();
        let mut unused = BTreeSet::from_iter(ACCEPTED.iter().map(|(name, _)| *name));
        let start = Instant::now();
        let is_bounded = std::env::var("CASES").is_err();
        for done in 0..number("CASES", CASES) {
            if is_bounded && done >= CASES_MIN && start.elapsed() > TIME_MAX {
                println!("there was time for only {done} cases");
                break;
            }
            let case = generator.case();
            let mut unexplained = || {
                let mut differences = bench.differences(&case);
                differences.retain(|difference| {
                    let entry = ACCEPTED.iter().find(|(_, applies)| applies(&case, difference));
                    entry.map(|(name, _)| unused.remove(name)).is_none()
                });
                differences
            };
            let mut lasting = unexplained();
            for _ in 1..TRIALS {
                let again = if lasting.is_empty() { Vec::new() } else { unexplained() };
                lasting.retain(|difference| again.contains(difference));
            }
            for Difference { aspect, theirs, ours } in lasting {
                let [theirs, ours] =
                    [theirs, ours].map(|seen| format!("{:.80}", format!("{seen:?}")));
                faults.insert(
                    format!("{aspect}: the rivals {theirs}, the proxy {ours}"),
                    case.clone(),
                );
            }
        }
        let report =
            String::from_iter(faults.iter().map(|(fault, case)| format!("{fault}\n  {case:?}\n")));
        assert!(faults.is_empty(), "{report}");
        // Unused entries are only printed, because some differences depend on which packet comes
        // first.
        println!("these accepted differences have not shown: {unused:?}");
    }
}
