//! Builds the images of a stack, and identical ones only once. A build that succeeds takes one
//! line, and one that fails shows its log.

use super::base_images;
use super::board::{self, Board};
use super::build_log::BuildLog;
use super::exposure;
use super::files::Loaded;
use super::images::{arguments, exists, in_use};
use super::objects::warn;
use super::sources::Sources;
use crate::args::stack::DeployArgs;
use crate::client::Client;
use crate::commands::build::{build_observed, check_images};
use crate::commands::build_parts::{Parts, plans};
use crate::commands::print;
use crate::connection::config::variable;
use crate::error::{CliError, Result};
use crate::masking;
use crate::render::build_steps::Steps;
use futures_util::future;
use parking_lot::Mutex;
use shoal_compose::{Build, Pull, Service};
use shoal_model::image::stack_images::REGISTRY;
use shoal_model::primitives::error::printable;
use shoal_model::stack::release::BUILD_LOG_BYTES_MAX;
use shoal_wire::docker::mount::MountType;
use shoal_wire::docker::progress::{Message, StepEvent};
use shoal_wire::docker::service as docker;
use shoal_wire::docker::system::Version;
use shoal_wire::docker::task_spec::Platform;
use shoal_wire::v1::build_plan::{BuildPlan, ImageUser, WantedBuild};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Without a terminal, a long build prints its progress at this interval, so that it does not look
/// stuck.
const SIGN_OF_LIFE_PERIOD: Duration = Duration::from_secs(30);
const LINE_CHARS_MAX: usize = 200;

/// A pending build, shared by all services that use its image.
pub(super) struct DueBuild {
    /// Where the first service that uses this build is declared.
    place: String,
    /// The images of the services that use this build. The build's tags include them.
    pub(super) images: Vec<String>,
    pub(super) build: Build,
    plan: BuildPlan,
    /// If `plan` moves the build to another node for lack of memory, this is the plan without that
    /// move. The lack of memory is only an estimate, and must not make a build fail.
    fallback: Option<BuildPlan>,
    /// The platforms of the result. Set even if the plan leaves the choice to the manager.
    platforms: BTreeSet<String>,
    pub(super) sources: Sources,
}

impl DueBuild {
    /// Returns the names of the build's images, without the stack prefix that a deployer's images
    /// get.
    pub(super) fn title(&self) -> String {
        let names =
            self.images.iter().map(|name| match name.splitn(3, '/').collect::<Vec<_>>()[..] {
                [REGISTRY, _, written] => written.trim_end_matches(":latest"),
                _ => name.as_str(),
            });
        Vec::from_iter(names).join(", ")
    }
}

/// The builds that this deployment needs.
pub(super) async fn due(
    client: &Client,
    args: &DeployArgs,
    loaded: &Loaded,
) -> Result<Vec<DueBuild>> {
    let services = &loaded.stack.services;
    let existing = existing(client, args, services).await;
    let mut due = Vec::<DueBuild>::new();
    let mut skipped = BTreeSet::new();
    for service in services.iter().filter(|_| !args.no_build) {
        let (Some(wanted), image) = (&service.build, service.image().to_owned()) else { continue };
        match due.iter().find(|other| other.images.contains(&image)) {
            Some(other) if other.build.is_like(wanted) => continue,
            Some(_) => {
                let why = "another service builds a different image with this name";
                return Err(failed(&service.place, &image, why));
            }
            None if args.build || service.pull == Some(Pull::Build) => {}
            None if !existing.contains(image.as_str()) => {}
            None => {
                skipped.insert(image);
                continue;
            }
        }
        match due.iter_mut().find(|other| other.build.is_like(wanted)) {
            Some(other) => {
                other.images.push(image);
                other.build.tags.extend(wanted.tags.iter().cloned());
            }
            None => {
                let place = service.place.clone();
                due.push(DueBuild {
                    place,
                    images: vec![image],
                    build: wanted.clone(),
                    plan: BuildPlan::default(),
                    fallback: None,
                    platforms: BTreeSet::new(),
                    sources: Sources::default(),
                });
            }
        }
    }
    for image in skipped.difference(&images(&due)).filter(|_| !args.wait.quiet) {
        eprintln!(
            "Image {image} exists, so it is not built: add --build to build it from the current \
             code"
        );
    }
    if !due.is_empty() {
        add_plans(client, &mut due, loaded).await?;
    }
    Ok(due)
}

/// Determines on which nodes each build runs, and what its inputs are.
async fn add_plans(client: &Client, due: &mut [DueBuild], loaded: &Loaded) -> Result<()> {
    let services = &loaded.stack.services;
    let all = due.iter().map(|build| wanted(build, services)).collect();
    let coming: Vec<_> = due.iter().flat_map(|due| due.build.tags.iter().cloned()).collect();
    let (first_plans, manager) =
        tokio::try_join!(plans(client, all), client.get(&["version"]).json::<Version>())?;
    for (build, mut plan) in due.iter_mut().zip(first_plans) {
        let elsewhere = |plan: &BuildPlan| plan.parts.iter().filter(|it| it.node.is_some()).count();
        if elsewhere(&plan) > 0 {
            let staying = WantedBuild { may_move: false, ..wanted(build, services) };
            let staying = plans(client, vec![staying]).await?.pop().unwrap_or_default();
            let args = arguments(&build.build);
            if elsewhere(&staying) < elsewhere(&plan)
                && base_images::are_on_builders(client, &args, &plan, &coming).await
            {
                build.fallback = Some(staying);
            } else {
                plan = staying;
            }
        }
        for warning in &plan.warnings {
            warn(format!("image {}: {warning}", build.title()));
        }
        build.platforms = plan.parts.iter().map(|part| part.platform.clone()).collect();
        if build.platforms.is_empty() {
            build.platforms.insert(format!("{}/{}", manager.os, manager.arch));
        }
        build.sources = Sources::of(&build.build, &build.platforms, loaded);
        build.plan = plan;
    }
    Ok(())
}

/// The source hashes of the images that the builds have produced for `services`. A build has none
/// if its files were edited while it ran.
pub(super) fn stamps(due: &[DueBuild], loaded: &Loaded, services: &[Service]) -> BTreeSet<String> {
    let mut stamps = BTreeSet::new();
    for DueBuild { images, build, platforms, sources, .. } in due {
        if Sources::of(build, platforms, loaded).digest == sources.digest {
            let users = services.iter().filter(|it| images.iter().any(|image| image == it.image()));
            let pinned = users.map(|service| &service.spec.task_template.container_spec.image);
            stamps.extend(pinned.filter_map(|image| sources.stamp(image)));
        }
    }
    stamps
}

/// Returns the information that the leader needs to choose a build's platforms.
fn wanted(due: &DueBuild, services: &[Service]) -> WantedBuild {
    let users =
        services.iter().filter(|service| due.images.iter().any(|image| image == service.image()));
    let users = users.map(|service| {
        let task = &service.spec.task_template;
        let placement = task.placement.clone().unwrap_or_default();
        let mounts = task.container_spec.mounts.iter();
        let volumes = mounts.filter(|mount| mount.kind == Some(MountType::Volume));
        ImageUser {
            constraints: placement.constraints,
            platforms: placement.platforms,
            volumes: volumes.map(|mount| mount.source.clone()).collect(),
        }
    });
    let services: Vec<_> = users.collect();
    // As in Compose, a service's `platform` takes precedence over DOCKER_DEFAULT_PLATFORM.
    let has_own = services.iter().any(|user| !user.platforms.is_empty());
    let args = arguments(&due.build);
    let platforms =
        if has_own && due.build.platforms.is_empty() { Vec::new() } else { args.platform };
    WantedBuild { platforms, services, may_move: true, measured_as: args.measured_as }
}

/// Returns the platforms of each service image, for the builds whose plans specify platforms.
pub(super) fn platforms(due: &[DueBuild]) -> BTreeMap<String, Vec<Platform>> {
    let mut all = BTreeMap::new();
    for build in due.iter().filter(|build| !build.plan.parts.is_empty()) {
        let names: BTreeSet<_> = build.plan.parts.iter().map(|part| &part.platform).collect();
        let platform = |name: &String| {
            let mut words = name.split('/').map(str::to_owned);
            Some(Platform { os: words.next()?, architecture: words.next()? })
        };
        let platforms: Vec<_> = names.into_iter().filter_map(platform).collect();
        all.extend(build.images.iter().map(|image| (image.clone(), platforms.clone())));
    }
    all
}

/// The images that already exist, among those that are built only if missing. They are looked up
/// concurrently.
async fn existing<'a>(
    client: &Client,
    args: &DeployArgs,
    services: &'a [Service],
) -> BTreeSet<&'a str> {
    if args.no_build || args.build {
        return BTreeSet::new();
    }
    let is_optional =
        |service: &&Service| service.build.is_some() && service.pull != Some(Pull::Build);
    let names: BTreeSet<&str> = services.iter().filter(is_optional).map(Service::image).collect();
    let answers = future::join_all(names.iter().map(|name| exists(client, name))).await;
    names.into_iter().zip(answers).filter_map(|(name, is_there)| is_there.then_some(name)).collect()
}

/// The names of the services' images that the builds make.
pub(super) fn images(due: &[DueBuild]) -> BTreeSet<String> {
    due.iter().flat_map(|build| build.images.iter().cloned()).collect()
}

/// Returns the lines that describe the builds in the output of `--plan`.
pub(super) fn plan(due: &[DueBuild]) -> String {
    let line = |due: &DueBuild| {
        let parts = due.plan.parts.iter().map(|part| match (&part.node, &part.lack) {
            (Some(node), _) => format!("  {}: on node {}\n", part.platform, node.name),
            (None, Some(lack)) => format!(
                "  {}: on this manager, where RUN instructions need an emulator: {lack}\n",
                part.platform
            ),
            (None, None) => format!("  {}: on this manager\n", part.platform),
        });
        format!(
            "image {}: build; this plan assumes that the result is new\n{}",
            due.title(),
            parts.collect::<String>()
        )
    };
    due.iter().map(line).collect()
}

/// Warns about each stack-scoped build that would be unable to get the images it needs. An admin's
/// build may use any image.
pub(super) async fn warn_of_missing_images(client: &Client, due: &[DueBuild]) {
    let checks = due.iter().map(|build| async move {
        let mut args = arguments(&build.build);
        args.stack.as_ref()?;
        // A build may use another build's result as its base image, so the check is given the tags
        // of all due builds.
        args.tag = due.iter().flat_map(|other| other.build.tags.iter().cloned()).collect();
        let why = match check_images(client, &args).await.err()? {
            CliError::Daemon { message, .. } => message,
            other => other.text()?,
        };
        Some(format!("{}: `{}` would fail to build: {why}", build.place, build.images.join(", ")))
    });
    future::join_all(checks).await.into_iter().flatten().for_each(warn);
}

/// Runs the builds, and returns the tails of their logs. `present` lists the cluster's services.
pub(super) async fn run(
    client: &Client,
    args: &DeployArgs,
    due: &[DueBuild],
    present: &[docker::Service],
) -> Result<String> {
    let earlier =
        future::join_all(due.iter().map(|due| earlier_result(client, due, present))).await;
    let mut logs = String::new();
    for (build, earlier) in due.iter().zip(earlier) {
        let share = BUILD_LOG_BYTES_MAX / due.len();
        let outcome = run_one(client, args, build, &build.plan, earlier, share).await;
        logs += &match (outcome, &build.fallback) {
            (Err(error @ CliError::Refused(_)), Some(plan)) => {
                warn(format!(
                    "{error}\n\
                     The build node may be the cause, so the build is retried on the manager"
                ));
                run_one(client, args, build, plan, None, share).await?
            }
            (outcome, _) => outcome?,
        };
    }
    Ok(logs)
}

/// Runs one build according to `plan`, and returns the tail of its log.
async fn run_one(
    client: &Client,
    args: &DeployArgs,
    due: &DueBuild,
    plan: &BuildPlan,
    earlier: Option<String>,
    log_bytes_max: usize,
) -> Result<String> {
    let DueBuild { place, build, sources, .. } = due;
    let mut logs = String::new();
    let asks_for_log = variable("BUILDKIT_PROGRESS").is_some_and(|style| style == "plain");
    let is_verbose = args.verbose || (asks_for_log && !args.wait.quiet);
    let names = due.title();
    let mut arguments = arguments(build);
    arguments.filter.clone_from(&sources.filter);
    arguments.cache_from.extend(earlier);
    if !plan.parts.is_empty() {
        arguments.platform = plan.parts.iter().map(|part| part.platform.clone()).collect();
    }
    let parts = Parts::new(client, &arguments, plan);
    let mut ids = Vec::new();
    for part in &parts.list {
        let title = part.title.as_ref().map(|title| format!(" for {title}")).unwrap_or_default();
        let heading = format!("Building image {names}{title}\n");
        if is_verbose {
            print(&heading)?;
        }
        let watcher = Mutex::new(Watcher::new(build, &heading, is_verbose, args.wait.quiet));
        let mut hear = |message: &Message| watcher.lock().hear(message);
        let outcome = tokio::select! {
            outcome = build_observed(&part.client, &part.args, &mut hear) => outcome,
            never = keep_showing(&watcher) => match never {},
        };
        let watcher = watcher.into_inner();
        let took = watcher.start.elapsed();
        let log = watcher.end();
        ids.push(outcome.map_err(|error| {
            if !is_verbose {
                eprint!("{}", masking::foreign(&log.whole()));
            }
            let mut why = log.masked(&part.explain(error).text().unwrap_or_default());
            if parts.list.len() > 1 {
                why += &format!(
                    "\nThe error occurred in the build{title}. To restrict a service to one \
                         platform, set its `platform`."
                );
            }
            let lacks_git = sources.filter.as_ref().is_some_and(|filter| filter.omits_git);
            if lacks_git && log.whole().contains("git") {
                why += "\nIf the build needs `.git`, add the line `!.git` to .dockerignore.";
            }
            if let Some(path) =
                sources.private.iter().find(|it| log.whole().contains(&*it.to_string_lossy()))
            {
                let path = path.display();
                why += &format!(
                    "\nIf the build needs `{path}`, add the line `!{path}` to .dockerignore."
                );
            }
            failed(place, &names, &why)
        })?);
        let without = match sources.private.as_slice() {
            [] => String::new(),
            paths => format!(", without {}", exposure::listed(paths)),
        };
        print(&board::step(&format!("Built image {names}{title}{without}"), took))?;
        let share = log_bytes_max / parts.list.len();
        logs += &heading;
        logs += &log.tail(share.saturating_sub(heading.len()));
    }
    let combined = parts.combine(client, ids).await;
    combined.map_err(|error| failed(place, &names, &error.text().unwrap_or_default()))?;
    Ok(logs)
}

/// Refreshes the display periodically, so that the build's elapsed time advances even while its
/// steps print nothing.
async fn keep_showing(watcher: &Mutex<Watcher>) -> ! {
    let mut ticks = tokio::time::interval(Duration::from_millis(500));
    loop {
        ticks.tick().await;
        watcher.lock().show();
    }
}

/// Returns the running image whose layers the build may reuse as a cache. A node other than this
/// manager may lack that image, and would try to pull it from a registry.
async fn earlier_result(
    client: &Client,
    due: &DueBuild,
    present: &[docker::Service],
) -> Option<String> {
    if due.plan.parts.iter().any(|part| part.node.is_some()) {
        return None;
    }
    in_use(client, due.images.first()?, present).await
}

fn failed(place: &str, image: &str, why: &str) -> CliError {
    CliError::Refused(format!("{place}: failed to build `{image}`: {why}"))
}

/// Keeps the log of a running build, and shows its progress.
struct Watcher {
    heading: String,
    start: Instant,
    steps: Steps,
    log: BuildLog,
    is_verbose: bool,
    board: Board,
    /// The titles of the steps that run, by their numbers.
    running: BTreeMap<usize, String>,
    last_line: String,
    /// When the next periodic progress line is due. `None` if such lines are disabled.
    sign_at: Option<Duration>,
}

impl Watcher {
    fn new(build: &Build, heading: &str, is_verbose: bool, is_quiet: bool) -> Self {
        let board = Board::new(is_verbose || is_quiet);
        let is_silent = !is_verbose && !is_quiet && !board.is_live;
        Self {
            heading: heading.trim_end().to_owned(),
            start: Instant::now(),
            steps: Steps::default(),
            log: BuildLog::new(build.secrets.iter().map(|(_, data)| data.as_slice())),
            is_verbose,
            board,
            running: BTreeMap::new(),
            last_line: String::new(),
            sign_at: is_silent.then_some(SIGN_OF_LIFE_PERIOD),
        }
    }

    fn hear(&mut self, message: &Message) {
        let now = self.start.elapsed();
        self.steps.hear(message, now);
        let lines = self.steps.draw(now);
        self.keep(&lines);
        match &message.step {
            Some((number, StepEvent::Started { of, instruction })) => {
                let title = format!("[{number}/{of}] {}", self.log.masked(instruction));
                self.running.insert(*number, printable(&title, LINE_CHARS_MAX));
            }
            Some((number, StepEvent::Finished)) => drop(self.running.remove(number)),
            // Print why the step is waiting. Neither the log nor the live display is shown in this
            // mode, so the build would otherwise look stuck.
            Some((_, StepEvent::Waiting(_))) if self.sign_at.is_some() => {
                eprintln!("{}", self.last_line)
            }
            _ => {}
        }
        self.show();
    }

    fn show(&mut self) {
        let (now, heading) = (self.start.elapsed(), &self.heading);
        let rows = self.running.values().chain([&self.last_line]).filter(|row| !row.is_empty());
        let text: String = rows.map(|row| format!("  {row}\n")).collect();
        self.board.draw(&format!("{heading} ({}s)\n{text}", now.as_secs()));
        if self.sign_at.is_some_and(|at| now >= at) {
            let step = self.running.values().next().map(|title| format!(": {title}"));
            eprintln!("{heading}, for {}s so far{}", now.as_secs(), step.unwrap_or_default());
            self.sign_at = Some(now + SIGN_OF_LIFE_PERIOD);
        }
    }

    fn keep(&mut self, lines: &str) {
        let lines = self.log.add(lines);
        if let Some(line) = lines.lines().next_back() {
            self.last_line = printable(&masking::foreign(line), LINE_CHARS_MAX);
        }
        if self.is_verbose {
            eprint!("{}", masking::foreign(&lines));
        }
    }

    fn end(mut self) -> BuildLog {
        self.board.clear();
        let lines = std::mem::take(&mut self.steps).end(self.start.elapsed());
        self.keep(&lines);
        self.log
    }
}
