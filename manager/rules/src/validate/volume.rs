//! The policies of volumes, in a request or in a service's spec, and the choice of a backup.

use super::{Invalid, ensure, names, no_nul};
use shoal_model::ServiceSpec;
use shoal_model::spec::MountKind;
use shoal_model::volume::place::RepositoryLocation;
use shoal_model::volume::policy::COPIES_MAX;
use shoal_model::volume::status::BackupChoice;
use shoal_model::volume::{BackupPolicy, CopyPolicy, Snapshots, VolumePolicy};
use shoal_store::State;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The maximum size in bytes of a schedule, and of a command that runs before or after a backup.
const TEXT_BYTES_MAX: usize = 4 << 10;

/// The longest pause of a volume's tasks that a policy may allow. A longer freeze is an outage.
const PAUSE_MAX: Duration = Duration::from_secs(600);

const CHECK_PERIOD_MIN: Duration = Duration::from_secs(1);

const COPY_PERIODS: RangeInclusive<Duration> =
    Duration::from_millis(100)..=Duration::from_secs(24 * 3_600);
const VERIFY_PERIODS: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(365 * 24 * 3_600);
const FAILOVER_WITHIN_MAX: Duration = Duration::from_secs(30 * 24 * 3_600);
const SIZES_BYTES: RangeInclusive<u64> = 16 << 20..=1 << 50;
const BYTES_PER_SECOND_MIN: u64 = 1 << 10;

/// The allowed number of hexadecimal digits in a snapshot id.
const SNAPSHOT_DIGITS: RangeInclusive<usize> = 1..=64;

/// Checks a policy in isolation.
pub(crate) fn volume_policy(field: &str, policy: &VolumePolicy) -> Result<(), Invalid> {
    let VolumePolicy { backup, copies, apart: _, one_writer: _, off, snapshots } = policy;
    ensure(!off.iter().any(|part| part.is_in(policy)), &format!("{field}.Off"), || {
        "a setting is both specified and turned off: remove one of the two".to_owned()
    })?;
    if let Snapshots::On { size_bytes } = snapshots {
        image_size(&format!("{field}.Snapshots"), *size_bytes)?;
    }
    backup.iter().try_for_each(|it| backup_policy(&format!("{field}.Backup"), it))?;
    copies.iter().try_for_each(|it| copy_policy(&format!("{field}.Copies"), it))
}

/// Checks that a node may have the credentials of the policy's repository.
pub(crate) fn repository(field: &str, state: &State, policy: &VolumePolicy) -> Result<(), Invalid> {
    let Some(backup) = &policy.backup else { return Ok(()) };
    let credentials = state.volume_credentials(&backup.repository);
    credentials.map(drop).map_err(|why| Invalid::new(format!("{field}.Backup.Secret"), why))
}

pub(crate) fn declared_repositories(state: &State, spec: &ServiceSpec) -> Result<(), Invalid> {
    spec.volumes.iter().try_for_each(|(name, policy)| repository(&field_of(name), state, policy))
}

pub(super) fn declarations(spec: &ServiceSpec) -> Result<(), Invalid> {
    for (name, policy) in &spec.volumes {
        let field = field_of(name);
        let mount = spec.task.mount_of(name).filter(|_| !name.is_empty());
        let mount = mount
            .ok_or_else(|| Invalid::new(&field, "the service mounts no volume of that name"))?;
        let has_device = matches!(&mount.kind, MountKind::Volume { options, .. } if options.contains_key("device"));
        let is_local = !has_device && mount.plugin().is_none() && !mount.is_shared(&[]);
        ensure(is_local || !policy.needs_local_data(), &field, || {
            "a volume on shared storage, a device or a plugin can't have backups or standby \
             copies: use the tools of that storage"
                .to_owned()
        })?;
        volume_policy(&field, policy)?;
    }
    Ok(())
}

fn field_of(name: &str) -> String {
    format!("Volumes[{}]", name.escape_debug())
}

fn backup_policy(field: &str, policy: &BackupPolicy) -> Result<(), Invalid> {
    let BackupPolicy {
        repository,
        schedule,
        keep: _,
        pause_max,
        before,
        after,
        verify,
        verify_every,
        check_every,
        size_bytes_min: _,
    } = policy;
    check_period(&format!("{field}.CheckEvery"), *check_every)?;
    RepositoryLocation::parse(&repository.location)
        .map_err(|why| Invalid::new(format!("{field}.To"), why))?;
    if let Some(schedule) = schedule {
        let field = format!("{field}.Schedule");
        short(&field, &schedule.times)?;
        let times = schedule.times.escape_debug();
        schedule.check_times().map_err(|why| Invalid::new(&field, format!("`{times}`: {why}")))?;
        ensure(schedule.zone.is_known(), &field, || {
            "the schedule's time zone is not known".to_owned()
        })?;
    }
    ensure(*pause_max <= PAUSE_MAX, &format!("{field}.MaxPause"), || {
        format!("{pause_max:?}: at most {PAUSE_MAX:?} is allowed")
    })?;
    verify.iter().try_for_each(|command| short(&format!("{field}.Verify"), command))?;
    let is_period =
        verify_every.is_none_or(|every| every.is_zero() || VERIFY_PERIODS.contains(&every));
    ensure(is_period, &format!("{field}.VerifyEvery"), || "use 1s to 8760h, or 0".to_owned())?;
    before.iter().try_for_each(|command| short(&format!("{field}.Before"), command))?;
    after.iter().try_for_each(|command| short(&format!("{field}.After"), command))
}

/// Checks the time between two checks or restore tests.
pub(crate) fn check_period(field: &str, every: Option<Duration>) -> Result<(), Invalid> {
    ensure(every.is_none_or(|every| every.is_zero() || every >= CHECK_PERIOD_MIN), field, || {
        format!("use at least {CHECK_PERIOD_MIN:?}, or 0 for never")
    })
}

fn short(field: &str, text: &str) -> Result<(), Invalid> {
    no_nul(field, text)?;
    ensure(text.len() <= TEXT_BYTES_MAX, field, || {
        format!("at most {TEXT_BYTES_MAX} bytes are allowed")
    })
}

fn copy_policy(field: &str, policy: &CopyPolicy) -> Result<(), Invalid> {
    let CopyPolicy { count, every, size_bytes, bytes_per_second_max, failover_within } = policy;
    ensure((1..=COPIES_MAX).contains(count), &format!("{field}.Count"), || {
        format!("{count}: use 1 to {COPIES_MAX} copies")
    })?;
    ensure(COPY_PERIODS.contains(every), &format!("{field}.Every"), || {
        format!("{every:?}: use 100ms to 24h")
    })?;
    image_size(field, *size_bytes)?;
    ensure(
        bytes_per_second_max.is_none_or(|it| it >= BYTES_PER_SECOND_MIN),
        &format!("{field}.Bandwidth"),
        || "use at least 1 KiB per second".to_owned(),
    )?;
    let is_possible = failover_within.is_none_or(|failover_within| {
        failover_within > *every && failover_within <= FAILOVER_WITHIN_MAX
    });
    ensure(is_possible, &format!("{field}.FailoverWithin"), || {
        format!(
            "must be longer than the replication interval of {every:?} (`--copy-every`), and at \
             most 30 days"
        )
    })
}

fn image_size(field: &str, size_bytes: Option<u64>) -> Result<(), Invalid> {
    let is_possible = size_bytes.is_none_or(|bytes| SIZES_BYTES.contains(&bytes));
    ensure(is_possible, &format!("{field}.Size"), || "use 16 MiB to 1 PiB".to_owned())
}

/// Checks the volume's name and the snapshot's id, because they become arguments of restic.
pub(crate) fn backup_choice(choice: &BackupChoice) -> Result<(), Invalid> {
    let BackupChoice { volume, volume_id: _, snapshot, at: _ } = choice;
    names::volume_name("Volume", volume)?;
    snapshot.iter().try_for_each(|start| self::snapshot(start))
}

/// Checks a snapshot id, or a prefix of one.
pub fn snapshot(start: &str) -> Result<(), Invalid> {
    let is_id = SNAPSHOT_DIGITS.contains(&start.len())
        && start.bytes().all(|byte| byte.is_ascii_hexdigit());
    ensure(is_id, "Snapshot", || {
        "expected an id from `shoal volume backups`, or a prefix of one".to_owned()
    })
}
