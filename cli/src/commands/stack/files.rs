//! Gives the user's files and variables to the conversion.

use crate::args::stack::{ConfigArgs, FileFlags};
use crate::commands::print;
use crate::compose::{self, FILE_BYTES_MAX, Input, Stack};
use crate::error::{CliError, Result};
use std::io::{self, Read};
use std::path::Path;

/// What `config` calls the stack while it checks the files.
const UNNAMED: &str = "stack";

pub(super) fn stack(flags: &FileFlags, name: &str) -> Result<Stack> {
    let mut input = input(flags)?;
    input.variables.entry("COMPOSE_PROJECT_NAME".to_owned()).or_insert_with(|| name.to_owned());
    let project = compose::load(&input)?;
    warn(&project.warnings);
    compose::convert(&project, name, true)
}

pub(crate) fn config(args: &ConfigArgs) -> Result<()> {
    let project =
        compose::load(&Input { interpolate: !args.skip_interpolation, ..input(&args.files)? })?;
    warn(&project.warnings);
    if !args.skip_interpolation {
        compose::convert(&project, UNNAMED, false)?;
    }
    print(&project.to_yaml())
}

fn warn(warnings: &[String]) {
    warnings.iter().for_each(|warning| eprintln!("WARNING: {warning}"));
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
    })
}

/// Of a file that is too large, just enough to refuse it.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    let source: Box<dyn Read> = match path.to_str() {
        Some("-") => Box::new(io::stdin()),
        _ => Box::new(std::fs::File::open(path)?),
    };
    let mut bytes = Vec::new();
    source.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}
