//! Users, tokens, their grants and their logins. See docs/reference/identities.md.

use super::endpoint::{Endpoint, Method};
use crate::define::with_schema::{objects, words};
use std::collections::BTreeMap;

pub const USERS: Endpoint<Vec<Identity>> =
    Endpoint::new(Method::Get, "/users", "Lists all identities except tokens, by name.");

pub const USER: Endpoint<Identity> =
    Endpoint::new(Method::Get, "/users/{name}", "Shows an identity of any kind.");

pub const INVITE: Endpoint<Invitation, (), NewInvitation> = Endpoint::new(
    Method::Post,
    "/users/{name}/invitation",
    "Creates a single-use invitation link. With grants, it creates the user. Without grants, it \
     replaces the user's previous link.",
)
.status(201);

pub const GRANT: Endpoint<Identity, (), Grant> =
    Endpoint::new(Method::Post, "/users/{name}/grant", "Adds a grant to an identity of any kind.");

pub const REVOKE: Endpoint<Identity, (), Revocation> = Endpoint::new(
    Method::Post,
    "/users/{name}/revoke",
    "Revokes grants, or parts of them, from an identity of any kind.",
);

pub const REMOVE_USER: Endpoint<(), RemoveUserQuery> = Endpoint::new(
    Method::Delete,
    "/users/{name}",
    "Removes an identity of any kind with all its logins, or only one login.",
);

pub const TOKENS: Endpoint<Vec<Identity>> =
    Endpoint::new(Method::Get, "/access-tokens", "Lists the tokens by name, without their values.");

pub const CREATE_TOKEN: Endpoint<CreatedToken, (), NewAccessToken> = Endpoint::new(
    Method::Post,
    "/access-tokens/{name}",
    "Creates a token. Only this response contains its value.",
)
.status(201);

pub const REMOVE_TOKEN: Endpoint =
    Endpoint::new(Method::Delete, "/access-tokens/{name}", "Removes a token.");

pub const WHOAMI: Endpoint<Whoami> =
    Endpoint::new(Method::Get, "/whoami", "Shows who the caller is, and its grants.");

pub const LOG_OUT: Endpoint =
    Endpoint::new(Method::Post, "/logout", "Revokes the certificate or session of the caller.");

pub const REDEEM_INVITATION: Endpoint<Whoami, (), Redemption> = Endpoint::new(
    Method::Post,
    "/login/invitation",
    "Exchanges an invitation for the right to log in with a certificate. The request is \
     idempotent.",
);

pub const BROWSER_LINK: Endpoint<BrowserLink> = Endpoint::new(
    Method::Post,
    "/browser-links",
    "Creates a link that logs one browser in as the caller, within two minutes.",
)
.status(201);

pub const REDEEM_LINK: Endpoint<Session, (), LinkCode> = Endpoint::new(
    Method::Post,
    "/login/link",
    "Exchanges the code of a browser's link for a session of at most twelve hours.",
);

words! {
    /// A `viewer` sees state and logs. A `deployer` changes its stacks and runs commands in their
    /// tasks. An `admin` is root.
    #[schemars(rename = "GrantRole")]
    pub enum Role {
        Viewer = "viewer",
        Deployer = "deployer",
        Admin = "admin",
    }

    /// A `person` logs in with invitations, and an `oidc` user through an OpenID Connect provider.
    pub enum IdentityKind {
        Person = "person",
        Token = "token",
        Oidc = "oidc",
    }

    /// The kind of a credential. An `invitation` and a `link` are credentials that have not been
    /// redeemed yet.
    pub enum LoginKind {
        Certificate = "certificate",
        Token = "token",
        Session = "session",
        Invitation = "invitation",
        Link = "link",
    }
}

objects! {
    /// A role in some stacks.
    pub struct Grant {
        role: Role,
        /// Names, or prefixes that end in `*`. An admin has none.
        stacks: Vec<String>,
        /// The host names that the stacks' routes may claim. `*.example.com` stands for all names
        /// below that domain.
        hosts: Vec<String>,
        /// The ports that the stacks may publish, such as `8080`, `9000-9100` or `53/udp`.
        ports: Vec<String>,
    }

    /// Selects what to revoke from the grants that match this role and these stacks. If hosts or
    /// ports are given, only those are revoked.
    pub struct Revocation {
        /// Null matches any role.
        role: Option<Role>,
        /// An empty list matches any stacks.
        stacks: Vec<String>,
        hosts: Vec<String>,
        ports: Vec<String>,
    }

    /// A user or a token.
    pub struct Identity {
        name: String,
        kind: IdentityKind,
        grants: Vec<Grant>,
        created_at: String,
        expires_at: Option<String>,
        /// Its credentials that have not expired, the oldest first.
        logins: Vec<Login>,
    }
    omitempty {
        /// For the kind `oidc`: the claims that the provider's token must have.
        claims: BTreeMap<String, String>,
    }

    /// One credential of an identity.
    pub struct Login {
        #[serde(rename = "ID")]
        id: String,
        kind: LoginKind,
        created_at: String,
        expires_at: Option<String>,
        /// The user's subject, as reported by the provider.
        subject: Option<String>,
        /// The name of the computer that has the certificate, as reported by its client.
        device: Option<String>,
    }

    /// An invitation to create.
    pub struct NewInvitation {
        /// The grants of a new user. Empty for an existing user.
        grants: Vec<Grant>,
        /// When a new user expires. The default is never.
        expires_seconds: Option<u64>,
        /// How long the link is valid. The default is one day, and the maximum is seven days.
        valid_seconds: Option<u64>,
    }

    /// An invitation that was made.
    pub struct Invitation {
        /// For `shoal user login`. Only this response contains it.
        link: String,
        expires_at: Option<String>,
    }

    /// A token to create.
    pub struct NewAccessToken {
        grants: Vec<Grant>,
        /// The token's lifetime. The default is 90 days, and the maximum is 366 days.
        expires_seconds: Option<u64>,
    }

    /// A token that was created.
    pub struct CreatedToken {
        /// For `SHOAL_TOKEN`, or for the header `Authorization: Bearer`.
        token: String,
        /// For `SHOAL_HOST`.
        host: String,
        expires_at: Option<String>,
    }

    /// The caller.
    pub struct Whoami {
        name: String,
        /// Whether the caller may do everything.
        admin: bool,
        grants: Vec<Grant>,
        /// Null on a daemon's own sockets, where everybody is root.
        login: Option<LoginKind>,
        /// The user's subject, as reported by the provider.
        subject: Option<String>,
        expires_at: Option<String>,
    }

    /// An invitation, and the certificate that it is exchanged for.
    pub struct Redemption {
        /// The last part of the link.
        invitation: String,
        /// The client's own certificate, as DER in Base64. It may be signed by its own key.
        certificate: String,
        /// The name of the computer, for admins.
        device: String,
    }

    /// A link for a browser.
    pub struct BrowserLink {
        #[serde(rename = "URL")]
        url: String,
    }

    /// The code in a browser login link: the part after `#code=`.
    pub struct LinkCode {
        code: String,
    }

    /// A browser's login.
    pub struct Session {
        /// For the header `Authorization: Bearer`.
        token: String,
        name: String,
        expires_at: Option<String>,
    }

    /// Selects whether to remove a whole user or only one login.
    #[serde(deny_unknown_fields)]
    pub struct RemoveUserQuery {
        /// Only the login with this id.
        #[serde(rename = "login")]
        login: Option<String>,
    }
}
