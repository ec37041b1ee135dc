//! The guest's instructions, stored as a line-based file in its initramfs.

use anyhow::{Context, Result};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

/// Where the guest finds the plan.
pub(crate) const PATH: &str = "/plan";

/// The programs to run, and their locations.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    /// Directory of the kernel's modules, on the machine's file system.
    pub(crate) modules: PathBuf,
    /// The cases to run. Empty means all.
    pub(crate) names: Vec<String>,
    /// The tests to run in those cases. Empty means all.
    pub(crate) filters: Vec<String>,
    /// The program of each case.
    pub(crate) programs: Vec<(String, PathBuf)>,
}

impl Plan {
    pub(crate) fn to_text(&self) -> String {
        let mut text = format!("modules {}\n", self.modules.display());
        let mut line = |key: &str, value: &str| {
            // Writing to a string does not fail.
            writeln!(text, "{key} {value}").ok();
        };
        for name in &self.names {
            line("case", name);
        }
        for filter in &self.filters {
            line("filter", filter);
        }
        for (name, path) in &self.programs {
            line("program", &format!("{name} {}", path.display()));
        }
        text
    }

    pub(crate) fn read(path: &Path) -> Result<Self> {
        let text = std::fs::read_to_string(path).context("failed to read the plan")?;
        let mut plan = Self::default();
        for line in text.lines() {
            let (key, value) = line.split_once(' ').context("a line without a value")?;
            match key {
                "modules" => plan.modules = value.into(),
                "case" => plan.names.push(value.to_owned()),
                "filter" => plan.filters.push(value.to_owned()),
                "program" => {
                    let (name, path) = value.split_once(' ').context("a program without a path")?;
                    plan.programs.push((name.to_owned(), path.into()));
                }
                other => anyhow::bail!("the plan says `{other}`"),
            }
        }
        Ok(plan)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_survives_its_way_into_the_guest() {
        let plan = Plan {
            modules: "/a b/lib/modules/6.1".into(),
            names: vec!["mesh".to_owned()],
            filters: vec!["some test".to_owned()],
            programs: vec![("mesh".to_owned(), "/a b/mesh-1".into())],
        };
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("plan");
        std::fs::write(&path, plan.to_text()).unwrap();
        assert_eq!(Plan::read(&path).unwrap(), plan);
    }
}
