//! The backups of the cluster's own state in a repository.

use crate::caller::Permission::{Read, Write};
use crate::cluster::{self, ask};
use crate::convert::volume::{millis, write_attempt, write_backup, write_checks, write_failure};
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult};
use crate::ops::{InitOptions, StateRepository};
use crate::state::Api;
use crate::time::rfc3339;
use shoal_model::Availability;
use shoal_model::control::request::{
    AcceptBackups, BackUpCluster, CheckClusterBackup, SetClusterBackup,
};
use shoal_model::primitives::schedule::{Overlap, Schedule};
use shoal_model::primitives::zone::Zone;
use shoal_model::volume::credentials::Credentials;
use shoal_model::volume::policy::{CLUSTER_SECRET_DEFAULT, ClusterBackupPolicy};
use shoal_model::volume::{Repository, Retention};
use shoal_wire::v1::cluster::{RestoreQuery, StateSummary};
use shoal_wire::v1::cluster_backup as wire;
use shoal_wire::v1::volume::NewBackup;
use std::time::Duration;

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&wire::INSPECT, Read.admin(), inspect),
        v1(&wire::SET_POLICY, Write.admin(), set_policy),
        v1(&wire::TURN_OFF, Write.admin(), turn_off),
        v1(&wire::BACK_UP, Write.admin(), back_up),
        v1(&wire::CHECK, Write.admin(), check),
        v1(&wire::ACCEPT, Write.admin(), accept),
        v1(&wire::RESTORE, Write.admin(), restore),
    ]
}

async fn inspect(api: Api, _: V1) -> ApiResult<wire::ClusterBackups> {
    let cluster = cluster::cluster(&api).await?;
    let policy = cluster.backup_policy.map(|policy| wire::ClusterBackupPolicy {
        to: policy.repository.location,
        secret: Some(policy.repository.secret),
        schedule: policy.schedule.map(|schedule| schedule.times),
        keep_last: policy.keep.last,
        keep_hourly: policy.keep.hourly,
        keep_daily: policy.keep.daily,
        keep_weekly: policy.keep.weekly,
        keep_monthly: policy.keep.monthly,
        keep_yearly: policy.keep.yearly,
        keep_all_for_ms: policy.keep.all_for.map(millis),
        check_every_ms: policy.check_every.map(millis),
        verify_every_ms: policy.verify_every.map(millis),
    });
    Ok(wire::ClusterBackups {
        policy,
        running_backup: cluster.backups.wanted.map(|id| id.to_string()),
        last_backup: cluster.backups.last_success.as_ref().map(write_backup),
        failed_backup: cluster.backups.last_failure.as_ref().map(write_failure),
        checks: write_checks(&cluster.backups),
        running_rehearsal: cluster.restore_tests.wanted.map(|id| id.to_string()),
        proved_at: cluster.restore_tests.proved_at.map(rfc3339),
        failed_rehearsal: cluster.restore_tests.last_failure.as_ref().map(write_attempt),
    })
}

async fn set_policy(api: Api, call: V1<(), wire::ClusterBackupPolicy>) -> ApiResult<()> {
    let it = call.body;
    let secret = it.secret.unwrap_or_else(|| CLUSTER_SECRET_DEFAULT.to_owned());
    let policy = ClusterBackupPolicy {
        repository: Repository { location: it.to, secret },
        schedule: it.schedule.map(|times| Schedule {
            times,
            zone: Zone::named(""),
            overlap: Overlap::Skip,
        }),
        keep: Retention {
            last: it.keep_last,
            hourly: it.keep_hourly,
            daily: it.keep_daily,
            weekly: it.keep_weekly,
            monthly: it.keep_monthly,
            yearly: it.keep_yearly,
            all_for: it.keep_all_for_ms.map(Duration::from_millis),
        },
        check_every: it.check_every_ms.map(Duration::from_millis),
        verify_every: it.verify_every_ms.map(Duration::from_millis),
    };
    ask(&api, SetClusterBackup(Some(Box::new(policy)))).await
}

async fn turn_off(api: Api, _: V1) -> ApiResult<()> {
    ask(&api, SetClusterBackup(None)).await
}

async fn back_up(api: Api, call: V1<(), NewBackup>) -> ApiResult<()> {
    let id = call.body.id.parse().map_err(|err| ApiError::field("ID", err))?;
    ask(&api, BackUpCluster(id)).await
}

async fn check(api: Api, call: V1<(), NewBackup>) -> ApiResult<()> {
    let id = call.body.id.parse().map_err(|err| ApiError::field("ID", err))?;
    ask(&api, CheckClusterBackup(id)).await
}

async fn accept(api: Api, _: V1) -> ApiResult<()> {
    ask(&api, AcceptBackups { volume_id: None }).await
}

async fn restore(api: Api, call: V1<RestoreQuery, wire::StateSource>) -> ApiResult<StateSummary> {
    let RestoreQuery { dry_run, listen_addr, advertise_addr } = call.query;
    api.audit.restores(dry_run);
    let body = call.body;
    let credentials = Credentials::parse(body.credentials.0.as_bytes());
    let credentials = credentials.map_err(|why| ApiError::field("Credentials", why))?;
    let options = (!dry_run).then(|| InitOptions {
        listen_addr: listen_addr.unwrap_or_default(),
        advertise_addr: advertise_addr.unwrap_or_default(),
        // Pause the node. Otherwise a global service would start here immediately, on a new, empty
        // volume.
        availability: Availability::Pause,
        ..InitOptions::default()
    });
    let from = StateRepository { location: body.from, credentials, snapshot: body.snapshot };
    Ok(api.lifecycle.restore_from(from, options).await?)
}
