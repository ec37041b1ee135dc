//! Maintains a volume's backup catalog, against which a restore checks the repository.

use super::inputs::Inputs;
use shoal_model::Volume;
use shoal_model::cluster::level;
use shoal_model::volume::DataSource;
use shoal_model::volume::history::{BackupHistory, KnownBackup, Origin};

/// Updates the volume's backup catalog. `stored` is the volume as it was before this pass.
pub(super) fn record(inputs: &Inputs<'_>, stored: &Volume, volume: &mut Volume) {
    if inputs.state.feature_level() < level::V0_2 {
        return;
    }
    let mut history = stored.backup_history();
    if history.known.is_empty()
        && let Some(origin) = origin(volume)
    {
        history = BackupHistory {
            known: vec![origin.backup.clone()],
            is_partial: true,
            origin: Some(origin),
        };
    }
    if let Some(last) = &volume.status.backups.last_success {
        history.add(last.into());
    }
    volume.status.history = history;
}

/// The backup that the volume's last operation has restored, if the leader has chosen it.
fn origin(volume: &Volume) -> Option<Origin> {
    let outcome =
        volume.status.last_operation.as_ref().filter(|outcome| outcome.error.is_none())?;
    let DataSource::Backup { choice, .. } = &outcome.source else { return None };
    let backup = KnownBackup::new(choice.snapshot.as_ref()?, choice.at?.min(outcome.at));
    Some(Origin { volume: choice.volume.clone(), volume_id: choice.volume_id, backup })
}
