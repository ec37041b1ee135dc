//! Shoal-specific settings for the backups and standby copies of a volume. Flags, labels and stack
//! files all use the same keys for them.

use super::labels::{
    Direction, Form, LabelError, MILLISECONDS, MILLISECONDS_OR_ZERO, TEXT, Transfer,
};
use super::value::Labels;
use crate::define::{Word as _, objects, words};
use crate::go::is_default;
use std::collections::{BTreeMap, BTreeSet};

/// The labels of a service are `shoal.volume.NAME.GROUP.KEY`, such as
/// `shoal.volume.data.backup.to`, and `shoal.volume.NAME.SWITCH`.
const LABEL_PREFIX: &str = "shoal.volume.";
const SWITCHES: &[&str] = &["apart", "one-writer"];
/// The keys of the backup settings, formatted for an error message.
pub const BACKUP_KEYS: &str = "to, secret, schedule, keep-last, keep-hourly, keep-daily, keep-weekly, \
                           keep-monthly, keep-yearly, keep-all-for, check-every, min-size, max-pause, \
                           before, after, verify or verify-every";
/// The keys of the standby copy settings, formatted for an error message.
pub const COPY_KEYS: &str = "count, every, size, bandwidth or failover-within";
/// The keys of the snapshot settings, formatted for an error message.
pub const SNAPSHOT_KEYS: &str = "enabled or size";

const NUMBER: Form<u32> = Form::plain("a number");
const SIZE: Form<u64> = Form::parsed("a size such as 20g", shoal_units::parse_size);
const SIZE_OR_AUTO: Form<Option<u64>> = Form {
    expected: "a size such as 20m, or auto",
    parse: |text| match text {
        "" | "auto" => Some(None),
        size => shoal_units::parse_size(size).map(Some),
    },
    show: |size| size.map_or("auto".to_owned(), |bytes| bytes.to_string()),
};
const RATE: Form<u64> = Form::parsed("bytes per second, such as 50m", shoal_units::parse_size);
const SWITCH: Form<bool> = Form::plain("true or false");

words! {
    /// A volume setting that stays in effect until it is explicitly turned off.
    #[derive(schemars::JsonSchema)]
    pub enum Protection {
        Backups = "backups",
        Schedule = "schedule",
        RestoreTests = "rehearsals",
        Copies = "copies",
        Failover = "failover",
        Apart = "apart",
        OneWriter = "one-writer",
    }
}

objects! {
    /// The settings of a volume of the cluster.
    #[derive(schemars::JsonSchema)]
    pub struct VolumePolicy {
        backup: Option<BackupPolicy>,
        copies: Option<CopyPolicy>,
    } omitempty {
        /// The volume is independent: its data need not be crash-consistent with the other volumes
        /// of its tasks.
        apart: bool,
        /// Only one task or container may write to the volume at a time.
        one_writer: bool,
        /// In a service's spec: the settings to turn off on the volume. Settings that the spec
        /// merely omits are kept. `one-writer` means that the data is meant to be shared, and is
        /// the only value allowed in a volume's own policy.
        off: BTreeSet<Protection>,
        snapshots: Option<SnapshotPolicy>,
    }

    /// Keeps a volume on btrfs even without copies, so that backups and moves can use snapshots.
    #[derive(schemars::JsonSchema)]
    pub struct SnapshotPolicy {
    } omitempty {
        /// The default is true.
        enabled: Option<bool>,
        /// The amount of data that the btrfs image must be able to hold, on nodes whose data root
        /// is not btrfs. Zero means that no image is used.
        size_bytes: u64,
    }

    /// Where, when and how a volume is backed up. Without any `Keep…`, no backup is ever removed.
    #[derive(schemars::JsonSchema)]
    pub struct BackupPolicy {
        /// A repository of restic: `s3:HOST/BUCKET`, `sftp:USER@HOST:/PATH`, `rest:URL`, or an
        /// absolute path on the node.
        to: String,
    } omitempty {
        /// The name of the secret with the repository's credentials. The default is `backup`.
        secret: Option<String>,
        /// Five fields of cron in UTC, `@daily` or `@every 90m`. Without it, backups are made only
        /// on request.
        schedule: Option<String>,
        keep_last: u32,
        keep_hourly: u32,
        keep_daily: u32,
        keep_weekly: u32,
        keep_monthly: u32,
        keep_yearly: u32,
        /// All backups that are younger than this are kept too. The default is 24 hours.
        keep_all_for_ms: Option<u64>,
        /// The time between two checks of the repository; zero: only on request. The default is a
        /// week.
        check_every_ms: Option<u64>,
        /// The minimum size of a good backup. If unset, a backup counts as too small if it is
        /// empty, or below a quarter of the size of the last good backup.
        min_size_bytes: Option<u64>,
        /// The longest time for which containers are frozen; zero: never. The default is 10 s.
        max_pause_ms: Option<u64>,
        /// A shell command that runs in the task before the backup.
        before: Option<String>,
        /// A shell command that runs in the task once the files have been read.
        after: Option<String>,
        /// A shell command that verifies a restored backup. It runs in the service's image, without
        /// a network.
        verify: Option<String>,
        /// The interval between restore tests; zero: only on request. The default is a day.
        verify_every_ms: Option<u64>,
    }

    /// The standby copies of a volume.
    #[derive(schemars::JsonSchema)]
    pub struct CopyPolicy {
        /// The number of standby copies, not counting the primary node's data.
        count: u8,
    } omitempty {
        /// The time between two snapshots. The default is a minute.
        every_ms: Option<u64>,
        /// The amount of data that the btrfs image must be able to hold, on nodes whose data root
        /// is not btrfs. Zero means that no image is used.
        size_bytes: u64,
        /// The bandwidth limit for all copies together. Zero means no limit.
        bytes_per_second: u64,
        /// The leader fails over automatically to a copy that is at most this old; zero: never.
        failover_within_ms: u64,
    }
}

type Moved = Result<(), LabelError>;

/// An error from setting one key of a [`Settings`] value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    #[error("{}", .0.reason)]
    Value(LabelError),
    #[error("unknown key: use {keys}")]
    UnknownKey { keys: String },
}

/// A group of settings that have keys, such as a part of a [`VolumePolicy`].
pub trait Settings: Default {
    /// Sets one setting from its text.
    ///
    /// # Errors
    /// The key is unknown or the text is wrong.
    fn set(&mut self, key: &str, text: &str) -> Result<(), SettingError>;
}

/// The keys are the parts of the labels that follow the volume's name, such as `backup.to`.
impl Settings for VolumePolicy {
    fn set(&mut self, key: &str, text: &str) -> Result<(), SettingError> {
        let keys = if key.starts_with("backup.") { BACKUP_KEYS } else { COPY_KEYS };
        set_one(key, text, keys, |to| self.transfer("", to))
    }
}

impl Settings for BackupPolicy {
    fn set(&mut self, key: &str, text: &str) -> Result<(), SettingError> {
        set_one(key, text, BACKUP_KEYS, |to| self.transfer("", to))
    }
}

impl Settings for CopyPolicy {
    fn set(&mut self, key: &str, text: &str) -> Result<(), SettingError> {
        set_one(key, text, COPY_KEYS, |to| self.transfer("", to))
    }
}

impl Settings for SnapshotPolicy {
    fn set(&mut self, key: &str, text: &str) -> Result<(), SettingError> {
        set_one(key, text, SNAPSHOT_KEYS, |to| self.transfer("", to))
    }
}

pub(super) fn set_one(
    key: &str,
    text: &str,
    keys: &str,
    transfer: impl FnOnce(&mut Transfer<'_>) -> Moved,
) -> Result<(), SettingError> {
    let mut labels = Labels::from([(key.to_owned(), text.to_owned())]);
    transfer(&mut Transfer { labels: &mut labels, direction: Direction::ToSettings })
        .map_err(SettingError::Value)?;
    if labels.is_empty() { Ok(()) } else { Err(SettingError::UnknownKey { keys: keys.to_owned() }) }
}

impl Protection {
    /// Returns the key that both enables and disables this setting. Using one key for both means
    /// that a label's new value replaces the old one.
    const fn key(self) -> &'static str {
        match self {
            Self::Backups => "backup.to",
            Self::Schedule => "backup.schedule",
            Self::RestoreTests => "backup.verify",
            Self::Copies => "copies.count",
            Self::Failover => "copies.failover-within",
            Self::Apart => "apart",
            Self::OneWriter => "one-writer",
        }
    }

    /// Whether the value `text` turns this setting off. An empty string never does, because it may
    /// come from a variable that somebody forgot to set.
    fn is_ended_by(self, text: &str) -> bool {
        text == "off"
            || match self {
                Self::Copies | Self::Failover => {
                    text == "false" || (MILLISECONDS_OR_ZERO.parse)(text) == Some(0)
                }
                Self::Backups | Self::Schedule | Self::Apart | Self::OneWriter => text == "false",
                // The value is a shell command here, and `false` is a valid command.
                Self::RestoreTests => false,
            }
    }
}

impl VolumePolicy {
    fn transfer(&mut self, prefix: &str, to: &mut Transfer<'_>) -> Moved {
        self.transfer_off(prefix, to);
        self.backup.get_or_insert_default().transfer(&format!("{prefix}backup."), to)?;
        self.copies.get_or_insert_default().transfer(&format!("{prefix}copies."), to)?;
        self.snapshots.get_or_insert_default().transfer(&format!("{prefix}snapshots."), to)?;
        to.plain(&format!("{prefix}apart"), &mut self.apart, SWITCH)?;
        to.plain(&format!("{prefix}one-writer"), &mut self.one_writer, SWITCH)?;
        for protection in self.off.clone() {
            self.clear(protection);
        }
        self.backup.take_if(|backup| is_default(backup));
        self.copies.take_if(|copies| is_default(copies));
        self.snapshots.take_if(|snapshots| is_default(snapshots));
        Ok(())
    }

    fn transfer_off(&mut self, prefix: &str, to: &mut Transfer<'_>) {
        for &(_, protection) in Protection::ALL {
            let label = format!("{prefix}{}", protection.key());
            if to.direction == Direction::ToLabels {
                if self.off.remove(&protection) {
                    to.labels.insert(label, "off".to_owned());
                }
            } else if to.labels.get(&label).is_some_and(|text| protection.is_ended_by(text)) {
                to.labels.remove(&label);
                self.off.insert(protection);
            } else if to.labels.contains_key(&label) {
                self.off.remove(&protection);
            }
        }
    }

    fn clear(&mut self, protection: Protection) {
        match protection {
            Protection::Backups => self.backup = None,
            Protection::Schedule => {
                self.backup.iter_mut().for_each(|backup| backup.schedule = None)
            }
            Protection::RestoreTests => {
                self.backup.iter_mut().for_each(|backup| backup.verify = None)
            }
            Protection::Copies => self.copies = None,
            Protection::Failover => {
                self.copies.iter_mut().for_each(|copies| copies.failover_within_ms = 0);
            }
            Protection::Apart => self.apart = false,
            Protection::OneWriter => self.one_writer = false,
        }
    }
}

impl BackupPolicy {
    fn transfer(&mut self, prefix: &str, to: &mut Transfer<'_>) -> Moved {
        let label = |key: &str| format!("{prefix}{key}");
        to.plain(&label("to"), &mut self.to, TEXT)?;
        for (key, text) in [
            ("secret", &mut self.secret),
            ("schedule", &mut self.schedule),
            ("before", &mut self.before),
            ("after", &mut self.after),
            ("verify", &mut self.verify),
        ] {
            to.optional(&label(key), text, TEXT)?;
            text.take_if(|text| text.is_empty());
        }
        for (key, number) in [
            ("keep-last", &mut self.keep_last),
            ("keep-hourly", &mut self.keep_hourly),
            ("keep-daily", &mut self.keep_daily),
            ("keep-weekly", &mut self.keep_weekly),
            ("keep-monthly", &mut self.keep_monthly),
            ("keep-yearly", &mut self.keep_yearly),
        ] {
            to.plain(&label(key), number, NUMBER)?;
        }
        to.optional(&label("verify-every"), &mut self.verify_every_ms, MILLISECONDS_OR_ZERO)?;
        to.optional(&label("keep-all-for"), &mut self.keep_all_for_ms, MILLISECONDS_OR_ZERO)?;
        to.optional(&label("check-every"), &mut self.check_every_ms, MILLISECONDS_OR_ZERO)?;
        to.plain(&label("min-size"), &mut self.min_size_bytes, SIZE_OR_AUTO)?;
        to.optional(&label("max-pause"), &mut self.max_pause_ms, MILLISECONDS_OR_ZERO)
    }
}

impl CopyPolicy {
    fn transfer(&mut self, prefix: &str, to: &mut Transfer<'_>) -> Moved {
        let label = |key: &str| format!("{prefix}{key}");
        to.plain(&label("count"), &mut self.count, Form::plain("a number of copies"))?;
        to.optional(&label("every"), &mut self.every_ms, MILLISECONDS)?;
        to.plain(&label("size"), &mut self.size_bytes, SIZE)?;
        to.plain(&label("bandwidth"), &mut self.bytes_per_second, RATE)?;
        to.plain(&label("failover-within"), &mut self.failover_within_ms, MILLISECONDS_OR_ZERO)
    }
}

impl SnapshotPolicy {
    /// Whether the policy requests snapshots and does not disable them.
    pub fn is_enabled(&self) -> bool {
        self.enabled.unwrap_or(true)
    }

    fn transfer(&mut self, prefix: &str, to: &mut Transfer<'_>) -> Moved {
        to.optional(&format!("{prefix}enabled"), &mut self.enabled, SWITCH)?;
        to.plain(&format!("{prefix}size"), &mut self.size_bytes, SIZE)
    }
}

/// Moves the settings of all volumes of a service between fields and labels.
pub(crate) fn transfer(all: &mut BTreeMap<String, VolumePolicy>, to: &mut Transfer<'_>) -> Moved {
    if to.direction == Direction::ToSettings {
        for name in to.labels.keys().filter_map(|label| volume_of(label)) {
            all.entry(name.to_owned()).or_default();
        }
    }
    for (name, policy) in all.iter_mut() {
        policy.transfer(&format!("{LABEL_PREFIX}{name}."), to)?;
    }
    all.retain(|_, policy| !is_default(policy));
    let reason = format!(
        "expected NAME.backup.KEY with {BACKUP_KEYS}; NAME.copies.KEY with {COPY_KEYS}; \
         NAME.snapshots.KEY with {SNAPSHOT_KEYS}; or NAME.{}. Use NAME.backup.to=off to turn off \
         backups, and NAME.copies.count=off to turn off standby copies",
        SWITCHES.join(", NAME.")
    );
    to.refuse_rest(LABEL_PREFIX, &reason)
}

/// Returns the name of the volume that a label refers to. A name may contain dots, so the label is
/// parsed from its end.
fn volume_of(label: &str) -> Option<&str> {
    let (rest, key) = label.strip_prefix(LABEL_PREFIX)?.rsplit_once('.')?;
    if SWITCHES.contains(&key) { Some(rest) } else { Some(rest.rsplit_once('.')?.0) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_turns_a_protection_off_and_on_again() {
        let mut all = BTreeMap::new();
        let mut update = |changes: &[(&str, &str)]| {
            let mut labels = Labels::new();
            let mut to = Transfer { labels: &mut labels, direction: Direction::ToLabels };
            transfer(&mut all, &mut to).unwrap();
            for (key, text) in changes {
                to.labels.insert(format!("shoal.volume.a.b.{key}"), (*text).to_owned());
            }
            to.direction = Direction::ToSettings;
            transfer(&mut all, &mut to).unwrap();
            all["a.b"].clone()
        };
        let on = update(&[("backup.to", "/b"), ("backup.keep-last", "3"), ("one-writer", "true")]);
        assert!(on.backup.is_some() && on.one_writer && on.off.is_empty());
        let ended = update(&[("backup.to", "off"), ("copies.count", "0"), ("one-writer", "false")]);
        let off = [Protection::Backups, Protection::Copies, Protection::OneWriter].into();
        assert_eq!(ended, VolumePolicy { off, ..VolumePolicy::default() });
        assert_eq!(update(&[]), ended);
        let again = update(&[("copies.count", "1"), ("copies.failover-within", "0s")]);
        assert_eq!(again.copies.unwrap().count, 1);
        assert!(
            again.off.contains(&Protection::Failover) && !again.off.contains(&Protection::Copies)
        );
    }

    #[test]
    fn the_settings_of_a_volume_with_dots_in_its_name_go_to_labels_and_back() {
        let mut backup = BackupPolicy::default();
        let mut copies = CopyPolicy::default();
        for (key, text) in [
            ("to", "/b"),
            ("keep-daily", "7"),
            ("max-pause", "0"),
            ("before", "a; b"),
            ("keep-all-for", "0"),
            ("min-size", "0"),
        ] {
            backup.set(key, text).unwrap();
        }
        for (key, text) in [("count", "2"), ("size", "1g"), ("failover-within", "1m")] {
            copies.set(key, text).unwrap();
        }
        let policy =
            VolumePolicy { backup: Some(backup), copies: Some(copies), ..VolumePolicy::default() };
        let given = BTreeMap::from([("db.{{.Task.Slot}}".to_owned(), policy)]);
        let mut all = given.clone();
        let mut labels = Labels::new();
        let mut to = Transfer { labels: &mut labels, direction: Direction::ToLabels };
        transfer(&mut all, &mut to).unwrap();
        assert!(all.is_empty());
        assert_eq!(to.labels["shoal.volume.db.{{.Task.Slot}}.backup.max-pause"], "0ms");
        to.direction = Direction::ToSettings;
        transfer(&mut all, &mut to).unwrap();
        assert_eq!((&all, to.labels.len()), (&given, 0));
        to.labels.insert("shoal.volume.db.backup.keep".to_owned(), "7".to_owned());
        assert!(transfer(&mut all, &mut to).unwrap_err().reason.contains("keep-daily"));
    }
}
