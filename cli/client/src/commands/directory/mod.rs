//! Applies the project in the working directory to a command. The project supplies the default
//! stack, the cluster, and short names. See docs/reference/projects.md.
//!
//! `relation` classifies the commands, `target` chooses among the file's targets and the user's
//! contexts, and `names` expands short names of services and volumes. The commands themselves get
//! only full names.

mod names;
mod relation;
mod target;

use crate::args::stack::{FileFlags, HERE};
use crate::args::{Cli, Command, GlobalFlags};
use crate::client::Client;
use crate::commands::stack::{Found, find};
use crate::connection::config::variable;
use crate::connection::{self, context};
use crate::error::{CliError, Result};
use crate::program::program_name;
use crate::repository;
use relation::Relation;
use shoal_compose::{PROJECT_NAME, Target};
use std::path::PathBuf;
use target::Unknown;

type Known<T> = std::result::Result<T, Unknown>;

/// The project of the working directory, for one command.
pub(crate) struct Directory {
    stack: Known<String>,
    /// The context that the project in the current directory selects. `None` if the project leaves
    /// that choice to the user.
    context: Known<Option<String>>,
    target: Option<Target>,
    files: Vec<String>,
    dir: PathBuf,
}

/// Applies the stack and the cluster of the current directory's project to the command, and prints
/// which cluster it uses.
pub(crate) fn enter(Cli { flags, command, .. }: &mut Cli) -> Result<Directory> {
    if let Command::Deploy { target: Some(name), .. } = command {
        flags.target = Some(name.clone());
    }
    let takes_target = matches!(Relation::of(command, true), Relation::Follows | Relation::Reads);
    if flags.target.is_none() && takes_target && program_name() != "docker" {
        flags.target = variable("SHOAL_TARGET");
    }
    let relation = Relation::of(command, flags.target.is_some());
    if flags.target.is_some() && matches!(relation, Relation::None | Relation::Stays) {
        let text = "this command does not use a project's target: use --context";
        return Err(CliError::Usage(text.to_owned()));
    }
    let stack = relation::stack(command).filter(|name| name.as_str() != HERE).cloned();
    let is_dockers = program_name() == "docker" && !matches!(command, Command::Deploy { .. });
    let directory = if relation == Relation::None || (is_dockers && flags.target.is_none()) {
        Directory::absent(Unknown::NoProject)
    } else {
        let files = relation::files(command).cloned();
        Directory::open(flags, files, stack)?
    };
    if let Some(name) = relation::stack(command).filter(|name| name.as_str() == HERE) {
        directory.stack()?.clone_into(name);
    }
    if let Some(files) = relation::files(command) {
        directory.add_env_file(files)?;
    }
    let current = connection::current_context(flags);
    let other = directory.context.clone().ok().flatten().filter(|name| *name != current);
    if relation == Relation::Follows
        && let Some(name) = directory.context()?
    {
        flags.context = Some(name);
    }
    match (relation, other) {
        _ if relation::announces(command) && !is_dockers => {
            eprintln!("{}", directory.destination(flags, command)?);
        }
        (Relation::Follows, Some(name)) => {
            eprintln!("On cluster {name}, from this directory's project")
        }
        (Relation::Stays, Some(name)) => eprintln!(
            "This command uses your current context, {current}. To use this directory's cluster, \
             add --context {name}"
        ),
        _ => {}
    }
    Ok(directory)
}

impl Directory {
    pub(super) fn stack(&self) -> Result<&str> {
        self.stack.as_deref().map_err(CliError::from)
    }

    /// A client for the project's cluster, or else for the cluster that `machine` belongs to.
    pub(super) fn cluster(&self, machine: &Client) -> Result<Client> {
        Ok(match self.context()?.filter(|name| *name != machine.context) {
            Some(name) => {
                Client::new(&GlobalFlags { context: Some(name), ..GlobalFlags::default() })?
                    .of_cluster()
            }
            None => machine.of_cluster(),
        })
    }

    /// Returns the full name of the service that `name` refers to, if that service exists.
    pub(super) async fn service(&self, cluster: &Client, name: &str) -> Result<Option<String>> {
        let known = names::of_services(cluster).await?;
        if known.contains(name) {
            return Ok(Some(name.to_owned()));
        }
        Ok(self
            .stack
            .as_ref()
            .ok()
            .map(|stack| format!("{stack}_{name}"))
            .filter(|it| known.contains(it)))
    }

    /// Suggests `shoal svc VERB NAME` if `name` is a service of the project. Called after `shoal
    /// VERB NAME` has failed.
    pub(super) async fn suggest_service(&self, machine: &Client, verb: &str, name: &str) {
        let (Ok(_), Ok(cluster)) = (&self.stack, self.cluster(machine)) else { return };
        if let Ok(Some(_)) = cluster.attending(self.service(&cluster, name)).await {
            eprintln!("`{name}` is a service: use `shoal svc {verb} {name}`");
        }
    }

    /// Expands the short names in the command, such as `web` to `shop_web`.
    pub(super) async fn complete_names(
        &self,
        client: &Client,
        command: &mut Command,
    ) -> Result<()> {
        let Ok(stack) = &self.stack else { return Ok(()) };
        names::complete(client, stack, self.target.is_some(), command).await
    }

    fn absent(why: Unknown) -> Self {
        Self {
            stack: Err(why),
            context: Ok(None),
            target: None,
            files: Vec::new(),
            dir: PathBuf::new(),
        }
    }

    /// Finds the project. `files` are the command's flags for Compose files, if it has any, and
    /// `stack` is the stack that the command names.
    fn open(flags: &GlobalFlags, files: Option<FileFlags>, stack: Option<String>) -> Result<Self> {
        let is_needed = files.is_some() || flags.target.is_some();
        let Found { names, directory: dir, heading, mentions_targets } =
            match find(&files.unwrap_or_default()) {
                Err(_) if !is_needed => {
                    return Ok(Self::absent(Unknown::NoProject));
                }
                found => found?,
            };
        let has_say = mentions_targets && !connection::is_named(flags);
        let heading = match heading {
            Err(error) if flags.target.is_none() => {
                let errors = error.to_string();
                let why = Unknown::Unreadable { errors: errors.clone() };
                let doubt = Unknown::UnreadableCluster { errors };
                let context = if has_say { Err(doubt) } else { Ok(None) };
                return Ok(Self { context, files: names, ..Self::absent(why) });
            }
            heading => heading?,
        };
        let stack = stack.or_else(|| variable(PROJECT_NAME).filter(|_| flags.target.is_none()));
        let choice = target::choose(&heading, flags.target.as_deref(), stack.as_deref())?;
        let is_target = |name: &&String| heading.targets.iter().any(|it| it.name == **name);
        if let Some(name) = stack.as_ref().filter(is_target).filter(|_| choice.target.is_none()) {
            eprintln!(
                "`{name}` is interpreted as a stack name. To select the target, use --target \
                 {name}"
            );
        }
        let context = match choice.cluster {
            _ if !has_say => Ok(None),
            Ok(Some(target)) => target::context_of(target, &connection::current_context(flags)),
            Ok(None) => Ok(None),
            Err(why) => Err(why),
        };
        Ok(Self { stack: choice.stack, context, target: choice.target.cloned(), files: names, dir })
    }

    fn context(&self) -> Result<Option<String>> {
        self.context.as_ref().cloned().map_err(CliError::from)
    }

    /// Adds the target's env file to `flags`, unless the user has named one. If a clone lacks that
    /// file, `/dev/null` is used, so that `.env` is not read in its place.
    fn add_env_file(&self, flags: &mut FileFlags) -> Result<()> {
        let file = self.target.as_ref().and_then(|target| target.env_file.as_ref());
        let Some(file) = file else { return Ok(()) };
        flags.target_env_files.clone_from(&flags.env_file);
        if flags.env_file.is_empty() {
            flags.target_env_files.push(file.clone());
            let way_out = "name it with --env-file";
            repository::check_inside(&self.dir, file, way_out).map_err(|_| {
                let file = file.display();
                CliError::Refused(format!("`env_file`: `{file}` is not in the project: {way_out}"))
            })?;
            flags.env_file.push(if file.exists() { file.clone() } else { "/dev/null".into() });
        }
        Ok(())
    }

    /// Describes where the command is sent, for example `Stack shop on cluster live
    /// (ssh://root@server1), target production, from compose.yaml`.
    fn destination(&self, flags: &GlobalFlags, command: &mut Command) -> Result<String> {
        let name = connection::current_context(flags);
        let host = connection::endpoint(flags, &name)?.host;
        let cluster =
            if name == context::DEFAULT { host } else { format!("cluster {name} ({host})") };
        let stack = relation::stack(command).cloned().unwrap_or_default();
        let mut parts = vec![format!("Stack {stack} on {cluster}")];
        parts.extend(self.target.as_ref().map(|target| format!("target {}", target.name)));
        parts
            .extend(relation::files(command).map(|_| format!("from {}", self.files.join(" and "))));
        Ok(parts.join(", "))
    }
}
