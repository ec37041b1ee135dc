//! Reads and writes the probes of a service. Docker's spec has no fields for them, so labels carry them.

use crate::error::ApiResult;
use crate::fields::Fields;
use shoal_model::probe::{Probe, ProbeKind};
use shoal_model::time::parse_go_duration;
use shoal_model::{Labels, TaskSpec};

/// Moves the probes from the labels into the spec.
pub(super) fn take_labels(
    body: &Fields,
    labels: &mut Labels,
    spec: &mut TaskSpec,
) -> ApiResult<()> {
    spec.readiness = take(body, labels, ProbeKind::Readiness)?;
    spec.liveness = take(body, labels, ProbeKind::Liveness)?;
    Ok(())
}

fn take(body: &Fields, labels: &mut Labels, kind: ProbeKind) -> ApiResult<Option<Probe>> {
    let (label, start) = (kind.label(), format!("{}.", kind.label()));
    let mut probe = labels.remove(label).map(|check| Probe { check, ..Probe::default() });
    for (name, text) in labels.extract_if(.., |name, _| name.starts_with(&start)) {
        let error = |reason: &str| body.error(&format!("Labels.{name}"), reason);
        let Some(probe) = &mut probe else {
            return Err(error(&format!("there is no such probe: set `{label}` too")));
        };
        let ms = parse_go_duration(&text).and_then(|span| span.as_millis().try_into().ok());
        let span = "a duration such as 3s or 500ms";
        let (setting, value, expected) = match &name[start.len()..] {
            "interval" => (&mut probe.interval_ms, ms, span),
            "timeout" => (&mut probe.timeout_ms, ms, span),
            "retries" => (&mut probe.retries, text.parse().ok(), "a number of 1 or more"),
            "start-period" if kind == ProbeKind::Liveness => (&mut probe.start_period_ms, ms, span),
            _ => {
                return Err(error(
                    "expected interval, timeout, retries, or for liveness start-period",
                ));
            }
        };
        let value = value.filter(|value| *value > 0);
        *setting = value.ok_or_else(|| error(&format!("`{text}`: expected {expected}")))?;
    }
    Ok(probe.filter(|probe| probe.check != "none"))
}

/// The reverse of [`take_labels`].
pub(super) fn put_labels(spec: &TaskSpec, labels: &mut Labels) {
    for (kind, probe) in spec.probes() {
        labels.insert(kind.label().to_owned(), probe.check.clone());
        for (name, value, unit) in [
            ("interval", probe.interval_ms, "ms"),
            ("timeout", probe.timeout_ms, "ms"),
            ("retries", probe.retries, ""),
            ("start-period", probe.start_period_ms, "ms"),
        ] {
            let label = || (format!("{}.{name}", kind.label()), format!("{value}{unit}"));
            labels.extend((value != 0).then(label));
        }
    }
}
