//! Tests which variables the cluster stores, which ones a fresh clone receives, and which ones are
//! never revealed.

use super::*;
use crate::{Input, Supply, convert, edited, load_with};
use shoal_wire::v1::stack::StackBasis;
use shoal_wire::v1::variables::{StackVariables, StoredVariable};
use std::io;
use std::path::Path;

const FILE: &str = "\
# The shop.
services:
  web:
    image: shop:${TAG:-1}
    env_file: web.env
    environment: ['URL=pg://pg:${PW}@db', 'PAID=${LICENCE:+yes}']
    secrets: [key, cert]
  debug: {image: x, profiles: [debug], command: '${OTHER}'}
secrets:
  key: {content: 'key=${KEY:-none}'}
  cert: {file: cert.pem}
";
const LAPTOP: [(&str, &str); 3] = [
    (".env", "PW=pw1\nKEY=hush1\nOTHER=hush2\nUNUSED=hush3\nLICENCE=hush4\n"),
    ("web.env", "MODE=fast\n"),
    ("cert.pem", "hush5"),
];

#[test]
fn a_fresh_clone_gets_the_same_services_and_no_value_that_they_lack() {
    let (first, cluster) = first_deployment(&[]);
    assert!(!format!("{cluster:?}").contains("hush"), "{cluster:?}");
    let (again, taken) = deploy(FILE, &[], &[], &cluster).unwrap();
    assert_eq!(again.services[0].spec, first.services[0].spec);
    assert!(again.secrets.iter().all(|secret| secret.spec.as_ref().unwrap().data.is_none()));
    assert!(taken.differences.is_empty() && taken.request.values.is_empty(), "{taken:?}");
}

#[test]
fn only_the_lines_of_the_env_file_use_its_own_project_name_also_for_a_fresh_clone() {
    let file = "services: {a: {image: '${COMPOSE_PROJECT_NAME}:${TAG}', env_file: a.env}}";
    let laptop = [
        (".env", "COMPOSE_PROJECT_NAME=basic\nTAG=${COMPOSE_PROJECT_NAME}-1\n"),
        ("a.env", "STACK=${COMPOSE_PROJECT_NAME}\nVERSION=${TAG}\n"),
    ];
    let (first, cluster) = first_deployment_of(file, &laptop, &[]);
    assert_eq!(first.services[0].image(), "s:basic-1");
    for files in [&laptop[..], &[]] {
        let (again, taken) = deploy(file, files, &[], &cluster).unwrap();
        assert_eq!(again.services[0].spec, first.services[0].spec);
        assert!(taken.differences.is_empty(), "{taken:?}");
    }
}

#[test]
fn the_template_has_no_values_and_gives_the_same_services() {
    let (first, cluster) = first_deployment(&[("TAG", "abc")]);
    let template = deploy(FILE, &[], &[("TAG", "abc")], &cluster).unwrap().1.request.template;
    assert!(template.starts_with("# The shop.") && template.contains("pg:${PW}@db"), "{template}");
    assert!(!template.contains("pw1") && !template.contains("fast"), "{template}");
    let (again, ..) = edited(&template, "s", &StackBasis::default(), &cluster).unwrap();
    assert_eq!(again.services[0].spec, first.services[0].spec);
}

#[test]
fn a_local_file_that_differs_is_named_and_the_environment_is_not() {
    let (_, cluster) = first_deployment(&[]);
    let old = [(".env", "PW=pw0"), ("web.env", "GONE=1")];
    let (_, taken) = deploy(FILE, &old, &[], &cluster).unwrap();
    // `GONE` exists only in the local file, so it is not reported as a difference.
    let expected = r#"{".env": {"PW"}, "web.env": {"MODE"}}"#;
    assert_eq!(format!("{:?}", taken.differences), expected);
    let (_, taken) = deploy(FILE, &LAPTOP, &[("PW", "pw2")], &cluster).unwrap();
    assert!(taken.differences.is_empty() && taken.request.values.is_empty(), "{taken:?}");
}

#[test]
fn a_variable_that_has_lost_its_value_is_an_error() {
    let blank = deploy(FILE, &[(".env", "PW=")], &[], &first_deployment(&[]).1);
    assert!(blank.unwrap_err().to_string().contains("now empty in .env"));
    let (_, cluster) = first_deployment(&[("PW", "of-ci")]);
    for environment in [&[][..], &[("PW", "")][..]] {
        let error = deploy(FILE, &[], environment, &cluster).unwrap_err().to_string();
        assert!(error.contains("PW had a value"), "{error}");
    }
}

#[test]
fn a_stored_variable_opens_no_secret_and_nothing_of_this_computer() {
    let (_, mut cluster) = first_deployment(&[]);
    for (name, value) in [("FILE", "/etc/shadow"), ("NAME", "TOKEN")] {
        let key = VariableKey { file: String::new(), name: name.into() };
        cluster.variables.push(StoredVariable {
            key,
            value: Some(value.into()),
            ..Default::default()
        });
    }
    for (service, rest, problem) in [
        ("command: '${KEY:-x}'", "", "only secrets use"),
        ("environment: [KEY]", "", "only secrets use"),
        ("configs: [c]", "configs: {c: {environment: KEY}}", "only secrets use"),
        ("secrets: [new]", "secrets: {new: {content: 'a${KEY}'}}", "only secrets use"),
        ("env_file: '${FILE}'", "", "must not determine"),
        ("environment: ['${NAME}']", "", "must not determine"),
        ("configs: [c]", "configs: {c: {environment: '${NAME}'}}", "must not determine"),
    ] {
        let file = format!("services: {{a: {{image: x, {service}}}}}\n{rest}");
        let error = deploy(&file, &[], &[("TOKEN", "own")], &cluster).unwrap_err().to_string();
        assert!(error.contains(problem), "{file}\n{error}");
    }
}

#[test]
fn a_secret_keeps_the_places_of_its_variables_without_a_value() {
    let file = "secrets: {url: {content: '${URL:-pg://${PW}@db};${MORE}'}}";
    let (_, taken) = deploy(file, &LAPTOP, &[], &StackVariables::default()).unwrap();
    let pieces = taken.request.secrets["s_url"].iter().map(|piece| {
        (
            piece.variable.as_ref().map_or(&piece.text, |key| &key.name).as_str(),
            piece.default_pieces,
        )
    });
    let expected = [("URL", 3), ("pg://", 0), ("PW", 0), ("@db", 0), (";", 0), ("MORE", 0)];
    assert_eq!(Vec::from_iter(pieces), expected);
}

#[test]
fn the_usual_env_file_stays_private_when_another_takes_its_place() {
    let input = Input {
        dir: "/app".into(),
        files: &["compose.yaml".into()],
        env_files: &[".env.staging".into()],
        target_env_files: &[],
        profiles: &[],
        variables: BTreeMap::new(),
        interpolate: true,
        read: &|_| Ok(b"services: {}".to_vec()),
        check_link: &|_, _| Ok(()),
    };
    let private = crate::load(&input).unwrap().private_files();
    assert!(private.contains(Path::new("/app/.env")), "{private:?}");
}

/// Deploys the test file for the first time. Returns the stack, and the variables that the cluster
/// reports afterwards.
fn first_deployment(environment: &[(&str, &str)]) -> (Stack, StackVariables) {
    first_deployment_of(FILE, &LAPTOP, environment)
}

fn first_deployment_of(
    file: &str,
    others: &[(&str, &str)],
    environment: &[(&str, &str)],
) -> (Stack, StackVariables) {
    let mut cluster = StackVariables { available: true, ..Default::default() };
    let (stack, Taken { request, .. }) = deploy(file, others, environment, &cluster).unwrap();
    let stored = |TakenVariable { key, value }| StoredVariable { key, value, ..Default::default() };
    cluster.variables = request.values.into_iter().map(stored).collect();
    cluster.files = request.files;
    cluster.current = Some(request.fillings);
    cluster.secrets = stack.secrets.iter().map(|secret| secret.name.clone()).collect();
    (stack, cluster)
}

fn deploy(
    file: &str,
    others: &[(&str, &str)],
    environment: &[(&str, &str)],
    stored: &StackVariables,
) -> Result<(Stack, Taken)> {
    let disk: Vec<_> = others.iter().copied().chain([("compose.yaml", file)]).collect();
    let read = |path: &Path| -> io::Result<Vec<u8>> {
        let found = disk.iter().find(|(name, _)| path.ends_with(name));
        found.map(|(_, text)| text.as_bytes().to_vec()).ok_or(io::ErrorKind::NotFound.into())
    };
    let input = Input {
        dir: "/app".into(),
        files: &["compose.yaml".into()],
        env_files: &[],
        target_env_files: &[],
        profiles: &[],
        variables: environment.iter().map(|it| (it.0.to_owned(), it.1.to_owned())).collect(),
        interpolate: true,
        read: &read,
        check_link: &|_, _| Ok(()),
    };
    let project = load_with(&input, Supply { stack: Some("s"), ..Supply::of(stored) })?;
    let stack = convert(&project, "s", &StackBasis::default(), true)?;
    let taken = project.taken(&stack)?;
    Ok((stack, taken))
}
