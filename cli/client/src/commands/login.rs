//! `shoal user login` and `logout`: manage the contexts that connect to a cluster's access port.

use crate::args::GlobalFlags;
use crate::args::user::{LoginArgs, ProviderLoginArgs};
use crate::client::Client;
use crate::commands::context::{check_free, forget, warn_of_variable};
use crate::commands::print;
use crate::connection::access_port::PortAccess;
use crate::connection::context::{self, Context};
use crate::connection::dial::{Dialer, Endpoint};
use crate::connection::{choice, config, current_context, default_endpoint, tls};
use crate::error::{CliError, Result};
use crate::render::identities;
use crate::wait::retry;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use shoal_model::Timestamp;
use shoal_model::primitives::error::{chain, printable};
use shoal_transport::ca::site::client_certificate;
use shoal_transport::files::pem;
use shoal_transport::login_text::{Link, pin_of_token};
use shoal_wire::v1::ErrorCode;
use shoal_wire::v1::identity::{LOG_OUT, LoginKind, REDEEM_INVITATION, Redemption, WHOAMI};
use shoal_wire::v1::port::SHOW;
use std::time::SystemTime;

const NAME_CHARS_MAX: usize = 64;

pub(super) async fn login(args: LoginArgs) -> Result<()> {
    let link = read_link(&args)?;
    let (Some(pin), Some(invitation)) = (link.pin.clone(), link.invitation.clone()) else {
        return through_provider(&link, &args).await;
    };
    if args.through != ProviderLoginArgs::default() {
        let text = "an invitation needs no provider: leave out `--provider`, `--ci`, `--as` and `--print-token`";
        return Err(CliError::Usage(text.to_owned()));
    }
    let name = context_name(&link, args.name.as_deref()).await?;
    let own = client_certificate(Timestamp::from(SystemTime::now()));
    let own =
        own.map_err(|err| CliError::Refused(format!("failed to generate a key: {}", chain(&err))))?;
    // An invitation can be used only once, so check that the settings are writable before using it.
    let directory = context::dir("tls", &name);
    std::fs::create_dir_all(&directory).map_err(CliError::file("write", &directory))?;
    let device = nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned();
    let redemption = Redemption { invitation, certificate: STANDARD.encode(&own.der), device };
    let client = stranger(&link)?;
    let me = retry(&client, || client.v1(&REDEEM_INVITATION, &[]).body(&redemption).send()).await?;
    let mut context = Context::new(&name, &endpoint(&link, PortAccess::Pinned(pin)))?;
    let [_, certificate_file, key_file] = tls::FILES;
    context.files.insert(certificate_file, pem("CERTIFICATE", &own.der).into_bytes());
    context.files.insert(key_file, pem("PRIVATE KEY", &own.key_der.0).into_bytes());
    save(context, &name).await?;
    print(&identities::caller(&me))?;
    eprintln!("Docker's client can use this login too: docker --context {name} stack ls");
    Ok(())
}

async fn through_provider(link: &Link, args: &LoginArgs) -> Result<()> {
    let name = if args.through.print_token {
        None
    } else {
        Some(context_name(link, args.name.as_deref()).await?)
    };
    let session = super::provider_login::session(&stranger(link)?, link, &args.through).await?;
    // Require the token to contain a certificate pin, which must match the link's pin if there is
    // one. The token may be stored in a CI variable, and its pin then decides which server gets the
    // job's requests.
    let pin = pin_of_token(&session.token);
    if pin.is_none() || link.pin.as_deref().is_some_and(|own| Some(own) != pin) {
        return Err(CliError::refused("the login response contains no token for this cluster"));
    }
    eprintln!(
        "This session of `{}` expires {}.",
        printable(&session.name, NAME_CHARS_MAX),
        identities::expiry(Some(&session.expires_at))
    );
    let Some(name) = name else { return print(&format!("{}\n", session.token)) };
    save(Context::new(&name, &endpoint(link, PortAccess::Token(session.token)))?, &name).await
}

/// Parses the link or address on the command line, and applies `--address` to it.
fn read_link(args: &LoginArgs) -> Result<Link> {
    let mut text = args.link.clone();
    if text == "-" {
        text.clear();
        std::io::stdin().read_line(&mut text).map_err(CliError::io("read standard input"))?;
    }
    // Don't quote the text in the error, because it may contain most of a secret.
    let expected = "this is not a complete link: expected shoal://HOST:PORT/… as `shoal user invite` prints \
         it";
    let mut link = Link::parse(&text).ok_or_else(|| CliError::Usage(expected.to_owned()))?;
    if let Some(address) = &args.address {
        let invalid = || crate::spec::parse::invalid("--address", address, "expected HOST[:PORT]");
        link.authority = Link::parse(address).ok_or_else(invalid)?.authority;
    }
    Ok(link)
}

/// An unauthenticated client of the access port that `link` names.
pub(super) fn stranger(link: &Link) -> Result<Client> {
    let access = link.pin.clone().map_or(PortAccess::Public, PortAccess::Pinned);
    Ok(Client::untrusted(Dialer::new(&endpoint(link, access))?))
}

/// Chooses the name for a login's context. It may replace an existing context that has a session
/// token, or a certificate that no longer works.
pub(super) async fn context_name(link: &Link, wanted: Option<&str>) -> Result<String> {
    let host = link.authority.rsplit_once(':').map_or("", |(host, _)| host);
    let usual = || host.replace(':', "-").trim_matches(['[', ']', '-']).to_owned();
    let name = wanted.map_or_else(usual, str::to_owned);
    if !context::exists(&name) {
        return check_free(&name).map(|()| name);
    }
    let old = Context::load(&name)?.endpoint();
    let why = match &old.port {
        Some(PortAccess::Token(_)) => return Ok(name),
        Some(_) => match Client::untrusted(Dialer::new(&old)?).v1(&WHOAMI, &[]).send().await {
            Err(error) if error.code() == Some(ErrorCode::Unauthenticated) => return Ok(name),
            Err(_) => "exists already".to_owned(),
            Ok(me) => format!("is logged in as `{}`", printable(&me.name, NAME_CHARS_MAX)),
        },
        None => "exists already".to_owned(),
    };
    Err(CliError::Refused(format!(
        "the context `{name}` {why}: choose another name with `--name`, or remove it with `shoal \
         context rm --force {name}`"
    )))
}

/// A context for the port at the link's address.
pub(super) fn endpoint(link: &Link, access: PortAccess) -> Endpoint {
    Endpoint { host: format!("tcp://{}", link.authority), tls: None, port: Some(access) }
}

/// Stores a login as the current context. Its first request fetches the root CA certificate, for
/// Docker's client, and the list of the other managers.
pub(super) async fn save(mut context: Context, name: &str) -> Result<()> {
    context.meta["Metadata"]["Description"] = "A login, made by `shoal user login`".into();
    context::remove(name)?;
    context.save_as(name)?;
    choice::choose(name)?;
    eprintln!("Logged in. The current context is now `{name}`.");
    warn_of_variable();
    let client = Client::of_context(name)?.of_cluster();
    let port = retry(&client, || client.v1(&SHOW, &[]).send()).await?;
    let [root_file, ..] = tls::FILES;
    config::write_private(&context::certificates(name).join(root_file), port.root.as_bytes())
}

pub(super) async fn logout(flags: &GlobalFlags) -> Result<()> {
    let name = current_context(flags);
    if name == context::DEFAULT && default_endpoint(flags).port.is_some() {
        return end_session(&Client::new(flags)?.of_cluster()).await;
    }
    if name == context::DEFAULT || Context::load(&name)?.endpoint().port.is_none() {
        return Err(CliError::Refused(format!(
            "the context `{name}` was not created by a login: choose another from `shoal context \
             ls` with `--context`"
        )));
    }
    match Client::new(flags)?.of_cluster().v1(&LOG_OUT, &[]).send().await {
        Err(error) if error.code() != Some(ErrorCode::Unauthenticated) => {
            return Err(CliError::Refused(format!(
                "{}\nThe login still works. `shoal context rm --force {name}` only deletes its key here.",
                chain(&error)
            )));
        }
        _ => forget(&name)?,
    }
    eprintln!("Logged out, and removed the context `{name}`.");
    Ok(())
}

/// Ends the session in `SHOAL_TOKEN`. If the variable contains a long-lived token, that token stays
/// valid, because many jobs may share it.
async fn end_session(client: &Client) -> Result<()> {
    if client.v1(&WHOAMI, &[]).send().await?.login != Some(LoginKind::Session) {
        return Err(CliError::refused(
            "SHOAL_TOKEN holds an access token, not a session: an admin can revoke it with `shoal \
             token rm`",
        ));
    }
    client.v1(&LOG_OUT, &[]).send().await
}
