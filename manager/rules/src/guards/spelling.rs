//! Detects service labels that are likely misspellings of Shoal's settings. Any label is valid, so
//! they would otherwise be accepted silently.

const PREFIX: &str = "shoal.";

/// The labels that stand for settings of a service, without the prefix.
/// `shoal_wire::docker::settings` reads them.
const SETTINGS: &str = "apart autoscale cloud-metadata cpu-shares devices down-limit drain-timeout \
    expose follow-image judge liveness near on-partition overlap privileged promote-after readiness \
    rebalance rebalance-after replica-group routes schedule secret-env shm-size sticky time-zone \
    update-deadline";

/// Returns a warning that names the setting for which the label is probably a misspelling.
pub(super) fn warning(label: &str) -> Option<String> {
    let name = label.strip_prefix(PREFIX)?;
    let slips_max = if name.len() <= "routes".len() { 1 } else { 2 };
    let lower = name.to_lowercase();
    let meant = SETTINGS.split(' ').find(|own| {
        own.len().abs_diff(name.len()) <= slips_max
            && strsim::damerau_levenshtein(&lower, own) <= slips_max
    })?;
    (meant != name)
        .then(|| format!("the label `{label}` has no effect; did you mean `{PREFIX}{meant}`?"))
}

/// Warns that a container label specifies a setting that is read only from service labels.
pub(super) fn misplaced_warning(label: &str) -> Option<String> {
    let name = label.strip_prefix(PREFIX)?;
    SETTINGS.split(' ').any(|own| own == name).then(|| {
        format!(
            "the label `{label}` has no effect on a container: put it under `deploy.labels` in a stack file, or use `--label`"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_near_miss_of_a_setting_gets_a_warning() {
        assert!(warning("shoal.drain_timeout").unwrap().ends_with("`shoal.drain-timeout`?"));
        assert!(warning("shoal.Sticky").unwrap().ends_with("`shoal.sticky`?"));
        for label in ["shoal.drain-timeout", "shoal.team", "shoal.notes", "drain_timeout"] {
            assert_eq!(warning(label), None, "{label}");
        }
    }
}
