//! The steps of scripts that concern volumes. The user's commands go through the real handlers.

use super::world::World;
use shoal_model::cluster::Redacted;
use shoal_model::control::request::{
    BackUpVolume, CreateSecret, ReplaceVolumeData, RestoreNewVolume, UpdateVolume,
};
use shoal_model::primitives::schedule::{Overlap, Schedule};
use shoal_model::primitives::zone::Zone;
use shoal_model::secret::{OnChange, SecretKind, SecretSpec};
use shoal_model::spec::{Mount, MountKind};
use shoal_model::store::command::StoreAction;
use shoal_model::volume::status::BackupChoice;
use shoal_model::volume::{
    BackupPolicy, BtrfsSupport, CopyPolicy, DataSource, Repository, Retention, VolumePolicy,
};
use shoal_model::{Labels, OperationId, SecretId, Volume, VolumeId};
use shoal_rules::data::volumes::failover;
use shoal_rules::requests::{volume, volume_data};
use shoal_rules::service::secret;
use shoal_rules::{Failure, IdSource as _};
use std::time::Duration;

/// `btrfs NODE`, `slow|quick|broken|mended|damaged|sound|ahead NODE`, `volume NAME = STATE`,
/// `problem|outcome NAME TEXT`, `backups N`, `stalled NAME`, `armed NAME yes|TEXT`,
/// `instant NAME NAME` (their failover took the same), the steps of [`command`], and
/// `no COMMAND : TEXT` for one that is refused. False: it is none of these.
pub(super) fn volume_step(world: &mut World, words: &[&str], line: &str) -> bool {
    match words {
        ["btrfs", name] => world.change_node(name, |node| {
            node.description.as_mut().unwrap().volumes.btrfs = BtrfsSupport::Image;
        }),
        ["slow", name] => drop(world.volume_agents.slow.insert(world.node(name))),
        ["quick", name] => drop(world.volume_agents.slow.remove(&world.node(name))),
        ["broken", name] => drop(world.volume_agents.broken.insert(world.node(name))),
        ["mended", name] => drop(world.volume_agents.broken.remove(&world.node(name))),
        ["damaged", name] => drop(world.volume_agents.damaged.insert(world.node(name))),
        ["sound", name] => drop(world.volume_agents.damaged.remove(&world.node(name))),
        ["ahead", name] => world.advance_copies(world.node(name)),
        ["volume", name, "=", state @ ..] => {
            assert_eq!(show(world, name), state.join(" "), "{line}")
        }
        ["stalled", name] => drop(world.volume_agents.stalled.insert(find(world, name).id)),
        ["armed", name, text @ ..] => {
            let volume = find(world, name);
            let outcome = failover::automatic(&world.state, &volume, world.wall()).err();
            let outcome = outcome.map(|err| err.to_string());
            assert!(
                outcome.as_deref().unwrap_or("yes").contains(&text.join(" ")),
                "{line}: {outcome:?}"
            );
        }
        ["instant", one, other] => {
            let [one, other] =
                [one, other].map(|name| world.volume_agents.promoted[&find(world, name).id]);
            assert_eq!(one, other, "{line}");
        }
        ["backups", count] => {
            assert_eq!(world.volume_agents.backups.len().to_string(), *count, "{line}")
        }
        [word @ ("problem" | "outcome"), name, text @ ..] => {
            let status = find(world, name).status;
            let found = if *word == "problem" {
                status.problem
            } else {
                status.last_operation.unwrap().error
            };
            assert!(
                found.as_deref().unwrap_or("none").contains(&text.join(" ")),
                "{line}: {found:?}"
            );
        }
        ["no", rest @ ..] => {
            let (request, text) = rest.split_at(rest.iter().position(|word| *word == ":").unwrap());
            let message = command(world, request).unwrap().unwrap_err().error.message;
            assert!(message.contains(&text[1..].join(" ")), "{line}: {message}");
        }
        _ => match command(world, words) {
            Some(actions) => world.apply(actions.unwrap_or_else(|err| panic!("{line}: {err:?}"))),
            None => return false,
        },
    }
    true
}

/// `move|failover|restore|reset NAME [NODE]`, with the confirmation that an unreachable primary
/// node is off unless NODE is `unsure`, and perhaps `force`; `cancel NAME`; `apart NAME`;
/// `acknowledge NAME`; `copies NAME N [FAILOVER_SECONDS]`; `secret`; `schedule NAME SECONDS`;
/// `backup NAME`; `restore-new NAME NODE`.
pub(super) fn command(world: &World, words: &[&str]) -> Option<Result<Vec<StoreAction>, Failure>> {
    let state = &world.state;
    let now = world.wall();
    let bits = world.ids.bits();
    let id = OperationId::from_bits(bits);
    Some(match words {
        [word @ ("move" | "failover" | "restore" | "reset"), name, node @ ..] => {
            let force = node.last() == Some(&"force");
            let node = &node[..node.len() - usize::from(force)];
            let volume = find(world, name);
            let source = match *word {
                "move" => DataSource::Holder,
                "failover" => DataSource::Copy,
                "restore" => DataSource::Backup { repository: repository(), choice: choice() },
                _ => DataSource::Empty,
            };
            let is_sure = node != ["unsure"];
            let target = node.first().filter(|_| is_sure).map(|name| world.node(name));
            let holder_is_off = is_sure && state.ready_node(volume.node_id).is_none();
            let request = ReplaceVolumeData {
                volume_id: volume.id,
                id,
                source,
                target,
                holder_is_off,
                force,
            };
            volume_data::replacement(state, &request, false, now, &world.ids)
        }
        ["cancel", name] => volume_data::cancellation(&find(world, name), now).map(|it| vec![it]),
        ["copies", name, count, within @ ..] => {
            change_policy(world, name, |it| it.copies = copy_policy(count, within.first().copied()))
        }
        ["apart", name] => change_policy(world, name, |policy| policy.apart = true),
        ["acknowledge", name] => Ok(volume_data::acknowledgement(state, &find(world, name))),
        ["schedule", name, seconds] => {
            change_policy(world, name, |it| it.backup = Some(backup_policy(seconds)))
        }
        ["unschedule", name] => {
            change_policy(world, name, |it| it.backup.as_mut().unwrap().schedule = None)
        }
        ["backup", name] => {
            let volume_id = find(world, name).id;
            volume::backup(
                state,
                &BackUpVolume { volume_id, id, applies_to_earlier: false },
                false,
                now,
            )
        }
        ["secret"] => secret::creation(state, &backup_secret(SecretId::from_bits(bits))),
        ["restore-new", name, node] => {
            let volume_id = VolumeId::from_bits(bits);
            let name = (*name).to_owned();
            let node_id = Some(world.node(node));
            let request = RestoreNewVolume {
                volume_id,
                id,
                name,
                node_id,
                repository: repository(),
                choice: choice(),
            };
            volume_data::creation(state, &request, now)
        }
        _ => return None,
    })
}

fn backup_secret(id: SecretId) -> CreateSecret {
    let kind = SecretKind::Secret;
    let name = "backup".to_owned();
    let labels = Labels::new();
    let spec =
        Box::new(SecretSpec { kind, name, labels, templated: false, on_change: OnChange::Restart });
    let data = Redacted(b"RESTIC_PASSWORD=x".to_vec());
    CreateSecret { id, spec, data }
}

/// The volume `NAME` or `NAME@NODE`.
pub(super) fn find(world: &World, text: &str) -> Volume {
    let (name, node) =
        text.split_once('@').map_or((text, None), |(name, node)| (name, Some(world.node(node))));
    let mut volumes = world.state.volumes();
    Volume::clone(
        volumes
            .find(|volume| volume.name == name && node.is_none_or(|id| id == volume.node_id))
            .unwrap(),
    )
}

/// Formats a volume's state: its primary node and epoch, the current step, `+NODE` for each copy,
/// and `-NODE:FATE` for former data. `?` marks an item that is unfinished.
pub(super) fn show(world: &World, name: &str) -> String {
    let Volume { node_id, epoch, status, .. } = find(world, name);
    let node = |id| world.state.node_name(id);
    let open = |is_done| if is_done { "" } else { "?" };
    let mut words = vec![format!("{}/{epoch}", node(node_id))];
    words.extend(status.operation.map(|operation| format!("{:?}", operation.step)));
    words.extend(
        status
            .copies
            .iter()
            .map(|copy| format!("+{}{}", node(copy.node_id), open(copy.as_of.is_some()))),
    );
    let former = status.former.iter();
    words.extend(former.map(|former| {
        format!("-{}:{:?}{}", node(former.node_id), former.fate, open(former.retained_as.is_some()))
    }));
    words.extend(status.is_failover_armed.then(|| "armed".to_owned()));
    words.join(" ")
}

fn change_policy(
    world: &World,
    name: &str,
    change: impl FnOnce(&mut VolumePolicy),
) -> Result<Vec<StoreAction>, Failure> {
    let volume = find(world, name);
    let mut policy = Box::new(volume.policy.clone());
    change(&mut policy);
    let request = UpdateVolume { id: volume.id, before: Box::new(volume.policy), policy };
    volume::policy_change(&world.state, &request, false, false, world.wall())
}

pub(super) fn copy_policy(count: &str, within: Option<&str>) -> Option<CopyPolicy> {
    (count != "0").then(|| CopyPolicy {
        count: count.parse().unwrap(),
        every: Duration::from_secs(2),
        size_bytes: Some(1 << 30),
        bytes_per_second_max: None,
        failover_within: within.map(|seconds| Duration::from_secs(seconds.parse().unwrap())),
    })
}

pub(super) fn backup_policy(seconds: &str) -> BackupPolicy {
    let schedule = Schedule {
        times: format!("@every {seconds}s"),
        zone: Zone::named(""),
        overlap: Overlap::Skip,
    };
    let repository = repository();
    let keep = Retention::default();
    let pause_max = Duration::ZERO;
    BackupPolicy {
        repository,
        schedule: Some(schedule),
        keep,
        pause_max,
        before: None,
        after: None,
        verify: None,
        verify_every: None,
        check_every: None,
        size_bytes_min: None,
    }
}

fn repository() -> Repository {
    Repository { location: "s3:host/bucket".to_owned(), secret: "backup".to_owned() }
}

fn choice() -> BackupChoice {
    BackupChoice { volume: "data".to_owned(), volume_id: None, snapshot: None, at: None }
}

pub(super) fn mount(name: &str) -> Mount {
    let driver = String::new();
    let options = Labels::new();
    let labels = Labels::new();
    let kind = MountKind::Volume { name: name.to_owned(), driver, options, labels, no_copy: false };
    Mount { options: Default::default(), kind, target: "/data".to_owned(), read_only: false }
}

pub(super) fn bind(source: &str) -> Mount {
    let kind = MountKind::Bind { source: source.to_owned(), propagation: String::new() };
    Mount { kind, ..mount("") }
}
