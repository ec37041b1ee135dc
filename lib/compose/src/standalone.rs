//! Loads a stack from a single text, without a project directory or access to local files.

use crate::convert::convert;
use crate::error::Result;
use crate::load::{Input, PROJECT_NAME, load_with};
use crate::stack::Stack;
use crate::supply::Supply;
use crate::taken::Taken;
use shoal_wire::v1::stack::StackBasis;
use shoal_wire::v1::variables::StackVariables;
use std::io;
use std::path::{Path, PathBuf};

const FILE_NAME: &str = "compose.yaml";

/// Returns the stack `name`, and its resolved file without secret data. No other files and no
/// variables are available.
///
/// A secret or config without `content` has no data in its spec.
///
/// # Errors
/// As [`convert`]. A relative path that is new to the stack is also an error, as is any other file
/// that the result would depend on.
pub fn standalone(text: &str, name: &str, basis: &StackBasis) -> Result<(Stack, String)> {
    edited(text, name, basis, &StackVariables::default()).map(|(stack, file, _)| (stack, file))
}

/// As [`standalone`], for a text that may use the stored variables and the placeholders of the
/// current version's template.
///
/// # Errors
/// As [`standalone`]. Also fails if a variable no longer has a value.
pub fn edited(
    text: &str,
    name: &str,
    basis: &StackBasis,
    stored: &StackVariables,
) -> Result<(Stack, String, Taken)> {
    let read = |path: &Path| match path.to_str() {
        Some(FILE_NAME) => Ok(text.as_bytes().to_vec()),
        Some(".env") => Err(io::ErrorKind::NotFound.into()),
        _ => Err(io::Error::other(
            "only the Compose file itself is available, so other files can't be read: use \
             `shoal stack deploy`",
        )),
    };
    let files = [FILE_NAME.into()];
    let input = Input {
        dir: PathBuf::new(),
        files: &files,
        env_files: &[],
        target_env_files: &[],
        profiles: &[],
        variables: [(PROJECT_NAME.to_owned(), name.to_owned())].into(),
        interpolate: true,
        read: &read,
        check_link: &|_, _| Ok(()),
    };
    let mut project = load_with(&input, Supply::of(stored))?;
    if project.travels(basis) {
        project.settle_as_before(name, basis);
    }
    let stack = convert(&project, name, basis, true)?;
    let taken = project.taken(&stack)?;
    Ok((stack, project.to_yaml_without_secrets(), taken))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_depends_on_a_directory_or_on_another_file_is_an_error() {
        for (service, problem) in [
            ("volumes: ['./data:/data']", "`./data` is a relative path"),
            ("volumes: ['../../data:/data']", "is a relative path"),
            ("volumes: ['~/data:/data']", "`~/data` is a relative path"),
            ("env_file: /etc/passwd", "other files can't be read"),
            ("env_file: [{path: /etc/passwd, required: false}]", "other files can't be read"),
            ("extends: {file: /etc/passwd, service: b}", "other files can't be read"),
            ("security_opt: ['seccomp=/etc/passwd']", "other files can't be read"),
        ] {
            let text = format!("services: {{a: {{image: x, {service}}}}}");
            let message = standalone(&text, "s", &Default::default()).unwrap_err().to_string();
            assert!(
                message.starts_with("compose.yaml:1") && message.contains(problem),
                "{message}"
            );
        }
    }

    #[test]
    fn an_edit_keeps_the_files_and_the_data_of_the_project() {
        let text = "x-paths: {./new: data}\n\
                    services:\n  a:\n    image: x\n    volumes: ['./www/:/www:ro']\n  \
                    b:\n    image: x\n    volumes: ['./www/up:/up', './new:/new']\n";
        let image = format!("{}:1", shoal_model::storage::uploaded_mount::repository("s", "./www"));
        let mut basis = StackBasis::of_new_stack();
        basis.path_sources = vec![image.clone(), "s_dir-www.up".to_owned()];
        let (stack, file) = standalone(text, "s", &basis).unwrap();
        assert_eq!(file, text);
        assert_eq!(stack.guessed_paths, ["./www"]);
        let specs = stack.services.iter().map(|it| &it.spec.task_template.container_spec);
        let mounts = specs.flat_map(|spec| &spec.mounts);
        assert_eq!(
            Vec::from_iter(mounts.map(|it| (&*it.source, &*it.target, it.read_only))),
            [
                (&*image, "/www", true),
                ("s_dir-www.up", "/www/up", true),
                ("s_dir-www.up", "/up", false),
                ("s_dir-new", "/new", false),
            ]
        );
    }

    #[test]
    fn only_content_gives_data_and_the_resolved_file_converts_again() {
        let text = "services: {a: {build: {target: t}, secrets: [f, e, c], configs: [c]}}\n\
                    secrets: {f: {file: /etc/passwd}, e: {environment: PATH}, c: {content: hush}}\n\
                    configs: {c: {content: a$$b}}";
        let data = |stack: Stack| -> Vec<_> {
            let specs = stack.secrets.into_iter().map(|secret| secret.spec.unwrap());
            specs.map(|it| it.data.map(|data| String::from_utf8(data.0).unwrap())).collect()
        };
        let (stack, file) = standalone(text, "s", &Default::default()).unwrap();
        assert_eq!(data(stack), [Some("hush".into()), None, None, Some("a$b".into())]);
        let (stack, again) = standalone(&file, "s", &Default::default()).unwrap();
        assert_eq!(data(stack), [None, None, None, Some("a$b".into())]);
        assert_eq!(again, file);
    }
}
