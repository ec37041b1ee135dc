//! Settings shared by containers and services: health checks, process limits.

use crate::error::ApiResult;
use crate::fields::Fields;
use serde_json::{Value, json};
use shoal_engine::TerminalSize;
use shoal_model::Meta;
use shoal_model::spec::{Healthcheck, Ulimit};

/// Reads `Healthcheck`.
pub(crate) fn healthcheck(fields: &mut Fields, name: &str) -> ApiResult<Option<Healthcheck>> {
    let Some(mut inner) = fields.object(name)? else {
        return Ok(None);
    };
    let mut test = inner.strings("Test")?;
    if test.first().is_some_and(|it| !matches!(it.as_str(), "" | "NONE" | "CMD" | "CMD-SHELL")) {
        // Docker runs the container without a check too.
        inner.warn("the health check is off: its first word must be NONE, CMD or CMD-SHELL");
        test = vec!["NONE".to_owned()];
    }
    let mut amount = |name: &str| {
        let bound = if name == "Retries" { "negative" } else { "less than 1ms" };
        u64::try_from(inner.int::<i128>(name)?)
            .map_err(|_| inner.error(name, format!("{name} in Healthcheck cannot be {bound}")))
    };
    let check = Healthcheck {
        test,
        interval_ns: amount("Interval")?,
        timeout_ns: amount("Timeout")?,
        retries: amount("Retries")?,
        start_period_ns: amount("StartPeriod")?,
        start_interval_ns: amount("StartInterval")?,
    };
    inner.done()?;
    Ok(Some(check))
}

/// Writes `Healthcheck`.
pub(crate) fn healthcheck_json(check: &Healthcheck) -> Value {
    let mut out = json!({});
    if !check.test.is_empty() {
        out["Test"] = json!(check.test);
    }
    for (name, value) in [
        ("Interval", check.interval_ns),
        ("Timeout", check.timeout_ns),
        ("Retries", check.retries),
        ("StartPeriod", check.start_period_ns),
        ("StartInterval", check.start_interval_ns),
    ] {
        if value != 0 {
            out[name] = json!(value);
        }
    }
    out
}

/// Reads `Ulimits`.
pub(crate) fn ulimits(fields: &mut Fields) -> ApiResult<Vec<Ulimit>> {
    let read = |mut inner: Fields| {
        let ulimit = Ulimit {
            name: inner.string("Name")?,
            soft: inner.int("Soft")?,
            hard: inner.int("Hard")?,
        };
        inner.done()?;
        Ok(ulimit)
    };
    fields.objects("Ulimits")?.into_iter().map(read).collect()
}

/// Writes `Ulimits`.
pub(crate) fn ulimits_json(ulimits: &[Ulimit]) -> Value {
    let write =
        |ulimit: &Ulimit| json!({"Name": ulimit.name, "Soft": ulimit.soft, "Hard": ulimit.hard});
    ulimits.iter().map(write).collect()
}

/// Writes `Version`, `CreatedAt` and `UpdatedAt` into an object of the cluster.
pub(crate) fn put_meta(out: &mut Value, meta: &Meta) {
    out["Version"] = json!({ "Index": meta.version.0 });
    out["CreatedAt"] = json!(crate::time::rfc3339(meta.created_at));
    out["UpdatedAt"] = json!(crate::time::rfc3339(meta.updated_at));
}

/// Reads `ConsoleSize`: `[height, width]`.
pub(crate) fn console_size(body: &mut Fields) -> ApiResult<Option<TerminalSize>> {
    let sizes: Vec<u16> = body.ints("ConsoleSize")?;
    match sizes.as_slice() {
        [] | [0, 0] => Ok(None),
        [height, width] => Ok(Some(TerminalSize { width: *width, height: *height })),
        _ => Err(body.error("ConsoleSize", "expected [height, width]")),
    }
}
