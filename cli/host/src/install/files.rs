//! The files of an installation, and where they go. A package and `shoal install` have the same
//! ones.

use clap_complete::Shell;
use shoal_atomic_file::Durability;
use shoal_client::server::{CliError, LOCAL_BINARY, PACKAGE_BINARY, Result};
use std::path::{Path, PathBuf};

macro_rules! packaging {
    ($name:literal) => {
        include_str!(concat!("../../../../packaging/", $name))
    };
}

/// The systemd units: each one's path below the prefix, and its content.
const UNITS: [(&str, &str); 2] = [
    ("lib/systemd/system/shoal-containers.service", packaging!("shoal-containers.service")),
    ("lib/systemd/system/shoal.service", packaging!("shoal.service")),
];
const NETWORKD: [(&str, &str); 3] = [
    ("lib/systemd/network/05-shoal.network", packaging!("05-shoal.network")),
    ("lib/systemd/network/05-shoal.link", packaging!("05-shoal.link")),
    ("lib/systemd/networkd.conf.d/shoal.conf", packaging!("networkd.conf")),
];

/// A file to install, with its expected content.
pub(super) struct File {
    pub(super) path: PathBuf,
    content: Vec<u8>,
}

impl File {
    pub(super) fn is_current(&self) -> bool {
        std::fs::read(&self.path).is_ok_and(|found| found == self.content)
    }

    pub(super) fn write(&self, mode: u32, durability: Durability) -> Result<()> {
        std::fs::create_dir_all(self.path.parent().unwrap_or(&self.path))
            .and_then(|()| shoal_atomic_file::replace(&self.path, &self.content, mode, durability))
            .map_err(CliError::file("write", &self.path))
    }
}

/// The directories of one kind of installation.
pub(super) struct Layout {
    prefix: PathBuf,
    /// The command by which the systemd units run the binary.
    command: &'static str,
    network_manager: PathBuf,
    zsh: &'static str,
}

impl Layout {
    pub(super) fn local() -> Self {
        Self {
            prefix: "/usr/local".into(),
            command: LOCAL_BINARY,
            // NetworkManager does not look in /usr/local.
            network_manager: "/etc/NetworkManager".into(),
            zsh: "share/zsh/site-functions/_shoal",
        }
    }

    pub(super) fn package(root: &Path) -> Self {
        Self {
            prefix: root.join("usr"),
            command: PACKAGE_BINARY,
            network_manager: root.join("usr/lib/NetworkManager"),
            zsh: "share/zsh/vendor-completions/_shoal",
        }
    }

    pub(super) fn binary_path(&self) -> PathBuf {
        self.prefix.join("bin/shoal")
    }

    pub(super) fn binary(&self, source: &Path) -> Result<File> {
        let content = std::fs::read(source).map_err(CliError::file("read", source))?;
        Ok(File { path: self.binary_path(), content })
    }

    pub(super) fn units(&self) -> Vec<File> {
        UNITS.map(|(path, text)| self.file(self.prefix.join(path), text)).into()
    }

    /// Returns the files that stop systemd-networkd and NetworkManager from managing Shoal's
    /// network interfaces.
    pub(super) fn network_settings(&self) -> Vec<File> {
        let mut files =
            Vec::from(NETWORKD.map(|(path, text)| self.file(self.prefix.join(path), text)));
        let path = self.network_manager.join("conf.d/shoal.conf");
        files.push(self.file(path, packaging!("network-manager.conf")));
        files
    }

    fn file(&self, path: PathBuf, text: &str) -> File {
        File { path, content: text.replace(LOCAL_BINARY, self.command).into() }
    }

    /// Completions and manual pages.
    pub(super) fn help(&self, grammar: clap::Command) -> Result<Vec<File>> {
        let mut root = grammar.disable_help_subcommand(true);
        root.build();
        let mut files = Vec::new();
        self.add_manuals(&root, &mut files)?;
        for (shell, path) in self.completions() {
            let mut content = Vec::new();
            clap_complete::generate(shell, &mut root, "shoal", &mut content);
            files.push(File { path, content });
        }
        Ok(files)
    }

    /// Returns the installed completions and manual pages, of any version.
    pub(super) fn installed_help(&self) -> Vec<PathBuf> {
        let is_ours =
            |name: &str| name == "shoal.1" || (name.starts_with("shoal-") && name.ends_with(".1"));
        let manuals = std::fs::read_dir(self.manuals()).into_iter().flatten().flatten();
        let manuals = manuals.filter(|entry| entry.file_name().to_str().is_some_and(is_ours));
        let completions = self.completions().map(|(_, path)| path);
        manuals.map(|entry| entry.path()).chain(completions).filter(|it| it.exists()).collect()
    }

    fn completions(&self) -> [(Shell, PathBuf); 3] {
        [
            (Shell::Bash, self.prefix.join("share/bash-completion/completions/shoal")),
            (Shell::Fish, self.prefix.join("share/fish/vendor_completions.d/shoal.fish")),
            (Shell::Zsh, self.prefix.join(self.zsh)),
        ]
    }

    fn manuals(&self) -> PathBuf {
        self.prefix.join("share/man/man1")
    }

    fn add_manuals(&self, command: &clap::Command, files: &mut Vec<File>) -> Result<()> {
        let source = concat!("Shoal ", env!("CARGO_PKG_VERSION"));
        let page = clap_mangen::Man::new(command.clone()).source(source);
        let mut content = Vec::new();
        page.render(&mut content).map_err(CliError::io("render a manual page"))?;
        files.push(File { path: self.manuals().join(page.get_filename()), content });
        let mut visible = command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set());
        visible.try_for_each(|inner| self.add_manuals(inner, files))
    }
}

pub(super) fn remove(path: &Path) -> Result<()> {
    std::fs::remove_file(path).map_err(CliError::file("remove", path))
}
