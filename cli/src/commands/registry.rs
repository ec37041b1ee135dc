//! Credentials for registries, where `docker` keeps them too: `~/.docker/config.json`.

use crate::args::image::{LoginArgs, LogoutArgs};
use crate::client::Client;
use crate::commands::print;
use crate::connection::config::ConfigFile;
use crate::error::{CliError, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bollard_stubs::models::AuthConfig;
use serde_json::{Map, Value, json};
use shoal_model::reference::{Reference, registry_of_server};
use std::io::{IsTerminal, Read, Write};
use std::process::{Command, Stdio};

/// The key for Docker's own registry in the file.
const DOCKER_HUB: &str = "https://index.docker.io/v1/";
/// A helper's reply for an unknown registry.
const HELPER_KNOWS_NOTHING: &str = "credentials not found";

impl ConfigFile {
    fn auths(&mut self) -> Result<&mut Map<String, Value>> {
        let auths = self.content.entry("auths").or_insert_with(|| json!({}));
        let path = self.path.display();
        let text = format!("`auths` in `{path}` is not an object: fix the file");
        auths.as_object_mut().ok_or(CliError::Usage(text))
    }

    /// The program that knows the credentials for `server`, if one is set.
    fn helper(&self, server: &str) -> Option<&str> {
        let own = self.content.get("credHelpers").and_then(|all| all.get(server));
        own.or_else(|| self.content.get("credsStore"))?.as_str()
    }

    fn find(&self, server: &str) -> Result<Option<AuthConfig>> {
        let given = |username: String, password: String| AuthConfig {
            username: Some(username),
            password: Some(password),
            serveraddress: Some(server.to_owned()),
        };
        if let Some(helper) = self.helper(server) {
            return Ok(ask_helper(helper, server)?.map(|(user, secret)| given(user, secret)));
        }
        // Docker wrote the address as a URL in times past.
        let names = [server.to_owned(), format!("https://{server}"), format!("http://{server}")];
        let auths = self.content.get("auths");
        let entry = names.iter().find_map(|name| auths?.get(name));
        let Some(auth) = entry.and_then(|entry| entry.get("auth")).and_then(Value::as_str) else {
            return Ok(None);
        };
        let decoded = STANDARD.decode(auth).ok();
        let text = decoded.and_then(|bytes| String::from_utf8(bytes).ok());
        let pair = text.as_deref().and_then(|text| text.split_once(':'));
        let (username, password) = pair.ok_or_else(|| {
            let path = self.path.display();
            let way_out = format!("log in again with `shoal login {server}`");
            CliError::Usage(format!(
                "the credentials for `{server}` in `{path}` are damaged: {way_out}"
            ))
        })?;
        Ok(Some(given(username.to_owned(), password.to_owned())))
    }
}

/// Asks `docker-credential-NAME`, a program that the user has named, for user and secret.
fn ask_helper(name: &str, server: &str) -> Result<Option<(String, String)>> {
    let program = format!("docker-credential-{name}");
    let failed = || CliError::io(format!("ask `{program}` for credentials"));
    let mut child = Command::new(&program)
        .arg("get")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(failed())?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(server.as_bytes()).map_err(failed())?;
    }
    let output = child.wait_with_output().map_err(failed())?;
    let said = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() {
        if said.contains(HELPER_KNOWS_NOTHING) {
            return Ok(None);
        }
        return Err(failed()(std::io::Error::other(said.trim().to_owned())));
    }
    let answer: Value = serde_json::from_str(&said).map_err(|err| failed()(err.into()))?;
    let field = |name: &str| answer[name].as_str().unwrap_or_default().to_owned();
    let (username, secret) = (field("Username"), field("Secret"));
    if username == "<token>" {
        let text = format!(
            "`{program}` has an identity token for `{server}`, which is not supported: log in with a password"
        );
        return Err(CliError::Usage(text));
    }
    Ok(Some((username, secret)))
}

/// As the file calls the registry of an image.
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

/// All credentials as settings that need no helper, if there are any.
pub(crate) fn exported() -> Result<Option<Value>> {
    let mut auths = Map::new();
    for (server, found) in all()? {
        let pair = [found.username, found.password].map(Option::unwrap_or_default).join(":");
        auths.insert(server.clone(), json!({"auth": STANDARD.encode(pair)}));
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
    if let Some(helper) = file.helper(&server) {
        let path = file.path.display();
        let text = format!(
            "`{path}` names the helper `docker-credential-{helper}` for `{server}`, which Shoal \
             only reads from: log in with `docker login`"
        );
        return Err(CliError::Usage(text));
    }
    let username = match &args.username {
        Some(username) => username.clone(),
        None if args.password_stdin => {
            return Err(CliError::Usage("--password-stdin needs --username".to_owned()));
        }
        None => read_line("Username: ")?,
    };
    let password = password(&args)?;
    let body = json!({ "username": username, "password": password, "serveraddress": server });
    client.post(&["auth"]).body(&body).send().await?;
    let auth = STANDARD.encode(format!("{username}:{password}"));
    file.auths()?.insert(server, json!({ "auth": auth }));
    file.save()?;
    eprintln!("WARNING! Your password is stored unencrypted in `{}`.", file.path.display());
    print("Login Succeeded\n")
}

pub(crate) fn logout(args: LogoutArgs) -> Result<()> {
    let server = server_name(args.server.as_deref());
    let mut file = ConfigFile::load()?;
    if file.auths()?.remove(&server).is_none() {
        return print(&format!("Not logged in to {server}\n"));
    }
    file.save()?;
    print(&format!("Removing login credentials for {server}\n"))
}
