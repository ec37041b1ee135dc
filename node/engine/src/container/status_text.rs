//! The words of the `STATUS` column.

use crate::info::{ContainerInfo, ContainerState, ContainerStatus, HealthStatus};
use shoal_model::Timestamp;
use shoal_units::human_duration;

impl ContainerInfo {
    /// The text of the `STATUS` column: `Up 5 minutes (healthy)`, `Exited (0) 3 seconds ago`.
    pub fn status_text(&self, now: Timestamp) -> String {
        status_text(&self.state, now)
    }
}

fn status_text(state: &ContainerState, now: Timestamp) -> String {
    let ago = |at: Option<Timestamp>| at.map(|at| human_duration(now.since(at)));
    let up = ago(state.started_at).unwrap_or_default();
    match state.status {
        ContainerStatus::Created => "Created".to_owned(),
        ContainerStatus::Removing => "Removal In Progress".to_owned(),
        ContainerStatus::Dead => "Dead".to_owned(),
        ContainerStatus::Running | ContainerStatus::Paused if state.uncontrollable => {
            format!("Up {up} (can't be controlled by this version)")
        }
        ContainerStatus::Paused => format!("Up {up} (Paused)"),
        ContainerStatus::Restarting => format!(
            "Restarting ({}) {} ago",
            state.exit_code,
            ago(state.finished_at).unwrap_or_default()
        ),
        ContainerStatus::Exited => match ago(state.finished_at) {
            Some(ago) => format!("Exited ({}) {ago} ago", state.exit_code),
            None => format!("Exited ({})", state.exit_code),
        },
        ContainerStatus::Running => match state.health.as_ref().map(|health| health.status) {
            None => format!("Up {up}"),
            Some(HealthStatus::Starting) => format!("Up {up} (health: starting)"),
            Some(status) => format!("Up {up} ({})", status.as_str()),
        },
    }
}
