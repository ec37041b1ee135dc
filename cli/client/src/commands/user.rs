//! `shoal user …`, `shoal token …` and `shoal whoami`.

use crate::args::FormatArgs;
use crate::args::alert::TableArgs;
use crate::args::user::{AddUserArgs, GrantArgs, InviteArgs, TokenCommand, UserCommand};
use crate::client::{Client, protocol};
use crate::commands::{for_each, print, print_objects};
use crate::error::{CliError, Result};
use crate::render::identities;
use crate::render::list::ListStyle;
use crate::spec::parse;
use crate::wait::retry;
use shoal_model::access::oidc::SUBJECT;
use shoal_wire::v1::ErrorCode;
use shoal_wire::v1::identity::{
    CREATE_TOKEN, GRANT, Grant, INVITE, Identity, NewAccessToken, NewInvitation, REMOVE_TOKEN,
    REMOVE_USER, REVOKE, RemoveUserQuery, Revocation, Role, TOKENS, USER, USERS, WHOAMI,
};
use shoal_wire::v1::provider::{ADD_PROVIDER_USER, NewProviderUser, ProviderType};
use shoal_wire::v1::stack::{DeploymentState, STACKS};
use std::collections::BTreeMap;

pub(super) async fn dispatch(client: &Client, command: UserCommand) -> Result<()> {
    match command {
        UserCommand::Invite(args) => invite(client, args).await,
        UserCommand::Add(args) => add(client, args).await,
        UserCommand::Grant { name, grant } => {
            let grant = required_grant(grant)?;
            show_grants(&client.v1(&GRANT, &[&name]).body(&grant).send().await?)
        }
        UserCommand::Revoke { name, grant: GrantArgs { role, stacks, hosts, ports } } => {
            let revocation = Revocation { role, stacks, hosts, ports };
            if revocation == Revocation::default() {
                let text =
                    "specify what to revoke: add `--role`, `--stack`, `--hostname` or `--port`";
                return Err(CliError::Usage(text.to_owned()));
            }
            let was_admin = is_admin(client, &name).await;
            let after = client.v1(&REVOKE, &[&name]).body(&revocation).send().await?;
            if was_admin && !has_admin_role(&after) {
                warn_of_what_stays(&name);
            }
            show_grants(&after)
        }
        UserCommand::Ls { name: None, table } => print(&identities::users(
            &client.v1(&USERS, &[]).send().await?,
            &style(&table, "Name"),
        )?),
        UserCommand::Ls { name: Some(name), table } => {
            let found = client.v1(&USER, &[&name]).send().await?;
            print(&identities::details(&found, &style(&table, "ID"))?)
        }
        UserCommand::Rm { names, login } => {
            let query = RemoveUserQuery { login };
            for_each(&names, async |name| {
                let (was_admin, deploying) =
                    tokio::join!(is_admin(client, name), stacks_being_deployed(client, name));
                client.v1(&REMOVE_USER, &[name]).query(&query).send().await?;
                if was_admin {
                    warn_of_what_stays(name);
                }
                if query.login.is_none() {
                    warn_of_deployments(name, was_admin, &deploying);
                }
                print(&format!("{}\n", query.login.as_deref().unwrap_or(name)))
            })
            .await
        }
        UserCommand::Login(_) | UserCommand::Logout => {
            Err(CliError::Usage("this command makes a connection of its own".to_owned()))
        }
    }
}

pub(super) async fn token(client: &Client, command: TokenCommand) -> Result<()> {
    match command {
        TokenCommand::Create { name, grant, expires } => {
            let expires_seconds = seconds("--expires", expires.as_deref())?;
            let new = NewAccessToken { grants: vec![required_grant(grant)?], expires_seconds };
            let made = client.v1(&CREATE_TOKEN, &[&name]).body(&new).send().await?;
            eprintln!(
                "The token `{name}` expires {}, and is not shown again. Set SHOAL_HOST={}, and SHOAL_TOKEN to:",
                identities::expiry(made.expires_at.as_deref()),
                made.host
            );
            print(&(made.token + "\n"))
        }
        TokenCommand::Ls(table) => {
            let all = client.v1(&TOKENS, &[]).send().await?;
            print(&identities::tokens(&all, &style(&table, "Name"))?)
        }
        TokenCommand::Rm { names } => {
            for_each(&names, async |name| {
                let (was_admin, deploying) =
                    tokio::join!(is_admin(client, name), stacks_being_deployed(client, name));
                client.v1(&REMOVE_TOKEN, &[name]).send().await?;
                if was_admin {
                    warn_of_what_stays(name);
                }
                warn_of_deployments(name, was_admin, &deploying);
                print(&format!("{name}\n"))
            })
            .await
        }
    }
}

/// Whether the user `name` is an admin. A failed lookup gives `false`, and the caller's next
/// request reports the error.
async fn is_admin(client: &Client, name: &str) -> bool {
    client.v1(&USER, &[name]).send().await.is_ok_and(|found| has_admin_role(&found))
}

fn has_admin_role(identity: &Identity) -> bool {
    identity.grants.iter().any(|grant| grant.role == Role::Admin)
}

fn warn_of_what_stays(admin: &str) {
    eprintln!(
        "WARNING: everything that `{admin}` created as an admin remains valid: users, tokens, \
         grants, providers, and logins from invitations that were used. To review its actions, \
         run `shoal audit --user {admin}`."
    );
}

/// Returns the stacks that have an unfinished deployment by `author`. Errors are ignored, and left
/// for the next request to report.
async fn stacks_being_deployed(client: &Client, author: &str) -> Vec<String> {
    let stacks = client.v1(&STACKS, &[]).send().await.unwrap_or_default();
    let unfinished = stacks.into_iter().filter(|stack| {
        stack.current.author.as_deref() == Some(author)
            && matches!(
                stack.current.state,
                DeploymentState::Preparing | DeploymentState::Releasing
            )
    });
    unfinished.map(|stack| stack.name).collect()
}

/// Warns about the unfinished deployments of `author`. The leader checks a deployer's rights again
/// before it releases each service, but an admin's deployment continues unchecked.
fn warn_of_deployments(author: &str, was_admin: bool, stacks: &[String]) {
    for stack in stacks {
        let outlook = if was_admin {
            format!("It continues, unless you stop it with `shoal stack abort {stack}`.")
        } else {
            format!(
                "Services that are still waiting in that deployment will not get the new version. \
                 `shoal stack wait {stack}` shows how it ends."
            )
        };
        eprintln!(
            "WARNING: a deployment of stack `{stack}` by `{author}` has not ended. {outlook}"
        );
    }
}

pub(super) async fn whoami(client: &Client, format: &FormatArgs) -> Result<()> {
    let me = client.v1(&WHOAMI, &[]).send().await?;
    match format.format.as_deref() {
        None => print(&identities::caller(&me)),
        Some("json") => print(&(serde_json::to_string(&me).map_err(protocol)? + "\n")),
        Some(_) => print_objects(&[me], format),
    }
}

async fn add(client: &Client, args: AddUserArgs) -> Result<()> {
    let new = NewProviderUser {
        claims: claims(args.subject.as_deref(), &args.claims)?,
        grants: vec![required_grant(args.grant)?],
        session_seconds: seconds("--session", args.session.as_deref())?,
        expires_seconds: seconds("--expires", args.expires.as_deref())?,
        name: args.name,
    };
    let added = client.v1(&ADD_PROVIDER_USER, &[&args.provider]).body(&new).send().await?;
    let name = &new.name;
    match added.r#type {
        ProviderType::People => eprintln!("Added `{name}`. Give `shoal user login` this address:"),
        ProviderType::GitHub => eprintln!("Added `{name}`. Give its jobs this address:"),
        ProviderType::GitLab | ProviderType::Ci => eprintln!(
            "Added `{name}`. The tokens of its jobs need the audience {}\nGive the jobs this address:",
            added.audience
        ),
    }
    print(&format!("{}\n", added.address))
}

/// A duplicate claim is rejected, because dropping either value would grant more access than was
/// requested.
fn claims(subject: Option<&str>, pairs: &[String]) -> Result<BTreeMap<String, String>> {
    let mut claims = BTreeMap::from_iter(subject.map(|text| (SUBJECT.to_owned(), text.to_owned())));
    for pair in pairs {
        let invalid = |problem| parse::invalid("--claim", pair, problem);
        let (name, value) = pair.split_once('=').ok_or_else(|| invalid("expected NAME=VALUE"))?;
        if claims.insert(name.to_owned(), value.to_owned()).is_some() {
            return Err(invalid("this claim has a value already: add a user for each value"));
        }
    }
    Ok(claims)
}

async fn invite(client: &Client, args: InviteArgs) -> Result<()> {
    let InviteArgs { name, grant, expires, valid } = args;
    let GrantArgs { role, stacks, hosts, ports } = &grant;
    let is_new = role.is_some() || [stacks, hosts, ports].iter().any(|list| !list.is_empty());
    let new = NewInvitation {
        grants: if is_new { vec![required_grant(grant)?] } else { Vec::new() },
        expires_seconds: seconds("--expires", expires.as_deref())?,
        valid_seconds: seconds("--valid", valid.as_deref())?,
    };
    let made = client.v1(&INVITE, &[&name]).body(&new).send().await?;
    eprintln!(
        "Send this link to `{name}` privately, for `shoal user login LINK`. It works once, and expires {}:",
        identities::expiry(made.expires_at.as_deref())
    );
    print(&(made.link + "\n"))
}

/// The grant that the flags describe.
pub(super) fn required_grant(GrantArgs { role, stacks, hosts, ports }: GrantArgs) -> Result<Grant> {
    let missing =
        || CliError::Usage("a grant needs `--role`: viewer, deployer or admin".to_owned());
    Ok(Grant { role: role.ok_or_else(missing)?, stacks, hosts, ports })
}

fn seconds(flag: &str, text: Option<&str>) -> Result<Option<u64>> {
    text.map(|text| Ok(parse::lifetime(flag, text)?.as_secs())).transpose()
}

fn show_grants(identity: &Identity) -> Result<()> {
    print(&format!("{}: {}\n", identity.name, identities::grants(&identity.grants, "; ")))
}

fn style<'a>(args: &'a TableArgs, id: &'static str) -> ListStyle<'a> {
    ListStyle { format: args.format.as_deref(), quiet: args.quiet.then_some(id) }
}

/// Warns about existing users and tokens after a cluster was reverted to an earlier state. Access
/// that had been revoked may be valid again.
pub(super) async fn warn_of_old_logins(client: &Client) {
    let mut names = Vec::new();
    for list in [&USERS, &TOKENS] {
        match retry(client, || client.v1(list, &[]).send()).await {
            Ok(all) => names.extend(all.into_iter().map(|found| found.name)),
            // An older cluster does not support users, so there is nothing to list.
            Err(error)
                if error.is_not_found() || error.code() == Some(ErrorCode::FailedPrecondition) => {}
            Err(_) => names.push("(the list could not be read)".to_owned()),
        }
    }
    if !names.is_empty() {
        eprintln!(
            "WARNING: users, tokens and grants are as they were in the restored state, so any \
             that were removed since then are valid again: {}\nCheck `shoal user ls` and `shoal \
             token ls`. To block all logins in the meantime, run `shoal access close`.",
            names.join(", ")
        );
    }
}
