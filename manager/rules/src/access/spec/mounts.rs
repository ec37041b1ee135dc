//! Checks that a deployer mounts no host path, with any type of mount.

use super::check::Check;
use shoal_model::access::allowance::{Allowed, bind_path};
use shoal_model::spec::mount::{MountOptions, Submounts, is_tmpfs_flag};
use shoal_model::spec::{Mount, MountKind};
use shoal_model::stack::PREVIEW_LABEL;
use shoal_model::storage::uploaded_mount::PATH_LABEL;
use shoal_model::volume::sharing;

const FIELD: &str = "Mounts";

/// The mount propagations that a deployer may set. With any other, mounts pass between the
/// container and its node.
const PROPAGATIONS: [&str; 3] = ["", "private", "rprivate"];

impl Check<'_> {
    /// Checks a mount of `service`.
    pub(super) fn mount(&mut self, mount: &Mount, service: &str) {
        // The runtime confines a target to the container and a subpath to its volume, even with
        // symbolic links.
        let Mount { kind, target: _, read_only, options } = mount;
        let MountOptions { subpath, submounts, tmpfs_flags, create_source: _, consistency: _ } =
            options;
        for flag in tmpfs_flags.iter().filter(|flag| !is_tmpfs_flag(flag) || *flag == "dev") {
            self.admins_only(true, FIELD, format_args!("give a tmpfs the option `{flag}`"));
        }
        match kind {
            MountKind::Tmpfs { size_bytes: _, mode: _ } => {}
            MountKind::Bind { source, propagation } => {
                let is_private = PROPAGATIONS.contains(&propagation.as_str());
                let what = format_args!("set the propagation `{propagation}` on a bind mount");
                self.admins_only(!is_private, FIELD, what);
                self.admins_only(!subpath.is_empty(), FIELD, "give a bind a subpath");
                let only_reads = match submounts {
                    Submounts::Included | Submounts::Excluded | Submounts::ReadOnly => *read_only,
                    Submounts::Writable => false,
                };
                self.bind(source, only_reads);
            }
            MountKind::Volume { name, driver, options, labels, no_copy: _ } => {
                let what = format_args!("use the volume driver `{driver}`");
                self.admins_only(!sharing::is_local_driver(driver), FIELD, what);
                let what = "set a volume's driver options, which can mount any path or disk";
                self.admins_only(!options.is_empty(), FIELD, what);
                let harmless = [sharing::LABEL, PREVIEW_LABEL, PATH_LABEL];
                self.labels("Mounts.VolumeOptions.Labels", labels, None, &harmless);
                if !name.is_empty() {
                    self.mounted_volume(name, service);
                }
            }
        }
    }

    fn bind(&mut self, source: &str, read_only: bool) {
        let Some(path) = bind_path(source) else {
            let what =
                format_args!("bind `{source}`: use an absolute path without `..` or a placeholder");
            return self.admins_only(true, FIELD, what);
        };
        if self.allowed.contains(&&Allowed::Bind { path: path.clone(), read_only: false }) {
            return;
        }
        let access = if read_only { "read" } else { "write" };
        let problem = format!("the stack may not {access} the host path `{path}`");
        self.require_allowed(&Allowed::Bind { path, read_only }, FIELD, problem);
    }
}
