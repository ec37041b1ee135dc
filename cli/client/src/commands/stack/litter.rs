//! Identifies the git-ignored files that are not inputs of a build, such as editor and cache files.
//! Any other ignored file, such as `dist`, may be the result of the user's own build step.

use std::path::Path;

/// Patterns for the files that desktops, editors and tools leave in a checkout. `*` matches any
/// text.
const NAMES: &str = ".DS_Store ._* Thumbs.db desktop.ini .idea .vscode *.iml *.swp *.swo *~ *.log \
    __pycache__ .*_cache .tox .venv venv .coverage .nyc_output .eslintcache .direnv";

/// Whether `path` is an editor, cache or similar file that is not a build input. `path` must be a
/// git-ignored path, relative to the build context.
pub(super) fn is_litter(path: &Path, dockerfile: &str) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let fits = |pattern: &str| match pattern.split_once('*') {
        Some((start, end)) => name.starts_with(start) && name.ends_with(end),
        None => name == pattern,
    };
    NAMES.split(' ').any(fits)
        || (path == Path::new("node_modules") && installs_modules(dockerfile))
}

/// Whether a step installs all packages of the project, and not just some tool.
fn installs_modules(dockerfile: &str) -> bool {
    let joined = dockerfile.replace("\\\n", " ");
    let steps = joined.lines().filter_map(|line| line.trim_start().strip_prefix("RUN "));
    steps.flat_map(|step| step.split(['&', ';'])).any(|command| {
        let words = Vec::from_iter(command.split_whitespace().filter(|it| !it.starts_with('-')));
        matches!(words[..], ["npm" | "pnpm" | "yarn" | "bun", "ci" | "install" | "i"])
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_build_may_need_is_no_litter() {
        for (path, dockerfile, expected) in [
            ("app/__pycache__", "", true),
            (".app.py.swp", "", true),
            ("dist", "RUN npm ci", false),
            ("node_modules", "RUN true \\\n && npm ci --omit=dev", true),
            ("node_modules", "RUN npm install -g \\\n pm2", false),
            ("node_modules", "# RUN npm ci", false),
        ] {
            assert_eq!(is_litter(Path::new(path), dockerfile), expected, "{path}: {dockerfile}");
        }
    }
}
