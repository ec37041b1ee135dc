//! `volume backups`, `volume restore` and `volume fetch`. The leader chooses the backup. If it
//! can't, the user is prompted.

use super::follow::{self, how_to_cancel, interruptible, new_id};
use crate::archive;
use crate::args::volume::{BackupsArgs, ChoiceFlags, FetchArgs, Prefer, RestoreArgs};
use crate::client::{Client, protocol};
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::render::list::{self, Column, ListStyle};
use crate::render::{human, volumes};
use crate::spec::parse;
use crate::wait::retry;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures_util::FutureExt as _;
use serde_json::json;
use shoal_model::Timestamp;
use shoal_wire::v1::restore::{
    BACKUP_HEADER, BackupStanding, ChosenBackup, FILE, FileQuery, NewRestore, Preference, RESTORE,
    Restores,
};
use shoal_wire::v1::volume::{BACKUPS, BackupsQuery, LIST, Volume};
use shoal_wire::v1::{ErrorCode, word};
use std::io::{self, IsTerminal as _};
use std::time::SystemTime;

const HOW_TO_CHOOSE: &str =
    "Choose one with `--snapshot ID`, or add `--prefer known` or `--prefer newest`.";
const HOW_TO_CHOOSE_ALL: &str = "Add `--prefer known` or `--prefer newest`, or choose for one volume with \
                                 `shoal volume restore NAME --from URL --snapshot ID`.";

const COLUMNS: &[Column] = &[
    ("SNAPSHOT", "Snapshot"),
    ("VOLUME", "Volume"),
    ("TIME", "Time"),
    ("AGE", "Age"),
    ("SIZE", "Size"),
    ("HOST", "Host"),
    ("STATUS", "Standing"),
];

pub(super) async fn list_backups(client: &Client, args: &BackupsArgs) -> Result<()> {
    let query = BackupsQuery {
        from: args.repository.from.clone(),
        secret: args.repository.secret.clone(),
        volume: args.volume.clone(),
        node: args.node.clone(),
    };
    let is_old = client.is_old_daemon().await?;
    if is_old && query.from.is_none() {
        return Err(CliError::refused(
            "the daemon is too old to find the volume's repository: upgrade it, or name the repository with --from",
        ));
    }
    let listed = client.v1(&BACKUPS, &[]).query(&query).send().await?;
    let now: Timestamp = SystemTime::now().into();
    let rows = list::rows(listed.iter().map(|it| {
        let standing = if it.accepted { "accepted".to_owned() } else { word(&it.standing) };
        json!({
            "Snapshot": volumes::snapshot_id(&it.snapshot),
            "Volume": it.volume,
            "Time": volumes::local(&it.at),
            "Age": human::parse(&it.at).map(|at| volumes::age(now.since(at).as_secs())),
            "Size": it.size_bytes.map_or_else(|| "-".to_owned(), volumes::size),
            "Host": it.host,
            // A 0.1.0 manager does not report a backup's status.
            "Standing": if is_old { String::new() } else { standing },
            "With": it.with.join(","),
            "Instant": it.instant.as_deref().unwrap_or_default(),
        })
    }));
    let style =
        ListStyle { format: args.format.as_deref(), quiet: args.quiet.then_some("Snapshot") };
    // The last column is useful only if some snapshot was not made by this cluster.
    let are_known = listed.iter().all(|it| it.standing == BackupStanding::Known);
    let shown = COLUMNS.len() - usize::from(are_known && style.format.is_none());
    print(&list::render(&rows, &COLUMNS[..shown], &[], &style)?)
}

/// Returns the ids of the restored volumes, unless the user chose not to wait.
pub(super) async fn restore(client: &Client, args: &RestoreArgs) -> Result<Vec<String>> {
    let mut request = NewRestore {
        id: new_id()?,
        volume: args.volume.clone(),
        all: args.all,
        new_name: args.new_name.clone(),
        only: args.only,
        from: args.repository.from.clone(),
        secret: args.repository.secret.clone(),
        at: time(&args.choice)?,
        snapshot: args.choice.snapshot.clone(),
        prefer: preference(&args.choice),
        node: args.place.node.clone(),
        node_is_off: args.place.node_is_off,
        force: args.place.force,
    };
    let before = retry(client, || client.v1(&LIST, &[]).send()).await?;
    let mut restores = begin(client, &request).await?;
    if let Some(answer) = ask(&restores, args.all) {
        match answer?.as_str() {
            "known" => request.prefer = Some(Preference::Known),
            "newest" => request.prefer = Some(Preference::Newest),
            id if !id.is_empty() && !args.all => {
                request.snapshot = Some(id.to_owned());
                request.prefer = None;
                request.at = None;
            }
            _ => return Err(CliError::refused("no backup was chosen")),
        }
        restores = begin(client, &request).await?;
    }
    let hint = match args.new_name.as_ref().or(args.volume.as_ref()) {
        Some(name) => how_to_cancel(name),
        None => "Repeat the command to continue waiting.".to_owned(),
    };
    interruptible(await_all(client, args, &before, restores), &hint).await
}

/// Sends the request, and prints the restores that have started. If the leader needs a choice for a
/// single volume, that error is returned in `refused`, as it is with `--all`.
async fn begin(client: &Client, request: &NewRestore) -> Result<Restores> {
    let restores = match retry(client, || client.v1(&RESTORE, &[]).body(request).send()).await {
        Err(CliError::Daemon { code: code @ ErrorCode::ChoiceNeeded, message, .. }) => Restores {
            refused: vec![shoal_wire::v1::Error { code, message }],
            ..Restores::default()
        },
        answer => answer?,
    };
    for begun in &restores.begun {
        begun
            .backup
            .iter()
            .for_each(|backup| eprintln!("{}: restoring {}", begun.volume, describe(backup)));
    }
    if restores.begun.iter().any(|begun| begun.backup.is_some()) {
        eprintln!("What was written after that time is not in the restored data.");
    }
    restores.notes.iter().for_each(|note| eprintln!("{note}"));
    Ok(restores)
}

/// Prompts the user for the choice that the leader could not make. Returns `None` if no choice is
/// needed, or if there is no terminal.
fn ask(restores: &Restores, is_all: bool) -> Option<Result<String>> {
    let mut doubts =
        restores.refused.iter().filter(|error| error.code == ErrorCode::ChoiceNeeded).peekable();
    doubts.peek().filter(|_| io::stdin().is_terminal() && io::stderr().is_terminal())?;
    doubts.for_each(|doubt| eprintln!("{}", doubt.message));
    let id = if is_all { "" } else { "the id of a snapshot, " };
    eprint!(
        "Which backup do you want to restore? Enter {id}`known` or `newest`, or nothing to \
         cancel: "
    );
    let mut answer = String::new();
    let read = io::stdin().read_line(&mut answer).map_err(CliError::io("read from standard input"));
    Some(read.map(|_| answer.trim().to_owned()))
}

/// Follows the restores that have begun, and fails if any was refused or fails.
async fn await_all(
    client: &Client,
    args: &RestoreArgs,
    before: &[Volume],
    restores: Restores,
) -> Result<Vec<String>> {
    let is_in_doubt = restores.refused.iter().any(|error| error.code == ErrorCode::ChoiceNeeded);
    let mut errors = Vec::from_iter(restores.refused.into_iter().map(|error| error.message));
    if is_in_doubt {
        errors.push(if args.all { HOW_TO_CHOOSE_ALL } else { HOW_TO_CHOOSE }.to_owned());
    }
    let mut restored = Vec::new();
    for begun in restores.begun.iter().filter(|_| !args.detach) {
        let new = Volume { id: begun.volume_id.clone(), ..Volume::default() };
        let volume = before.iter().find(|volume| volume.id == new.id).unwrap_or(&new);
        match follow::operation(client, volume, &begun.id).await {
            Ok(()) => restored.push(begun.volume_id.clone()),
            Err(error) => errors.extend(error.text()),
        }
    }
    if errors.is_empty() { Ok(restored) } else { Err(CliError::Several(errors.join("\n"))) }
}

pub(super) async fn fetch(client: &Client, args: &FetchArgs) -> Result<()> {
    let query = FileQuery {
        volume: args.volume.clone(),
        path: args.path.clone(),
        from: args.repository.from.clone(),
        secret: args.repository.secret.clone(),
        at: time(&args.choice)?,
        snapshot: args.choice.snapshot.clone(),
        prefer: preference(&args.choice),
        node: args.node.clone(),
    };
    let (headers, chunks) =
        match client.v1(&FILE, &[]).query(&query).raw().headers_and_chunks().await {
            Err(CliError::Daemon { code: ErrorCode::ChoiceNeeded, message, .. }) => {
                return Err(CliError::Refused(format!("{message}\n{HOW_TO_CHOOSE}")));
            }
            answer => answer?,
        };
    if let Some(header) = headers.get(BACKUP_HEADER) {
        let json = BASE64_STANDARD.decode(header.as_bytes()).map_err(protocol)?;
        let backup: ChosenBackup = serde_json::from_slice(&json).map_err(protocol)?;
        eprintln!("{}: reading {}", args.volume, describe(&backup));
        backup.notes.iter().for_each(|note| eprintln!("{note}"));
    }
    let written = match &args.output {
        Some(path) => archive::save(std::future::ready(Ok(chunks)).boxed(), Some(path)).await,
        None => archive::write_all(chunks, &mut io::stdout()).await,
    };
    written.map_err(|err| match err {
        CliError::Protocol(_) => CliError::Refused(format!(
            "`{}` is incomplete: the repository is damaged or a connection was lost; the daemon's \
             log says which",
            args.path
        )),
        other => other,
    })
}

fn describe(backup: &ChosenBackup) -> String {
    let id = volumes::snapshot_id(&backup.snapshot);
    format!("snapshot {id} of {}, made on {}", volumes::local(&backup.at), backup.host)
}

fn preference(choice: &ChoiceFlags) -> Option<Preference> {
    choice.prefer.map(|prefer| match prefer {
        Prefer::Known => Preference::Known,
        Prefer::Newest => Preference::Newest,
    })
}

/// Parses `--at`, which is given in the user's time zone.
fn time(choice: &ChoiceFlags) -> Result<Option<String>> {
    let Some(text) = &choice.at else { return Ok(None) };
    let expected = "expected a time such as 2026-03-01T14:00, or a span such as 2h";
    let at = crate::local_time::parse(text, SystemTime::now().into());
    Ok(Some(at.ok_or_else(|| parse::invalid("--at", text, expected))?.rfc3339()))
}
