//! The route list and the confirmation prompt of `shoal swarm update --traefik-labels`.

use crate::args::cluster::TraefikFlags;
use crate::client::Client;
use crate::commands::{print, prune};
use crate::error::{CliError, Result};
use crate::render::list;
use crate::spec::settings::set;
use shoal_model::primitives::error::escaped;
use shoal_wire::docker::settings::ClusterSettings;
use shoal_wire::v1::route::{LabelRoute, PLAN_LABEL_ROUTES};

/// Writes the flags that were given into `settings`. Returns whether there were any.
pub(super) fn apply(settings: &mut ClusterSettings, flags: &TraefikFlags) -> bool {
    let mut is_given = flags.traefik_exposed_by_default.is_some();
    set(&mut settings.traefik_exposed_by_default, flags.traefik_exposed_by_default);
    for (list, given) in [
        (&mut settings.traefik_public_labels, &flags.traefik_public_label),
        (&mut settings.traefik_harmless_labels, &flags.traefik_harmless_label),
        (&mut settings.traefik_entry_points, &flags.traefik_entrypoint),
        (&mut settings.traefik_configs, &flags.traefik_config),
    ] {
        if !given.is_empty() {
            *list = Some(given.iter().filter(|item| *item != "none").cloned().collect());
            is_given = true;
        }
    }
    is_given
}

/// Lists what the Traefik labels would expose with these settings, and asks for confirmation unless
/// `force` is set.
pub(super) async fn review(
    client: &Client,
    settings: &mut ClusterSettings,
    force: bool,
) -> Result<()> {
    let plan = async || client.v1(&PLAN_LABEL_ROUTES, &[]).body(&*settings).send().await;
    let shown = plan().await?;
    print(&format!("{}{}\n", render(&shown.routes), shown.warnings.join("\n")))?;
    if !force {
        if !prune::confirm()? {
            let text = "nothing was changed: answer `y`, or use `--yes` in a script";
            return Err(CliError::Refused(text.to_owned()));
        }
        if plan().await? != shown {
            let text = "the labels have changed since the list was made: run the command again";
            return Err(CliError::Refused(text.to_owned()));
        }
    }
    settings.traefik_reviewed = Some(true);
    Ok(())
}

fn render(routes: &[LabelRoute]) -> String {
    let table = |title: &str, last_column: &str, open: bool| {
        let chosen = routes.iter().filter(|route| route.open == open);
        let rows = chosen.map(|route| [&route.name, &route.source, &route.router, &route.detail]);
        let mut rows = Vec::from_iter(rows.map(|row| Vec::from(row.map(|text| escaped(text)))));
        if rows.is_empty() {
            return format!("{title}: nothing\n\n");
        }
        rows.insert(0, Vec::from(["ROUTE", "SERVICE", "ROUTER", last_column].map(str::to_owned)));
        format!("{title}:\n{}\n\n", list::aligned(rows, 0).trim_end())
    };
    table("Open to the internet", "TARGET AND GUARDS", true) + &table("Closed", "WHY", false)
}
