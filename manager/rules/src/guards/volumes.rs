//! The warnings about the settings of a volume.

use shoal_model::VolumeId;
use shoal_model::volume::VolumePolicy;
use shoal_store::State;

/// Returns the warnings to show before `policy` is applied to the volume, or kept on it.
pub(super) fn warnings(state: &State, id: VolumeId, policy: &VolumePolicy) -> Vec<String> {
    let Some(volume) = state.volume(id) else { return Vec::new() };
    let mut warnings = Vec::new();
    let failover_within = policy.copies.as_ref().and_then(|copies| copies.failover_within);
    if failover_within.is_some() && failover_within != volume.failover_within() {
        warnings.push(format!(
            "from now on the tasks of `{}` are stopped when their node loses contact with the \
             managers. That includes the managers losing their quorum, even if the node is \
             healthy. A failover loses the writes since the last copy, and happens without \
             confirmation.",
            volume.name
        ));
    }
    if policy.backup.is_some() && !policy.apart {
        let group = volume.status.together.iter().filter_map(|other| state.volume(*other));
        warnings.extend(group.filter(|other| other.policy.backup.is_none()).map(|other| {
            format!(
                "a task also writes volume `{0}`, which has no backups: back it up too, or \
                 declare the two independent with `shoal volume update --apart {1}`",
                other.name,
                crate::arguments::volume(state, other)
            )
        }));
    }
    warnings
}
