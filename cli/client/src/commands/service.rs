//! `shoal service …`

use crate::args::ListArgs;
use crate::args::service::{
    CreateArgs, InspectArgs, PsArgs, RollbackArgs, ScaleArgs, ServiceCommand, UpdateArgs, WaitArgs,
};
use crate::client::Client;
use crate::commands::change::{Attempt, until_current};
use crate::commands::converge::{Awaited, Goal};
use crate::commands::pin::Pin;
use crate::commands::{
    canary, converge, describe_each, explain, for_each, plan, print, registry, rollout, secret,
    short_id, style, tasks, until_interrupted,
};
use crate::error::{CliError, Result};
use crate::render::list::{self, Column, Row};
use crate::render::pretty;
use crate::spec;
use crate::spec::endpoint::NetworkIds;
use serde_json::{Value, json};
use shoal_model::secret::SecretKind;
use shoal_wire::docker::network::Network;
use shoal_wire::docker::service::{Service, ServiceCreated, ServiceSpec, UpdateState};
use shoal_wire::docker::settings::{AS_FIELDS, CANARY, STRICT};
use shoal_wire::docker::value::Updated;
use shoal_wire::v1::plan::PlanRequest;
use shoal_wire::v1::service::SteerAction;
use std::collections::BTreeMap;

const COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("NAME", "Name"),
    ("MODE", "Mode"),
    ("REPLICAS", "Replicas"),
    ("IMAGE", "Image"),
    ("PORTS", "Ports"),
];
const RAW: &str = "id: {{.ID}}\nname: {{.Name}}\nmode: {{.Mode}}\nreplicas: {{.Replicas}}\n\
    image: {{.Image}}\nports: {{.Ports}}\n";

pub(crate) async fn dispatch(client: &Client, command: ServiceCommand) -> Result<()> {
    match command {
        ServiceCommand::Create(args) => create(client, *args).await,
        ServiceCommand::Ls(args) => ls(client, args).await,
        ServiceCommand::Ps(args) => ps(client, args).await,
        ServiceCommand::Inspect(args) => inspect(client, args).await,
        ServiceCommand::Scale(args) => scale(client, args).await,
        ServiceCommand::Update(args) => update(client, *args).await,
        ServiceCommand::Restart(args) => restart(client, args).await,
        ServiceCommand::Rebalance(args) => super::placement::rebalance(client, args).await,
        ServiceCommand::Rollback(args) => rollback(client, args).await,
        ServiceCommand::Rollout(command) => rollout::dispatch(client, command).await,
        ServiceCommand::History(args) => rollout::history(client, &args).await,
        ServiceCommand::Diff { show_values, service, from, to } => {
            if !show_values {
                super::env::hide_values_of_service(client, &service).await;
            }
            rollout::diff(client, &service, from, to).await
        }
        ServiceCommand::Runs(args) => rollout::runs(client, &args).await,
        ServiceCommand::RunNow { detach, service } => {
            rollout::run_now(client, &service, detach).await
        }
        ServiceCommand::Rm { services } => {
            for_each(&services, async |name| {
                client.delete(&["services", name]).send().await?;
                print(&format!("{name}\n"))
            })
            .await
        }
        ServiceCommand::Logs(args) => {
            until_interrupted(super::service_logs::of_service(client, args)).await
        }
        ServiceCommand::Exec(task) => super::reach::exec(client, task.args).await,
        ServiceCommand::Run(args) => super::one_off::run(client, &args).await,
        ServiceCommand::Cp(task) => super::reach::cp(client, task.args).await,
        ServiceCommand::PortForward(args) => {
            until_interrupted(super::reach::port_forward(client, args)).await
        }
        ServiceCommand::Explain { service, json } => {
            let explanation = explain::explain(client, &service).await?;
            if json {
                let text = serde_json::to_string_pretty(&explanation);
                return print(&(text.map_err(|err| CliError::Protocol(err.to_string()))? + "\n"));
            }
            print(&explain::explanation_text(&explanation))
        }
    }
}

async fn inspect_one(client: &Client, name: &str) -> Result<Service> {
    client.get(&["services", name]).query(&[(AS_FIELDS, true)]).json().await
}

async fn create(client: &Client, args: CreateArgs) -> Result<()> {
    let mut spec = spec::service::create(&args)?;
    let container = &mut spec.task_template.container_spec;
    container.secrets = secret::resolve(client, SecretKind::Secret, &args.secrets).await?;
    container.configs = secret::resolve(client, SecretKind::Config, &args.configs).await?;
    let auth =
        if args.flags.with_registry_auth { registry::credentials(&args.image)? } else { None };
    if !args.flags.no_resolve_image {
        // Resolve the image with the user's credentials even without `--with-registry-auth`. They
        // may always be sent to the daemon that this client is connected to.
        let own = registry::credentials(&args.image).unwrap_or_default();
        if let Some(pin) = Pin::ask(client, &args.image, own).await? {
            pin.apply(&mut spec);
        }
    }
    if args.flags.plan {
        // Refuse a name that is taken, because the plan would treat the existing service as one to
        // update.
        if let Some(name) = &args.name
            && inspect_one(client, name).await.is_ok_and(|it| it.spec.name == *name)
        {
            return Err(CliError::Refused(format!(
                "service {name} already exists: use `svc update --plan`"
            )));
        }
        return plan::show(client, &PlanRequest { services: vec![spec], ..Default::default() })
            .await;
    }
    let answer = client
        .post(&["services", "create"])
        .query(&[(STRICT, true)])
        .body(&spec)
        .registry_auth(auth)
        .json::<ServiceCreated>()
        .await?;
    for warning in answer.warnings.unwrap_or_default() {
        eprintln!("{warning}");
    }
    let id = answer.id;
    print(&format!("{id}\n"))?;
    if args.flags.detach == Some(true) {
        return Ok(());
    }
    // The daemon makes up a name if the user has given none.
    let service = args.name.as_deref().unwrap_or(&id);
    converge::wait(client, service, Awaited::CREATION, args.flags.quiet).await
}

pub(super) async fn ls(client: &Client, args: ListArgs) -> Result<()> {
    let call = client.get(&["services"]).query(&[("status", true), (AS_FIELDS, true)]);
    let mut services: Vec<Service> = super::filtered(call, &args.filters)?.json().await?;
    services.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
    let style = style(&args, "servicesFormat", "ID").with_raw(RAW);
    let row = |service: &Service| {
        let mut row = row(service, args.no_trunc).as_object()?.clone();
        // Only the default table shows the schedule and the last run. A custom format is for
        // scripts, which get Docker's values.
        if let Some(schedule) =
            service.spec.shoal.schedule.as_ref().filter(|_| style.format.is_none())
        {
            row.insert("Mode".to_owned(), format!("cron job ({schedule})").into());
            row.insert("Replicas".to_owned(), last_run(service).into());
        }
        Some(row)
    };
    let rows: Vec<Row> = services.iter().filter_map(row).collect();
    print(&list::render(&rows, COLUMNS, &[], &style)?)
}

/// A scheduled job has no replicas between its runs, so its row describes the last run instead.
fn last_run(job: &Service) -> String {
    let last = job.shoal.last_run.as_ref();
    last.map_or_else(
        || "no run yet".to_owned(),
        |last| format!("run {} {}", last.run, shoal_wire::v1::word(&last.state)),
    )
}

/// Shows the tasks of the services that were found, and then reports the services that were not.
async fn ps(client: &Client, mut args: PsArgs) -> Result<()> {
    let mut ids = Vec::new();
    let mut paused = Vec::new();
    let found = for_each(&args.services, async |name| {
        let service = inspect_one(client, name).await?;
        if service.update_status.is_some_and(|status| status.state == UpdateState::Paused) {
            paused.push(service.spec.name);
        }
        ids.push(service.id);
        Ok(())
    })
    .await;
    args.list.no_trunc |= args.list.quiet;
    if !ids.is_empty() {
        tasks::print_tasks(client, "service", &ids, &args.list, !args.no_resolve).await?;
    }
    // Only the default output gets the table of canaries, because scripts parse that of `--quiet`
    // and `--format`.
    if !args.list.quiet && args.list.format.is_none() {
        canary::print_versions(client, &paused).await?;
    }
    found
}

fn row(service: &Service, no_trunc: bool) -> serde_json::Value {
    let id = service.id.clone();
    let spec = &service.spec;
    let own = &service.shoal;
    let (mode, total) = spec::mode::of(spec);
    let status = service.service_status.clone().unwrap_or_default();
    let max = spec.task_template.placement.as_ref().map_or(0, |placement| placement.max_replicas);
    let mut replicas = format!("{}/{}", status.running_tasks, status.desired_tasks);
    if service.job_status.is_some() {
        let completed = status.completed_tasks;
        let total = total.unwrap_or(completed + status.desired_tasks);
        replicas.push_str(&format!(" ({completed}/{total} completed)"));
    }
    if max > 0 {
        replicas.push_str(&format!(" (max {max} per node)"));
    }
    if let Some(range) = &spec.shoal.autoscale.replicas {
        replicas.push_str(&format!(" (auto {}-{})", range.min, range.max));
    }
    if own.crash_looping_tasks > 0 {
        replicas.push_str(&format!(" ({} in a crash loop)", own.crash_looping_tasks));
    }
    json!({
        "ID": if no_trunc { id } else { short_id(&id) },
        "Name": spec.name,
        "Mode": mode.to_lowercase(),
        "Replicas": replicas,
        "Image": tasks::without_digest(&spec.task_template.container_spec.image),
        "Ports": spec::endpoint::shown_ports(&service.endpoint.ports),
    })
}

async fn inspect(client: &Client, args: InspectArgs) -> Result<()> {
    let describe: fn(&Service) -> String =
        |service| pretty::service(service, std::time::SystemTime::now().into());
    let is_pretty = args.pretty || args.format.format.as_deref() == Some("pretty");
    let networks: Vec<Network> =
        if is_pretty { client.get(&["networks"]).json().await? } else { Vec::new() };
    describe_each(&args.services, (&args.format, args.pretty), describe, async |name| {
        let call = client.get(&["services", name]).query(&[("insertDefaults", true)]);
        let mut service: Value = call.json().await?;
        name_networks(&mut service, &networks);
        Ok(service)
    })
    .await
}

/// Replaces the ids of these networks with their names.
fn name_networks(service: &mut Value, networks: &[Network]) {
    let attached = service.pointer_mut("/Spec/TaskTemplate/Networks").and_then(Value::as_array_mut);
    for target in attached.into_iter().flatten().filter_map(|it| it.get_mut("Target")) {
        if let Some(network) = networks.iter().find(|network| *target == network.id) {
            *target = network.name.as_str().into();
        }
    }
}

async fn scale(client: &Client, args: ScaleArgs) -> Result<()> {
    let mut wanted = BTreeMap::new();
    for text in &args.scales {
        let error = || {
            CliError::Usage(format!("invalid scale specifier '{text}': expected SERVICE=REPLICAS"))
        };
        let (name, replicas) = text.split_once('=').ok_or_else(error)?;
        let replicas = replicas.parse::<u64>().map_err(|_| error())?;
        wanted.insert(name.to_owned(), replicas);
    }
    let names: Vec<String> = wanted.keys().cloned().collect();
    let mut scaled = Vec::new();
    let all = for_each(&names, async |name| {
        let replicas = wanted[name];
        let work = |spec: &mut ServiceSpec| spec::mode::scale_by_hand(spec, replicas);
        scaled.push((name.to_owned(), change(client, name, Sending::default(), work).await?));
        print(&format!("{name} scaled to {replicas}\n"))
    });
    let all = all.await;
    if !args.detach {
        for (name, awaited) in &scaled {
            converge::wait(client, name, *awaited, false).await?;
        }
    }
    all
}

/// The options for sending a changed spec to the daemon.
#[derive(Clone, Copy, Default)]
struct Sending {
    /// If set, the daemon uses the previous spec instead of the one that is sent.
    rollback: bool,
    /// Whether to send the user's credentials for the image's registry.
    with_auth: bool,
    /// The percentage of requests that go to the new spec as a canary.
    canary: Option<u8>,
}

/// Updates a service, using `work` to modify its spec.
async fn change(
    client: &Client,
    name: &str,
    how: Sending,
    work: impl Fn(&mut ServiceSpec) -> Result<()>,
) -> Result<Awaited> {
    let goal = if how.rollback { Goal::Rollback } else { Goal::NewSpec };
    until_current(async || {
        let service = inspect_one(client, name).await?;
        let awaited = Awaited::change_of(&service, goal);
        let mut spec = service.spec;
        work(&mut spec)?;
        let version = service.version.index;
        Attempt::of(version, send(client, name, version, spec, how).await.map(|()| awaited))
    })
    .await
}

async fn send(
    client: &Client,
    name: &str,
    version: u64,
    spec: ServiceSpec,
    how: Sending,
) -> Result<()> {
    let image = &spec.task_template.container_spec.image;
    let auth = if how.with_auth { registry::credentials(image)? } else { None };
    let options = (
        ("version", version),
        ("rollback", how.rollback.then_some("previous")),
        (CANARY, how.canary),
        (STRICT, true),
    );
    let answer = client
        .post(&["services", name, "update"])
        .query(&options)
        .body(&spec)
        .registry_auth(auth)
        .json::<Updated>()
        .await?;
    for warning in answer.warnings.unwrap_or_default() {
        eprintln!("{warning}");
    }
    Ok(())
}

async fn update(client: &Client, args: UpdateArgs) -> Result<()> {
    if args.rollback && args.flags.plan {
        let changes = PlanRequest { roll_back: vec![args.service], ..Default::default() };
        return plan::show(client, &changes).await;
    }
    let how = Sending {
        rollback: args.rollback,
        with_auth: args.flags.with_registry_auth,
        canary: args.canary,
    };
    // Do the slow work before reading the service, which must not change between the read and the
    // update.
    let ids = network_ids(client, &args).await?;
    let secrets = secret::resolve(client, SecretKind::Secret, &args.secret_add).await?;
    let configs = secret::resolve(client, SecretKind::Config, &args.config_add).await?;
    let pin = match &args.image {
        Some(image) if !args.flags.no_resolve_image => {
            let own = registry::credentials(image).unwrap_or_default();
            Pin::ask(client, image, own).await?
        }
        _ => None,
    };
    let work = |spec: &mut ServiceSpec| {
        if !args.rollback {
            spec::service::update(spec, &args, &ids)?;
            spec::secret::add(&mut spec.task_template.container_spec.secrets, &secrets);
            spec::secret::add(&mut spec.task_template.container_spec.configs, &configs);
        }
        if let Some(pin) = &pin {
            pin.apply(spec);
        }
        Ok(())
    };
    if args.flags.plan {
        let mut spec = inspect_one(client, &args.service).await?.spec;
        work(&mut spec)?;
        return plan::show(client, &PlanRequest { services: vec![spec], ..Default::default() })
            .await;
    }
    let awaited = change(client, &args.service, how, work).await?;
    print(&format!("{}\n", args.service))?;
    if args.flags.detach == Some(true) {
        return Ok(());
    }
    converge::wait(client, &args.service, awaited, args.flags.quiet).await?;
    if let Some(percent) = args.canary.filter(|_| !args.flags.quiet) {
        let name = &args.service;
        eprintln!(
            "The canary gets {percent}% of the requests. Compare the versions with `shoal svc ps \
             {name}`,\n\
             then use `shoal svc rollout promote {name}` or `shoal svc rollout abort {name}`.\n\
             `shoal svc explain {name}` shows the result of the automatic release analysis."
        );
    }
    Ok(())
}

async fn restart(client: &Client, args: WaitArgs) -> Result<()> {
    let awaited = change(client, &args.service, Sending::default(), |spec| {
        spec.task_template.force_update += 1;
        Ok(())
    })
    .await?;
    print(&format!("{}\n", args.service))?;
    if args.detach {
        return Ok(());
    }
    converge::wait(client, &args.service, awaited, args.quiet).await
}

/// The ids of the networks that an update names.
async fn network_ids(client: &Client, args: &UpdateArgs) -> Result<NetworkIds> {
    let mut ids = NetworkIds::new();
    for name in spec::endpoint::named_networks(args)? {
        let call = client.get(&["networks", &name]).query(&[("scope", "swarm")]);
        ids.insert(name, call.json::<Network>().await?.id);
    }
    Ok(ids)
}

async fn rollback(client: &Client, args: RollbackArgs) -> Result<()> {
    let RollbackArgs { to, plan: only_plans, wait: args } = args;
    if only_plans {
        let changes =
            PlanRequest { roll_back: vec![args.service], roll_back_to: to, ..Default::default() };
        return plan::show(client, &changes).await;
    }
    if to.is_some() {
        return rollout::steer(client, &args, SteerAction::Rollback, to).await;
    }
    let how = Sending { rollback: true, ..Sending::default() };
    let awaited = change(client, &args.service, how, |_| Ok(())).await?;
    print(&format!("{}\n", args.service))?;
    if args.detach {
        return Ok(());
    }
    converge::wait(client, &args.service, awaited, args.quiet).await
}
