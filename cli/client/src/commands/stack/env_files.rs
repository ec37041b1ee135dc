//! Asks for confirmation before a build loses an env file, such as `.env.production`, that the
//! running image was built with. Front-end builds read such files, and would succeed without their
//! settings.
//!
//! The final image need not contain the files that its build read. So a release records which env
//! files its builds received, as extra hashes in its list of source hashes. A release made by 0.3.0
//! or earlier has no such record, and its builds received all env files.

use super::builds::DueBuild;
use super::consent;
use super::objects::warn;
use crate::args::stack::DeployArgs;
use crate::error::Result;
use shoal_compose::Stack;
use shoal_model::image::hash::sha256;
use shoal_model::stack::release::STAMP_BYTES;
use shoal_wire::docker::service::Service;
use shoal_wire::v1::stack::StackVersion;
use std::collections::BTreeSet;
use std::path::Path;

/// Maximum number of env files that a release records. The limit leaves space for the source hashes
/// of its images.
const RECORDED_MAX: usize = 16;

/// Returns the hashes that record which env files these builds receive.
pub(super) fn stamps(due: &[DueBuild]) -> BTreeSet<String> {
    let sent = due.iter().flat_map(|build| &build.sources.env_files.sent).take(RECORDED_MAX);
    let has_record = (!due.is_empty()).then(|| stamp(Path::new("")));
    sent.map(|path| stamp(path)).chain(has_record).collect()
}

/// Asks for confirmation if a build would lose an env file. `present` lists the cluster's services.
pub(super) fn confirm(
    due: &[DueBuild],
    stack: &Stack,
    present: &[Service],
    versions: &[StackVersion],
    args: &DeployArgs,
) -> Result<()> {
    let stamps = versions.iter().map(|version| &version.release.stamps);
    let last = stamps.into_iter().rfind(|all| all.contains(&stamp(Path::new(""))));
    let was_sent = |path: &&std::path::PathBuf| last.is_none_or(|all| all.contains(&stamp(path)));
    let runs = |build: &&DueBuild| {
        let mut users =
            stack.services.iter().filter(|it| build.images.iter().any(|own| own == it.image()));
        users.any(|user| present.iter().any(|other| other.spec.name == user.name))
    };
    for build in due.iter().filter(runs) {
        let lost: Vec<_> = build.sources.env_files.withheld.iter().filter(was_sent).collect();
        let Some(first) = lost.first().map(|path| path.display()) else { continue };
        let names = Vec::from_iter(lost.iter().map(|path| format!("`{}`", path.display())));
        let text = format!(
            "the running image {} may have been built with {}. Files that git ignores are no \
             longer sent to builds",
            build.title(),
            names.join(", ")
        );
        let advice = format!(
            "If the build needs the file, add the line `!{first}` to .dockerignore. Otherwise add \
             the line `{first}`."
        );
        if args.wait.plan {
            warn(format!("{text}. {advice}"));
        } else {
            consent::ask(&text, &advice)?;
        }
    }
    Ok(())
}

fn stamp(path: &Path) -> String {
    sha256(format!("env file {}", path.display())).hex()[..STAMP_BYTES].to_owned()
}
