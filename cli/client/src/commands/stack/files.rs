//! Supplies the user's files and variables to the Compose converter.

use super::objects::{check_name, warn};
use super::project::{Paths, StoredFiles};
use super::{discovery, variables};
use crate::args::stack::{ConfigArgs, DeployArgs, FileFlags, VariableChoice};
use crate::client::Client;
use crate::commands::{env, print};
use crate::error::{CliError, Result};
use crate::masking::{self, Mask};
use crate::{checkout, repository};
use parking_lot::Mutex;
use shoal_compose::{
    self as compose, Blank, BlankPlace, FILE_BYTES_MAX, Input, PROJECT_NAME, Project, Stack,
    Supply, Taken,
};
use shoal_wire::v1::stack::{BASIS, StackBasis};
use shoal_wire::v1::variables::{StackVariables, TakenVariables};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// The stack name that `config` uses while it checks the files.
const UNNAMED: &str = "stack";

/// The result of loading a deployment's Compose files.
#[derive(Clone)]
pub(super) struct Loaded {
    pub(super) stack: Stack,
    /// The resolved file, without the data of secrets.
    pub(super) file: String,
    /// The directory of the first Compose file.
    pub(super) directory: PathBuf,
    /// The files outside of that directory that were read because the Compose files name them.
    pub(super) foreign_files: BTreeSet<PathBuf>,
    /// The files of the secrets, and the env files.
    pub(super) private_files: BTreeSet<PathBuf>,
    /// How the relative paths of bind mounts were resolved.
    pub(super) paths: Paths,
    /// The variables to send with the deployment. `None` if the cluster stores no variables yet.
    pub(super) variables: Option<TakenVariables>,
    /// The note about the stack's variables that is printed if the deployment fails.
    pub(super) note_for_failure: Option<String>,
    /// Whether a deployer has set one of the stored variables.
    pub(super) has_deployers_values: bool,
    /// The places where an unset variable is used. Secrets are included only if they already exist
    /// in the cluster.
    pub(super) blanks: Vec<Blank>,
}

/// Reads the files as the stack `name`.
pub(super) async fn stack(client: &Client, args: &DeployArgs, name: String) -> Result<Loaded> {
    check_name(&name)?;
    let (basis, stored) = tokio::try_join!(basis(client, &name), env::stored(client, &name))?;
    let stored_files = StoredFiles::of(client, &basis).await;
    let load = |choice| load(args, &name, (&basis, &stored_files), &stored, choice);
    let (mut loaded, mut taken) = load(args.variables.unwrap_or(VariableChoice::Local))?;
    loaded.stack.warnings.iter().for_each(warn);
    if !stored.available {
        return Ok(loaded);
    }
    if args.variables.is_none() {
        let choice = variables::choose(client, &name, &stored, &taken, args.wait.plan).await?;
        if choice == VariableChoice::Stored {
            (loaded, taken) = load(choice)?;
        }
    }
    variables::confirm_lost(&taken, args)?;
    let is_detailed = args.wait.plan || args.verbose;
    for note in variables::notes(&loaded.stack, &stored, &taken, is_detailed) {
        if args.wait.plan {
            print(&format!("{note}\n"))?;
        } else if !args.wait.quiet {
            eprintln!("{note}");
        }
    }
    let note_for_failure = variables::note_for_failure(&stored, &taken);
    let mut blanks = taken.blanks;
    blanks.retain(|blank| match &blank.place {
        BlankPlace::Service(..) => true,
        BlankPlace::Secret { name, .. } => stored.secrets.contains(name),
    });
    Ok(Loaded { variables: Some(taken.request), note_for_failure, blanks, ..loaded })
}

/// Loads the stack's Compose files. After this call, the values of variables are masked in all
/// output, unless the user has asked to see them.
fn load(
    args: &DeployArgs,
    name: &str,
    (basis, stored_files): (&StackBasis, &StoredFiles),
    stored: &StackVariables,
    choice: VariableChoice,
) -> Result<(Loaded, Taken)> {
    let flags = &args.files;
    let reader = Reader::default();
    let read = |path: &Path| reader.read(path);
    let is_in_git = |path: &Path| read(path).is_ok_and(|it| checkout::is_committed(path, &it));
    let prefers_stored = choice == VariableChoice::Stored;
    let reads_working_env = flags.compose_file.is_empty();
    let supply = Supply {
        stored,
        stack: Some(name),
        prefers_stored,
        reads_working_env,
        is_in_git: &is_in_git,
        is_public: &checkout::is_public,
    };
    let input = input(flags, &read)?;
    let files = files_to_deploy(&input, supply)?;
    let input = Input { files: &files, ..input };
    let mut project = compose::load_with(&input, supply)?;
    let mut mask = Mask::new(name, stored, &project.fillings(name));
    // Don't mask a relative path: it is visible anyway, as the name of a volume or an image. Also,
    // an error may tell the user to copy it into `x-paths`, whose keys can't contain variables.
    project.bound_paths().iter().for_each(|path| mask.spare(&path.name));
    masking::install((!args.wait.show_values).then(|| mask.clone()));
    let directory = directory_of(&input);
    let paths = Paths::settle(&mut project, (name, basis, stored_files), &directory, args)?;
    let stack = compose::convert(&project, name, basis, true);
    let stack = stack.inspect_err(|_| project.warnings().iter().for_each(warn))?;
    let taken = project.taken(&stack)?;
    taken.in_secrets.iter().for_each(|(name, value)| mask.hide(name, value));
    stack.services.iter().for_each(|service| mask.spare(service.image()));
    masking::install((!args.wait.show_values).then_some(mask));
    let named: Vec<_> = files.iter().chain(&flags.env_file).map(|path| real(path)).collect();
    let mut foreign_files: BTreeSet<_> =
        reader.known.borrow().keys().map(|path| real(path)).collect();
    foreign_files.retain(|path| !path.starts_with(&directory) && !named.contains(path));
    let file = project.to_yaml_without_secrets();
    let private_files = project.private_files();
    Ok((
        Loaded {
            stack,
            file,
            directory,
            foreign_files,
            private_files,
            paths,
            variables: None,
            note_for_failure: None,
            blanks: Vec::new(),
            has_deployers_values: stored.variables.iter().any(|it| it.by_deployer),
        },
        taken,
    ))
}

/// As [`choose_files`], but a stored `COMPOSE_FILE` counts too.
fn files_to_deploy(input: &Input<'_>, supply: Supply<'_>) -> Result<Vec<PathBuf>> {
    const NAME: &str = "COMPOSE_FILE";
    if !input.files.is_empty() {
        return Ok(input.files.to_vec());
    }
    let local = compose::variables(input)?;
    let is_given =
        (if supply.prefers_stored { &input.variables } else { &local }).contains_key(NAME);
    let mut stored = supply.stored.variables.iter().filter(|_| !is_given);
    let stored = stored.find(|variable| variable.key.file.is_empty() && variable.key.name == NAME);
    let Some(list) = stored.and_then(|it| it.value.as_deref()).filter(|list| !list.is_empty())
    else {
        return discovery::files(&input.dir, &local);
    };
    if !list.split(':').all(|file| checkout::is_public(&input.dir, &input.dir.join(file))) {
        return Err(CliError::Refused(format!(
            "the stored variable {NAME} names a file that git does not track: name the files with --compose-file"
        )));
    }
    eprintln!("The stored variable {NAME} selects the Compose files: {list}");
    Ok(list.split(':').map(PathBuf::from).collect())
}

/// Returns the cluster's information about the stack. The stack need not exist.
pub(super) async fn basis(client: &Client, name: &str) -> Result<StackBasis> {
    match client.v1(&BASIS, &[name]).send().await {
        // A daemon before 0.3.0 lacks this endpoint, and knows only Swarm's defaults.
        Err(error) if error.is_not_found() => Ok(StackBasis::default()),
        answer => answer,
    }
}

pub(crate) fn config(args: &ConfigArgs) -> Result<()> {
    if args.schema {
        return print(&compose::schema());
    }
    let reader = Reader::default();
    let read = |path: &Path| reader.read(path);
    let mut input = input(&args.files, &read)?;
    let files = choose_files(&mut input)?;
    let mut input = Input { files: &files, interpolate: !args.skip_interpolation, ..input };
    let project = load_named(&mut input)?;
    let converted = (!args.skip_interpolation)
        .then(|| compose::convert(&project, UNNAMED, &StackBasis::of_new_stack(), false));
    project.warnings().iter().for_each(warn);
    if project.lacks_local_values() {
        eprintln!(
            "This reads only local files. `shoal deploy --plan` uses the stored variables too."
        );
    }
    converted.transpose()?;
    let directory = directory_of(&input);
    if directory != real(&input.dir)
        && project.travels(&StackBasis::of_new_stack())
        && !project.bound_paths().is_empty()
    {
        warn(format!(
            "relative bind mounts are resolved from `{}`: deploy this output from there",
            directory.display()
        ));
    }
    print(&project.to_yaml()?)
}

/// The facts about a project that can be determined without its variables.
pub(crate) struct Found {
    /// The Compose files, as messages show them.
    pub(crate) names: Vec<String>,
    /// The directory of the first Compose file.
    pub(crate) directory: PathBuf,
    pub(crate) heading: Result<compose::Heading>,
    /// Whether the files may have targets, even if they can't be understood.
    pub(crate) mentions_targets: bool,
}

/// Finds the project's Compose files. Fails if there are none.
pub(crate) fn find(flags: &FileFlags) -> Result<Found> {
    let mut input = input(flags, &read)?;
    // The project's targets must be found even if `.env` is invalid.
    let files = choose_files(&mut input)
        .or_else(|error| discovery::files(&input.dir, &input.variables).map_err(|_| error))?;
    let input = Input { files: &files, ..input };
    let shown =
        |path: &PathBuf| path.strip_prefix(&input.dir).unwrap_or(path).display().to_string();
    let mut texts = files.iter().filter_map(|path| read(path).ok());
    Ok(Found {
        names: files.iter().map(shown).collect(),
        directory: directory_of(&input),
        heading: compose::heading(&input).map_err(CliError::from),
        mentions_targets: texts.any(|text| String::from_utf8_lossy(&text).contains("x-targets")),
    })
}

/// The files that the user has named, or else those that Compose would find.
fn choose_files(input: &mut Input<'_>) -> Result<Vec<PathBuf>> {
    if !input.files.is_empty() {
        return Ok(input.files.to_vec());
    }
    // The working directory's `.env` may select Compose files in another directory, and its
    // variables then apply to those files.
    input.variables = compose::variables(input)?;
    discovery::files(&input.dir, &input.variables)
}

/// Loads the project, and loads it again once its name is known, because the files may use that
/// name as a variable.
fn load_named<'a>(input: &mut Input<'a>) -> Result<Project<'a>> {
    let name = compose::load(input)?.name();
    input.variables.entry(PROJECT_NAME.to_owned()).or_insert(name);
    Ok(compose::load(input)?)
}

/// The real path of the directory of the first file.
fn directory_of(input: &Input<'_>) -> PathBuf {
    let first = input.dir.join(input.files.first().cloned().unwrap_or_default());
    real(&first.with_file_name(""))
}

fn real(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

fn input<'a>(
    flags: &'a FileFlags,
    read: &'a dyn Fn(&Path) -> io::Result<Vec<u8>>,
) -> Result<Input<'a>> {
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    Ok(Input {
        dir: std::env::current_dir().map_err(CliError::io("find the working directory"))?,
        files: &flags.compose_file,
        env_files: &flags.env_file,
        target_env_files: &flags.target_env_files,
        profiles: &flags.profile,
        variables: variables.collect(),
        interpolate: true,
        read,
        check_link: &check_link,
    })
}

/// A file reader that records the files it has read.
#[derive(Default)]
struct Reader {
    known: RefCell<BTreeMap<PathBuf, Vec<u8>>>,
}

impl Reader {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let bytes = read(path)?;
        self.known.borrow_mut().insert(path.to_owned(), bytes.clone());
        Ok(bytes)
    }
}

fn check_link(dir: &Path, file: &Path) -> io::Result<()> {
    // A directory needs no check, because it is skipped wherever it is.
    if file.is_dir() {
        return Ok(());
    }
    repository::check_inside(dir, file, "name it with --env-file")
}

/// Reads a file, and returns the same bytes on every call. The files are loaded several times, but
/// a pipe can be read only once.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    static KNOWN: Mutex<BTreeMap<PathBuf, Vec<u8>>> = Mutex::new(BTreeMap::new());
    let mut known = KNOWN.lock();
    let key = shoal_tree::normal(&std::path::absolute(path)?);
    let bytes = known.get(&key).cloned().map_or_else(|| read_anew(path), Ok)?;
    known.insert(key, bytes.clone());
    Ok(bytes)
}

/// Reads a file. If it is too large, reads just enough to reject it.
fn read_anew(path: &Path) -> io::Result<Vec<u8>> {
    let source: Box<dyn Read> = match path.to_str() {
        Some("-") => Box::new(io::stdin()),
        _ => Box::new(std::fs::File::open(path)?),
    };
    let mut bytes = Vec::new();
    source.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}
