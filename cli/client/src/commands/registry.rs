//! Credentials for registries, where `docker` keeps them too: `~/.docker/config.json`.

use crate::args::image::{LoginArgs, LogoutArgs};
use crate::client::{AuthConfig, Client};
use crate::commands::print;
use crate::connection::config::{self, ConfigFile};
use crate::error::{CliError, Result};
use crate::json::text;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};
use shoal_model::image::reference::{Reference, registry_of_server};
use std::ffi::OsStr;
use std::io::{IsTerminal, Read, Write};
use std::process::{Command, Stdio};

/// The key for Docker's own registry in the file.
const DOCKER_HUB: &str = "https://index.docker.io/v1/";
/// A helper's reply for an unknown registry.
const HELPER_KNOWS_NOTHING: &str = "credentials not found";
/// The user name with which a helper returns an identity token.
const HELPER_TOKEN_USER: &str = "<token>";
const KEYCHAIN_HELPER: &str = "osxkeychain";

impl ConfigFile {
    fn auths(&mut self) -> Result<&mut Map<String, Value>> {
        let auths = self.content.entry("auths").or_insert_with(|| json!({}));
        let path = self.path.display();
        let text = format!("`auths` in `{path}` is not an object: fix the file");
        auths.as_object_mut().ok_or(CliError::Usage(text))
    }

    /// Returns the name of the credential helper that is configured for `server`, if any.
    fn helper(&self, server: &str) -> Option<&str> {
        let own = self.content.get("credHelpers").and_then(|all| all.get(server));
        own.or_else(|| self.content.get("credsStore"))?.as_str().filter(|name| !name.is_empty())
    }

    /// Chooses the macOS keychain if its credential helper is in `path`, as Docker's client does.
    /// Settings that already configure credentials are left unchanged, because the keychain would
    /// shadow those credentials.
    fn prefer_keychain(&mut self, path: &OsStr) {
        let is_used = |key: &str| {
            self.content.get(key).is_some_and(|value| *value != json!({}) && *value != json!(""))
        };
        let program = format!("docker-credential-{KEYCHAIN_HELPER}");
        if !["auths", "credsStore", "credHelpers"].into_iter().any(is_used)
            && std::env::split_paths(path)
                .any(|dir| dir.is_absolute() && dir.join(&program).is_file())
        {
            self.content.insert("credsStore".to_owned(), KEYCHAIN_HELPER.into());
        }
    }

    fn find(&self, server: &str) -> Result<Option<AuthConfig>> {
        let found = AuthConfig { serveraddress: server.to_owned(), ..AuthConfig::default() };
        if let Some(helper) = self.helper(server) {
            let Some(answer) = run_helper(helper, "get", server)? else { return Ok(None) };
            let answer: Value = serde_json::from_str(&answer).map_err(|_| {
                CliError::Usage(format!(
                    "the output of `docker-credential-{helper} get` is not JSON"
                ))
            })?;
            let [username, secret] =
                ["Username", "Secret"].map(|key| text(&answer[key]).to_owned());
            return Ok(Some(match username.as_str() {
                HELPER_TOKEN_USER => AuthConfig { identitytoken: secret, ..found },
                _ => AuthConfig { username, password: secret, ..found },
            }));
        }
        // Older Docker versions wrote the address as a URL.
        let names = [server.to_owned(), format!("https://{server}"), format!("http://{server}")];
        let auths = self.content.get("auths");
        let entry = names.iter().find_map(|name| auths?.get(name));
        if let Some(token) =
            entry.map(|entry| text(&entry["identitytoken"])).filter(|token| !token.is_empty())
        {
            return Ok(Some(AuthConfig { identitytoken: token.to_owned(), ..found }));
        }
        let Some(auth) = entry.and_then(|entry| entry.get("auth")).and_then(Value::as_str) else {
            return Ok(None);
        };
        let decoded = STANDARD.decode(auth).ok();
        let decoded = decoded.and_then(|bytes| String::from_utf8(bytes).ok());
        let pair = decoded.as_deref().and_then(|text| text.split_once(':'));
        let (username, password) = pair.ok_or_else(|| {
            let path = self.path.display();
            let way_out = format!("log in again with `shoal login {server}`");
            CliError::Usage(format!(
                "the credentials for `{server}` in `{path}` are damaged: {way_out}"
            ))
        })?;
        Ok(Some(AuthConfig {
            username: username.to_owned(),
            password: password.to_owned(),
            ..found
        }))
    }
}

/// Runs `docker-credential-NAME`, a program that the user has named. `None`: it does not know the
/// registry.
fn run_helper(name: &str, action: &str, input: &str) -> Result<Option<String>> {
    let program = format!("docker-credential-{name}");
    let failed = || CliError::io(format!("run `{program} {action}`"));
    let mut child = Command::new(&program)
        .arg(action)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(|err| match err.kind() {
            // The helper may be missing because uninstalling Docker Desktop leaves its helper
            // setting behind.
            std::io::ErrorKind::NotFound => CliError::Refused(format!(
                "`{program}` keeps your credentials for registries, but is not on the PATH: install \
                 it, or remove `{name}` from `credsStore` and `credHelpers` in `{}`",
                config::dir().join("config.json").display()
            )),
            _ => failed()(err),
        })?;
    // A helper may respond without reading its input.
    let written = child.stdin.take().map(|mut stdin| stdin.write_all(input.as_bytes()));
    if let Some(Err(err)) = written
        && err.kind() != std::io::ErrorKind::BrokenPipe
    {
        return Err(failed()(err));
    }
    let output = child.wait_with_output().map_err(failed())?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() {
        if stdout.contains(HELPER_KNOWS_NOTHING) {
            return Ok(None);
        }
        return Err(failed()(std::io::Error::other(stdout.trim().to_owned())));
    }
    Ok(Some(stdout.into_owned()))
}

/// The name of an image's registry as it appears in the credentials file.
fn server_of(image: &str) -> String {
    server_name(Reference::parse(image).as_ref().ok().map(Reference::registry))
}

fn server_name(given: Option<&str>) -> String {
    given.and_then(registry_of_server).unwrap_or(DOCKER_HUB).to_owned()
}

/// The user's credentials for the registry of an image, if there are any.
pub(crate) fn credentials(image: &str) -> Result<Option<AuthConfig>> {
    ConfigFile::load()?.find(&server_of(image))
}

/// All credentials that can be read, by server.
pub(crate) fn all() -> Result<std::collections::BTreeMap<String, AuthConfig>> {
    let file = ConfigFile::load()?;
    let maps = ["auths", "credHelpers"].into_iter().filter_map(|key| file.content.get(key));
    let found = maps.flat_map(crate::json::fields).filter_map(|(server, _)| {
        let found = file.find(server).inspect_err(|err| eprintln!("WARNING: {err}"));
        Some((server.clone(), found.ok()??))
    });
    Ok(found.collect())
}

/// Returns all credentials as a Docker config that needs no credential helper, or `None` if there
/// are none.
pub(crate) fn exported() -> Result<Option<Value>> {
    let mut auths = Map::new();
    for (server, found) in all()? {
        let mut entry =
            json!({"auth": STANDARD.encode([found.username, found.password].join(":"))});
        if !found.identitytoken.is_empty() {
            entry["identitytoken"] = found.identitytoken.into();
        }
        auths.insert(server, entry);
    }
    Ok((!auths.is_empty()).then(|| json!({"auths": auths})))
}

fn read_line(prompt: &str) -> Result<String> {
    eprint!("{prompt}");
    let mut line = String::new();
    let read = std::io::stdin().read_line(&mut line);
    read.map_err(CliError::io("read standard input"))?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

fn password(args: &LoginArgs) -> Result<String> {
    if let Some(password) = &args.password {
        eprintln!("WARNING! Using --password via the CLI is insecure. Use --password-stdin.");
        return Ok(password.clone());
    }
    if args.password_stdin {
        let mut text = String::new();
        let read = std::io::stdin().read_to_string(&mut text);
        read.map_err(CliError::io("read standard input"))?;
        return Ok(text.trim_end_matches(['\r', '\n']).to_owned());
    }
    if !std::io::stdin().is_terminal() {
        let text = "cannot ask for a password without a terminal: use --password-stdin";
        return Err(CliError::Usage(text.to_owned()));
    }
    let _silent = Silence::begin()?;
    let password = read_line("Password: ")?;
    eprintln!();
    Ok(password)
}

/// Disables terminal echo until dropped.
struct Silence(nix::sys::termios::Termios);

impl Silence {
    fn begin() -> Result<Self> {
        use nix::sys::termios::{LocalFlags, SetArg, tcgetattr, tcsetattr};
        let failed = |errno: nix::errno::Errno| CliError::io("hide the password")(errno.into());
        let before = tcgetattr(std::io::stdin()).map_err(failed)?;
        let mut silent = before.clone();
        silent.local_flags.remove(LocalFlags::ECHO);
        tcsetattr(std::io::stdin(), SetArg::TCSANOW, &silent).map_err(failed)?;
        Ok(Self(before))
    }
}

impl Drop for Silence {
    fn drop(&mut self) {
        use nix::sys::termios::{SetArg, tcsetattr};
        if let Err(errno) = tcsetattr(std::io::stdin(), SetArg::TCSANOW, &self.0) {
            eprintln!("shoal: failed to restore terminal echo: {errno}");
        }
    }
}

pub(crate) async fn login(client: &Client, args: LoginArgs) -> Result<()> {
    let server = server_name(args.server.as_deref());
    let mut file = ConfigFile::load()?;
    let username = match &args.username {
        Some(username) => username.clone(),
        None if args.password_stdin => {
            return Err(CliError::Usage("--password-stdin needs --username".to_owned()));
        }
        None => read_line("Username: ")?,
    };
    let password = password(&args)?;
    let body = AuthConfig {
        username: username.clone(),
        password: password.clone(),
        serveraddress: server.clone(),
        ..AuthConfig::default()
    };
    client.post(&["auth"]).body(&body).send().await?;
    file.prefer_keychain(&std::env::var_os("PATH").unwrap_or_default());
    let entry = if let Some(helper) = file.helper(&server) {
        let secret = json!({ "ServerURL": server, "Username": username, "Secret": password });
        run_helper(helper, "store", &secret.to_string())?;
        json!({})
    } else {
        eprintln!("WARNING! Your password is stored unencrypted in `{}`.", file.path.display());
        json!({ "auth": STANDARD.encode(format!("{username}:{password}")) })
    };
    file.auths()?.insert(server, entry);
    file.save()?;
    print("Login Succeeded\n")
}

pub(crate) fn logout(args: LogoutArgs) -> Result<()> {
    let server = server_name(args.server.as_deref());
    let mut file = ConfigFile::load()?;
    let erased = file.helper(&server).map(|helper| run_helper(helper, "erase", &server));
    let erased = erased.transpose()?.flatten().is_some();
    if file.auths()?.remove(&server).is_none() && !erased {
        return print(&format!("Not logged in to {server}\n"));
    }
    file.save()?;
    print(&format!("Removing login credentials for {server}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keychain_is_chosen_only_if_it_is_there_and_hides_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let helper = |settings: &str| {
            let content = serde_json::from_str(settings).unwrap();
            let mut file = ConfigFile { path: dir.path().join("config.json"), content };
            file.prefer_keychain(dir.path().as_os_str());
            file.helper(DOCKER_HUB).map(str::to_owned)
        };
        assert_eq!(helper("{}"), None);
        std::fs::write(dir.path().join("docker-credential-osxkeychain"), "").unwrap();
        assert_eq!(helper(r#"{"auths": {}}"#).as_deref(), Some("osxkeychain"));
        assert_eq!(helper(r#"{"credsStore": "desktop"}"#).as_deref(), Some("desktop"));
        assert_eq!(helper(r#"{"auths": {"example.org": {"auth": "YTpi"}}}"#), None);
    }

    #[test]
    fn a_missing_helper_is_named_with_the_way_out() {
        let said = run_helper("not-installed", "get", DOCKER_HUB).unwrap_err().to_string();
        assert!(said.contains("remove `not-installed` from `credsStore`"), "{said}");
    }
}
