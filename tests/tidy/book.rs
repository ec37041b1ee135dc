//! Checks that the documentation's links resolve, that the book lists all of its pages, and that it
//! describes the current version.

use crate::root;
use std::path::{Path, PathBuf};

#[test]
fn every_link_leads_to_a_file_and_a_heading() {
    let (mut broken, mut count) = (Vec::new(), 0);
    let book = root().join("docs").canonicalize().unwrap();
    for page in files(&root().canonicalize().unwrap(), "md") {
        for link in links(&page).iter().filter(|link| !link.contains("://")) {
            count += 1;
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            let fault = match target.canonicalize() {
                Err(_) => "no such file",
                Ok(target) if page.starts_with(&book) && !target.starts_with(&book) => {
                    "the rendered book does not have that file; name its path without a link"
                }
                Ok(target)
                    if !anchor.is_empty() && !anchors(&target).iter().any(|it| it == anchor) =>
                {
                    "no such heading"
                }
                Ok(_) => continue,
            };
            broken.push(format!("{}: {link}: {fault}", page.display()));
        }
    }
    assert!(count > 200, "only {count} links were found");
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn every_page_is_in_the_table_of_contents() {
    let book = root().join("docs");
    let summary = book.join("SUMMARY.md");
    let listed: Vec<_> = links(&summary).iter().map(|link| book.join(link)).collect();
    let mut missing = files(&book, "md");
    missing.retain(|page| *page != summary && !listed.contains(page));
    assert!(missing.is_empty(), "not in docs/SUMMARY.md: {missing:#?}");
}

#[test]
fn every_kind_of_condition_has_an_entry_that_says_what_to_do() {
    let page = std::fs::read_to_string(root().join("docs/reference/conditions.md")).unwrap();
    for kind in shoal_model::monitoring::condition::ConditionKind::ALL {
        let heading = format!("`{}`\n", kind.as_str());
        let entry = page.split("\n### ").find(|entry| entry.starts_with(&heading));
        assert!(entry.is_some_and(|entry| entry.contains("**What to do:**")), "{heading}");
    }
}

#[test]
fn every_page_that_the_code_names_exists() {
    let mut missing = Vec::new();
    for file in files(&root(), "rs") {
        for word in std::fs::read_to_string(&file).unwrap().split([' ', '\n', '`', '(']) {
            if let Some((page, _)) = word.split_once(".md").filter(|_| word.starts_with("docs/"))
                && !root().join(format!("{page}.md")).exists()
            {
                missing.push(format!("{}: {word}", file.display()));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

/// A reader who has no old version should not have to read about one.
#[test]
fn only_the_pages_on_upgrades_speak_of_old_versions() {
    const ALLOWED: [&str; 3] =
        ["guides/upgrades.md", "reference/stability.md", "explanations/formats.md"];
    let releases = releases();
    assert!(releases.len() >= 2, "only {releases:?} were found");
    let mut pages = files(&root().join("docs"), "md");
    pages.retain(|page| !ALLOWED.iter().any(|allowed| page.ends_with(allowed)));
    let mut found = Vec::new();
    for page in pages {
        // The measurements name the version that was measured, which must be the newest.
        let releases = &releases[usize::from(page.ends_with("reference/measurements.md"))..];
        for line in prose(&page).lines() {
            if releases.iter().any(|release| names_version(line, release)) {
                found.push(format!("{}: {line}", page.display()));
            }
        }
    }
    assert!(found.is_empty(), "say this in one of {ALLOWED:?}, or leave it out: {found:#?}");
}

#[test]
fn a_version_is_told_from_an_address() {
    assert!(names_version("It was made by 0.1.0.", "0.1.0"));
    assert!(names_version("since v0.1.0, it", "0.1.0"));
    assert!(!names_version("10.1.0.0/24 and 10.0.1.0", "0.1.0"));
}

/// The versions that have a section in the changelog.
fn releases() -> Vec<String> {
    let changelog = prose(&root().join("CHANGELOG.md"));
    let titles = changelog.lines().filter_map(|line| line.strip_prefix("## ")?.split(' ').next());
    titles.filter(|title| title.starts_with(char::is_numeric)).map(str::to_owned).collect()
}

fn names_version(line: &str, version: &str) -> bool {
    line.split(|character: char| !character.is_ascii_digit() && character != '.')
        .any(|number| number.trim_matches('.') == version)
}

fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap().flatten() {
        let path = entry.path();
        let name = entry.file_name();
        if path.is_dir()
            && name != "target"
            && name != "node_modules"
            && !name.to_string_lossy().starts_with('.')
        {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|it| it == extension) {
            found.push(path);
        }
    }
    found
}

/// A page without its blocks of code.
fn prose(page: &Path) -> String {
    std::fs::read_to_string(page).unwrap().split("```").step_by(2).collect()
}

fn links(page: &Path) -> Vec<String> {
    let target = |rest: &str| Some(rest.split_once(')')?.0.to_owned());
    prose(page).split("](").skip(1).filter_map(target).collect()
}

/// The ids that GitHub and mdBook give to the headings.
fn anchors(page: &Path) -> Vec<String> {
    let id = |heading: &str| {
        let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        words
            .chars()
            .filter(|character| character.is_alphanumeric() || "-_".contains(*character))
            .collect()
    };
    prose(page).lines().filter(|line| line.starts_with('#')).map(id).collect()
}
