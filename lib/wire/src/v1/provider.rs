//! The providers of OpenID Connect, their users, and logins through them. See
//! docs/reference/single-sign-on.md.

use super::endpoint::{Endpoint, Method};
use super::identity::Grant;
use crate::define::with_schema::{objects, words};
use std::collections::BTreeMap;

pub const PROVIDERS: Endpoint<Vec<Provider>> =
    Endpoint::new(Method::Get, "/providers", "Lists the OpenID Connect providers, by name.");

pub const ADD_PROVIDER: Endpoint<AddedProvider, (), NewProvider> = Endpoint::new(
    Method::Post,
    "/providers",
    "Adds an OpenID Connect provider, once this manager has read its keys. No response contains \
     its secret.",
)
.status(201);

pub const REMOVE_PROVIDER: Endpoint<RemovedProvider, RemoveProviderQuery> =
    Endpoint::new(Method::Delete, "/providers/{name}", "Removes an OpenID Connect provider.");

pub const ADD_PROVIDER_USER: Endpoint<AddedProviderUser, (), NewProviderUser> = Endpoint::new(
    Method::Post,
    "/providers/{name}/users",
    "Adds a user for the people or jobs whose tokens from this provider have certain claims.",
)
.status(201);

pub const LOGIN_PROVIDERS: Endpoint<Vec<LoginProvider>> = Endpoint::new(
    Method::Get,
    "/login/providers",
    "Lists the providers through which people log in.",
);

pub const BEGIN_BROWSER_LOGIN: Endpoint<BrowserLogin, (), LoginChoice> = Endpoint::new(
    Method::Post,
    "/login/browser/begin",
    "Starts a login in a browser. The provider sends the browser back to the dashboard.",
);

pub const FINISH_BROWSER_LOGIN: Endpoint<ProviderSession, (), BrowserReturn> = Endpoint::new(
    Method::Post,
    "/login/browser/finish",
    "Exchanges the authorization code from a browser login for a session.",
);

pub const BEGIN_DEVICE_LOGIN: Endpoint<DeviceLogin, (), LoginChoice> = Endpoint::new(
    Method::Post,
    "/login/device/begin",
    "Starts a device login, which the user confirms at the provider in any browser.",
);

pub const POLL_DEVICE_LOGIN: Endpoint<DeviceProgress, (), DevicePoll> = Endpoint::new(
    Method::Post,
    "/login/device/poll",
    "Asks whether a login has been confirmed, and opens its session if so.",
);

pub const LOG_IN_JOB: Endpoint<ProviderSession, (), JobToken> = Endpoint::new(
    Method::Post,
    "/login/job",
    "Exchanges the token of a CI job for a session, once.",
);

words! {
    /// Whom a provider authenticates: people, or the jobs of GitHub Actions, of GitLab or of
    /// another CI system.
    pub enum ProviderType {
        People = "people",
        GitHub = "github",
        GitLab = "gitlab",
        Ci = "ci",
    }
}

objects! {
    /// A provider to add.
    pub struct NewProvider {
        name: String,
        r#type: ProviderType,
        /// The URL in the claim `iss` of its tokens. The default is that of github.com or
        /// gitlab.com, for those types.
        issuer: Option<String>,
        /// The cluster's id at a provider for people.
        #[serde(rename = "ClientID")]
        client_id: Option<String>,
        client_secret: Option<String>,
        /// The scopes that logins of people request, in addition to `openid`. The default is
        /// `email`.
        scopes: Option<Vec<String>>,
        /// CA certificates in PEM that are trusted for its TLS, in addition to the system's.
        #[serde(rename = "CA")]
        ca: Option<String>,
        /// If a provider with this name, type and issuer exists, replace its settings and keep its
        /// users.
        replace: bool,
    }

    /// A provider that was added.
    pub struct AddedProvider {
        /// The address that a provider for people must allow as a redirect. Null while the access
        /// port is closed.
        #[serde(rename = "RedirectURL")]
        redirect_url: Option<String>,
        warnings: Vec<String>,
    }

    /// The response to removing a provider, with notices for the admin.
    pub struct RemovedProvider {
        warnings: Vec<String>,
    }

    /// An OpenID Connect provider.
    pub struct Provider {
        name: String,
        r#type: ProviderType,
        issuer: String,
        #[serde(rename = "ClientID")]
        client_id: Option<String>,
        has_client_secret: bool,
        scopes: Vec<String>,
        /// Its users, by name.
        users: Vec<ProviderUser>,
    }

    /// A user who logs in through a provider.
    pub struct ProviderUser {
        name: String,
        /// The claims that a token must have, all of them.
        claims: BTreeMap<String, String>,
        /// How long a login lasts.
        session_seconds: u64,
    }

    /// How to remove a provider.
    #[serde(deny_unknown_fields)]
    pub struct RemoveProviderQuery {
        /// Remove the provider's users too, which ends their sessions. Without this, the provider
        /// must have no users.
        #[serde(rename = "force")]
        force: bool,
    }

    /// A user to add.
    pub struct NewProviderUser {
        name: String,
        /// The claims that a token must have, all of them. The subject is the claim `sub`.
        claims: BTreeMap<String, String>,
        grants: Vec<Grant>,
        /// How long a login lasts. The default is 12 hours for people, and 30 minutes for jobs.
        session_seconds: Option<u64>,
        /// When the user expires. The default is never.
        expires_seconds: Option<u64>,
    }

    /// A user who was added.
    pub struct AddedProviderUser {
        /// The type of its provider.
        r#type: ProviderType,
        /// The address to pass to `shoal user login`. It is not secret.
        address: String,
        /// The audience that the token of a job must have.
        audience: String,
    }

    /// A provider, as it is shown to unauthenticated clients.
    pub struct LoginProvider {
        name: String,
    }

    /// The provider with which a login begins.
    pub struct LoginChoice {
        /// The provider's name. It may be omitted if the cluster has only one provider for people.
        provider: Option<String>,
    }

    /// A login that has begun in a browser.
    pub struct BrowserLogin {
        /// The URL to redirect the browser to.
        #[serde(rename = "URL")]
        url: String,
        /// A secret that the browser keeps until the provider redirects it back.
        flow: String,
    }

    /// The parameters with which the provider has redirected a browser back.
    pub struct BrowserReturn {
        flow: String,
        state: String,
        code: String,
        /// The parameter `iss`, if the provider has sent it.
        issuer: Option<String>,
    }

    /// A login that waits for its confirmation.
    pub struct DeviceLogin {
        /// The URL at which the person confirms the login.
        #[serde(rename = "URL")]
        url: String,
        /// The code that the person enters or compares there.
        user_code: String,
        /// A secret that each poll must include, along with `DeviceCode`.
        flow: String,
        device_code: String,
        /// The least time between two polls.
        interval_seconds: u64,
        expires_in_seconds: u64,
    }

    /// The login that a poll asks about.
    pub struct DevicePoll {
        flow: String,
        device_code: String,
        /// The user to log in as, if several users match.
        user: Option<String>,
    }

    /// The answer to a poll.
    pub struct DeviceProgress {
        /// Null until the login is confirmed.
        session: Option<ProviderSession>,
        /// The time between polls must grow by this much.
        slow_down_seconds: u64,
    }

    /// The credential with which a CI job logs in.
    pub struct JobToken {
        /// The token that its CI system has signed.
        token: String,
        /// The user to log in as, if several users match.
        user: Option<String>,
    }

    /// A login that has succeeded.
    pub struct ProviderSession {
        /// It goes into `Authorization: Bearer`, and is not shown again.
        token: String,
        /// The name of the user.
        name: String,
        expires_at: String,
    }
}
