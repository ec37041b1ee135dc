//! `shoal route …`

use crate::args::ListArgs;
use crate::args::route::RouteCommand;
use crate::client::{Client, protocol};
use crate::commands::{describe_each, filters, print, style};
use crate::error::{CliError, Result};
use crate::render::list::{self, Column};
use serde_json::{Value, json};
use shoal_model::route::RouteKey;
use shoal_wire::v1::route::{ROUTES, RouteStatus, RoutesQuery};
use std::collections::BTreeSet;

const COLUMNS: [Column; 8] = [
    ("ROUTE", "Name"),
    ("SERVICE", "Service"),
    ("TARGET", "Target"),
    ("TASKS", "Tasks"),
    ("CERTIFICATE", "Certificate"),
    ("REQ/S", "Rate"),
    ("REQUESTS", "Requests"),
    ("5XX", "Errors"),
];

const BACKEND_COLUMNS: [Column; 4] =
    [("TASK", "Name"), ("NODE", "NodeName"), ("REQUESTS", "Requests"), ("ERRORS", "Errors")];

pub(super) async fn dispatch(client: &Client, command: RouteCommand) -> Result<()> {
    match command {
        RouteCommand::Ls(args) => ls(client, &args).await,
        RouteCommand::Traffic(args) => super::traffic::traffic(client, args).await,
        RouteCommand::Inspect { format, pretty, names } => {
            describe_each(&names, (&format, pretty), describe, async |name| {
                find(client, name).await
            })
            .await
        }
    }
}

async fn ls(client: &Client, args: &ListArgs) -> Result<()> {
    let mut wanted = filters(&args.filters)?.unwrap_or_default();
    let hosts = wanted.remove("host");
    let services = wanted.remove("service");
    if let Some(other) = wanted.keys().next() {
        return Err(CliError::Usage(format!("invalid filter '{other}': use host or service")));
    }
    let allows = |list: &Option<Vec<String>>, name: &String| {
        list.as_ref().is_none_or(|list| list.contains(name))
    };
    let mut routes = client.v1(&ROUTES, &[]).query(&RoutesQuery::default()).send().await?;
    routes
        .retain(|route| allows(&hosts, &route.spec.host) && allows(&services, &route.service_name));
    let rows = list::rows(routes.iter().map(row));
    print(&list::render(&rows, &COLUMNS, &[], &style(args, "routesFormat", "Name"))?)?;
    let problems: BTreeSet<_> = routes.iter().flat_map(|route| &route.problems).collect();
    for problem in problems.into_iter().filter(|_| !args.quiet && args.format.is_none()) {
        eprintln!("WARNING: {problem}");
    }
    Ok(())
}

fn row(route: &RouteStatus) -> Value {
    json!({
        "Name": route.name,
        "Service": route.service_name,
        "State": route.state.as_str(),
        "Target": target(route),
        "Tasks": route.ready_tasks,
        "Certificate": route.certificate.as_ref().map_or("none", |it| it.state.as_str()),
        "Rate": route.requests_per_second,
        "Requests": route.requests,
        "Errors": route.errors,
        "Options": route.spec.options().join(","),
    })
}

fn target(route: &RouteStatus) -> String {
    let spec = &route.spec;
    match &spec.redirect {
        Some(to) => format!("https://{to}"),
        None if route.closed => "closed".to_owned(),
        None if spec.port == 0 => "redirect".to_owned(),
        None => format!(":{}", spec.port),
    }
}

async fn find(client: &Client, name: &str) -> Result<Value> {
    // Extract the host and path. The name of a route that was created from Traefik labels may have
    // a further suffix.
    let plain = name.trim_start_matches("http://").split(['$', '[']).next().unwrap_or(name);
    let key = plain.parse::<RouteKey>().map_err(|err| CliError::Usage(err.to_string()))?;
    let query = RoutesQuery { host: Some(key.host.to_string()) };
    let routes = client.v1(&ROUTES, &[]).query(&query).send().await?;
    let named = |name: &str| routes.iter().find(|route| route.name == name);
    let found = named(name).or_else(|| named(&key.to_string())).ok_or_else(|| {
        CliError::Refused(format!("no such route: `{name}`: `shoal route ls` lists them"))
    })?;
    serde_json::to_value(found).map_err(protocol)
}

fn describe(route: &RouteStatus) -> String {
    let certificate = route.certificate.as_ref().map_or_else(
        || "none".to_owned(),
        |certificate| match certificate.issuer.as_ref().zip(certificate.expires_at.as_ref()) {
            Some((issuer, end)) => format!("{}, from {issuer}, until {end}", certificate.state),
            None => certificate.state.clone(),
        },
    );
    let RouteStatus { requests, errors, requests_per_second: rate, .. } = route;
    let origin = if route.from_labels { " (from Traefik's labels)" } else { "" };
    let mut lines = vec![
        ("Route:", format!("{}{origin}", route.name)),
        ("Service:", route.service_name.clone()),
        ("State:", route.state.as_str().replace('_', " ")),
        ("Target:", target(route)),
        ("Certificate:", certificate),
        ("Requests:", format!("{requests}, {errors} with status 5xx, now {rate} a second")),
    ];
    lines.extend(route.spec.options().into_iter().map(|option| ("Option:", option)));
    if route.label_users > 0 {
        lines.push(("Login:", format!("{} user(s) in the labels", route.label_users)));
    }
    lines.extend(route.problems.iter().map(|problem| ("Problem:", problem.clone())));
    let cells = lines.into_iter().map(|(name, value)| vec![name.to_owned(), value]).collect();
    let backends = list::rows(route.backends.iter().map(|backend| json!(backend)));
    format!("{}\n{}\n", list::aligned(cells, 0), list::table(&backends, &BACKEND_COLUMNS))
}
