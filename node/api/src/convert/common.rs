//! Settings shared by containers and services: health checks, process limits.

use crate::body::BodyPath;
use crate::error::ApiResult;
use shoal_model::Meta;
use shoal_model::spec::{Healthcheck, Ulimit};
use shoal_wire::docker::health::HealthConfig;
use shoal_wire::docker::value::{self as wire, Time, Version};

pub(crate) fn read_healthcheck(mut check: HealthConfig, at: &BodyPath) -> ApiResult<Healthcheck> {
    if check
        .test
        .first()
        .is_some_and(|it| !matches!(it.as_str(), "" | "NONE" | "CMD" | "CMD-SHELL"))
    {
        // In this case Docker also runs the container without a health check.
        at.warn("the health check is disabled: its test must begin with NONE, CMD or CMD-SHELL");
        check.test = HealthConfig::disabled().test;
    }
    let amount = |name: &str, value: i64| {
        let bound = if name == "Retries" { "negative" } else { "less than 1ms" };
        u64::try_from(value)
            .map_err(|_| at.error(name, format!("{name} in Healthcheck cannot be {bound}")))
    };
    Ok(Healthcheck {
        test: check.test,
        interval_ns: amount("Interval", check.interval)?,
        timeout_ns: amount("Timeout", check.timeout)?,
        retries: amount("Retries", check.retries)?,
        start_period_ns: amount("StartPeriod", check.start_period)?,
        start_interval_ns: amount("StartInterval", check.start_interval)?,
    })
}

pub(crate) fn write_healthcheck(check: &Healthcheck) -> HealthConfig {
    let amount = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
    HealthConfig {
        test: check.test.clone(),
        interval: amount(check.interval_ns),
        timeout: amount(check.timeout_ns),
        retries: amount(check.retries),
        start_period: amount(check.start_period_ns),
        start_interval: amount(check.start_interval_ns),
    }
}

pub(crate) fn read_ulimits(ulimits: Vec<wire::Ulimit>) -> Vec<Ulimit> {
    ulimits
        .into_iter()
        .map(|wire::Ulimit { name, soft, hard }| Ulimit { name, soft, hard })
        .collect()
}

pub(crate) fn write_ulimits(ulimits: &[Ulimit]) -> Vec<wire::Ulimit> {
    ulimits
        .iter()
        .cloned()
        .map(|Ulimit { name, soft, hard }| wire::Ulimit { name, soft, hard })
        .collect()
}

/// `Version`, `CreatedAt` and `UpdatedAt` of an object of the cluster.
pub(crate) fn meta(meta: &Meta) -> (Version, Time, Time) {
    (Version { index: meta.version.0 }, meta.created_at.rfc3339(), meta.updated_at.rfc3339())
}
