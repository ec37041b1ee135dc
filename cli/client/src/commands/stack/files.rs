//! Gives the user's files and variables to the conversion.

use super::objects::warn;
use crate::args::stack::{ConfigArgs, FileFlags};
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::repository;
use shoal_compose::{self as compose, FILE_BYTES_MAX, Input, PROJECT_NAME, Stack};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// The stack name that `config` uses while it checks the files.
const UNNAMED: &str = "stack";

/// The stack, its resolved file without the data of secrets, and the files outside of its folder that were read because
/// the Compose files name them.
pub(super) fn stack(flags: &FileFlags, name: &str) -> Result<(Stack, String, BTreeSet<PathBuf>)> {
    let seen = RefCell::new(BTreeSet::new());
    let read_and_note =
        |path: &Path| read(path).inspect(|_| seen.borrow_mut().extend([real(path)]));
    let mut input = Input { read: &read_and_note, ..input(flags)? };
    input.variables.entry(PROJECT_NAME.to_owned()).or_insert_with(|| name.to_owned());
    let project = compose::load(&input)?;
    let stack = compose::convert(&project, name, true);
    project.warnings().iter().for_each(warn);
    let stack = stack?;
    let first = input.dir.join(flags.compose_file.first().cloned().unwrap_or_default());
    let folder = real(&first.with_file_name(""));
    let named: Vec<_> =
        flags.compose_file.iter().chain(&flags.env_file).map(|it| real(it)).collect();
    let mut foreign = seen.take();
    foreign.retain(|path| !path.starts_with(&folder) && !named.contains(path));
    Ok((stack, project.to_yaml_without_secrets(), foreign))
}

fn real(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

pub(crate) fn config(args: &ConfigArgs) -> Result<()> {
    // The files may be loaded twice, but a pipe can be read only once.
    let known = RefCell::new(BTreeMap::<PathBuf, Vec<u8>>::new());
    let read_once = |path: &Path| -> io::Result<Vec<u8>> {
        let before = known.borrow().get(path).cloned();
        let bytes = before.map_or_else(|| read(path), Ok)?;
        known.borrow_mut().insert(path.to_owned(), bytes.clone());
        Ok(bytes)
    };
    let mut input =
        Input { interpolate: !args.skip_interpolation, read: &read_once, ..input(&args.files)? };
    let mut project = compose::load(&input)?;
    if let Some(name) = project.implied_name() {
        input.variables.insert(PROJECT_NAME.to_owned(), name);
        project = compose::load(&input)?;
    }
    let converted = (!args.skip_interpolation).then(|| compose::convert(&project, UNNAMED, false));
    project.warnings().iter().for_each(warn);
    converted.transpose()?;
    print(&project.to_yaml()?)
}

fn input(flags: &FileFlags) -> Result<Input<'_>> {
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    Ok(Input {
        dir: std::env::current_dir().map_err(CliError::io("find the working directory"))?,
        files: &flags.compose_file,
        env_files: &flags.env_file,
        profiles: &flags.profile,
        variables: variables.collect(),
        interpolate: true,
        read: &read,
        check_link: &check_link,
    })
}

fn check_link(dir: &Path, file: &Path) -> io::Result<()> {
    // A folder of that name is skipped, wherever it is.
    if file.is_dir() {
        return Ok(());
    }
    repository::check_inside(dir, file, "name it with --env-file")
}

/// Reads a file. If it is too large, reads just enough to reject it.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    let source: Box<dyn Read> = match path.to_str() {
        Some("-") => Box::new(io::stdin()),
        _ => Box::new(std::fs::File::open(path)?),
    };
    let mut bytes = Vec::new();
    source.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}
