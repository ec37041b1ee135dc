//! `shoal user …` and `shoal token …`

use super::alert::TableArgs;
use clap::{Args, Subcommand};
use shoal_wire::v1::identity::Role;

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum UserCommand {
    /// Print a single-use invitation link for a new user or, without --role, for another computer
    /// of an existing user
    Invite(InviteArgs),
    /// Add a user for people or CI jobs that log in through an OpenID Connect provider
    Add(AddUserArgs),
    /// Log this computer in to a cluster, and make it the current context
    Login(LoginArgs),
    /// Log this computer out, and remove its context
    Logout,
    /// Grant a user or a token a role in stacks, with host names and ports
    Grant {
        /// A user or a token
        name: String,
        #[command(flatten)]
        grant: GrantArgs,
    },
    /// Revoke a role, stacks, host names or ports from a user or a token
    Revoke {
        /// A user or a token
        name: String,
        #[command(flatten)]
        grant: GrantArgs,
    },
    /// List the users, or the grants and logins of one
    #[command(visible_alias = "list")]
    Ls {
        /// A user or a token
        name: Option<String>,
        #[command(flatten)]
        table: TableArgs,
    },
    /// Remove users, and close their open connections
    #[command(visible_alias = "remove")]
    Rm {
        #[arg(required = true, value_name = "USER")]
        names: Vec<String>,
        /// Keep the user, and revoke only the login with this ID, such as that of a lost computer
        #[arg(long, value_name = "ID")]
        login: Option<String>,
    },
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum TokenCommand {
    /// Print a new token for a CI job or a script
    Create {
        name: String,
        #[command(flatten)]
        grant: GrantArgs,
        /// Lifetime of the token: at most 366d (default 90d)
        #[arg(long, value_name = "DURATION")]
        expires: Option<String>,
    },
    /// List the tokens
    #[command(visible_alias = "list")]
    Ls(TableArgs),
    /// Remove tokens, and close their open connections
    #[command(visible_alias = "remove")]
    Rm {
        #[arg(required = true, value_name = "TOKEN")]
        names: Vec<String>,
    },
}

// One grant.
#[derive(Debug, Args)]
pub(crate) struct GrantArgs {
    /// viewer (reads state and logs), deployer (also changes its stacks and runs commands in them)
    /// or admin (equivalent to root)
    #[arg(long)]
    pub(crate) role: Option<Role>,
    /// A stack's name, a prefix such as 'shop*', or '*' for all
    #[arg(long = "stack", value_name = "STACK")]
    pub(crate) stacks: Vec<String>,
    /// A host name that the stacks' routes may claim, or '*.DOMAIN' for all below a domain
    #[arg(long = "hostname", value_name = "NAME")]
    pub(crate) hosts: Vec<String>,
    /// A port that the stacks may publish: 8080, 9000-9100 or 53/udp
    #[arg(long = "port", value_name = "PORT")]
    pub(crate) ports: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct InviteArgs {
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) grant: GrantArgs,
    /// Time after which the new user loses all access, such as 30d (default: never)
    #[arg(long, value_name = "DURATION", requires = "role")]
    pub(crate) expires: Option<String>,
    /// How long the link works: at most 7d (default 1d)
    #[arg(long, value_name = "DURATION")]
    pub(crate) valid: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct LoginArgs {
    /// The link of an invitation, or the address that `user add` prints; `-` reads it from standard
    /// input
    pub(crate) link: String,
    /// The name of the new context (default: the cluster's host name)
    #[arg(long, value_name = "CONTEXT")]
    pub(crate) name: Option<String>,
    /// Reach the cluster here, instead of at the address in the link
    #[arg(long, value_name = "HOST[:PORT]")]
    pub(crate) address: Option<String>,
    #[command(flatten)]
    pub(crate) through: ProviderLoginArgs,
}

// A login without an invitation.
#[derive(Debug, Default, PartialEq, Args)]
pub(crate) struct ProviderLoginArgs {
    /// The provider at which you have your account, if the cluster has several
    #[arg(long, conflicts_with = "ci")]
    pub(crate) provider: Option<String>,
    /// Log a CI job in, with the token in $SHOAL_ID_TOKEN or that of GitHub Actions
    #[arg(long)]
    pub(crate) ci: bool,
    /// The user to log in as, if several match
    #[arg(long = "as", value_name = "USER")]
    pub(crate) user: Option<String>,
    /// Print the session's token for $SHOAL_TOKEN, and store no context
    #[arg(long, conflicts_with = "name")]
    pub(crate) print_token: bool,
}

#[derive(Debug, Args)]
pub(crate) struct AddUserArgs {
    pub(crate) name: String,
    /// The provider that authenticates the user, from `access provider ls`
    #[arg(long)]
    pub(crate) provider: String,
    /// The user's ID at the provider; the error of a refused login shows it
    #[arg(long, required_unless_present = "claims")]
    pub(crate) subject: Option<String>,
    /// A claim that the token must have, such as groups=shop or repository_id=123
    #[arg(long = "claim", value_name = "NAME=VALUE")]
    pub(crate) claims: Vec<String>,
    #[command(flatten)]
    pub(crate) grant: GrantArgs,
    /// How long each login lasts (default: 12h for people, 30m for jobs)
    #[arg(long, value_name = "DURATION")]
    pub(crate) session: Option<String>,
    /// Time after which the user loses all access, such as 30d (default: never)
    #[arg(long, value_name = "DURATION")]
    pub(crate) expires: Option<String>,
}
