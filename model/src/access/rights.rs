//! One caller's permissions, and the error when they are insufficient.

use super::grant::{Grant, Role};
use super::grants::Grants;
use super::pattern::{PortRange, quoted};
use crate::route::Host;
use crate::rpc::{ErrorCode, RpcError};
use crate::spec::Protocol;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The rights of one caller.
///
/// Where a method takes a stack, `None` means an object that belongs to no stack. Only admins can
/// change such an object, and only a grant for `*` makes it visible.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    name: String,
    grants: Grants,
}

impl Access {
    /// The rights of the identity with this name.
    pub fn new(name: impl Into<String>, grants: impl Into<Vec<Grant>>) -> Self {
        let list: Vec<Grant> = grants.into();
        Self::sharing(name.into(), list.into())
    }

    /// Like [`Self::new`], but reuses grants that are already indexed.
    pub(super) const fn sharing(name: String, grants: Grants) -> Self {
        Self { name, grants }
    }

    /// The permissions of anyone who can use a daemon's local sockets, and of the cluster itself.
    pub fn root() -> Self {
        Self::new("root", [Grant::new(Role::Admin, Vec::new())])
    }

    /// No rights at all.
    pub fn stranger() -> Self {
        Self::new("stranger", Vec::<Grant>::new())
    }

    /// Whether the caller may do everything.
    pub fn is_admin(&self) -> bool {
        self.highest_role() == Some(Role::Admin)
    }

    /// The name of the caller's identity.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The grants of the caller's identity.
    pub fn grants(&self) -> &[Grant] {
        &self.grants
    }

    /// The highest role that the caller has anywhere.
    pub fn highest_role(&self) -> Option<Role> {
        self.grants.highest_role()
    }

    /// The caller's highest role in a stack.
    pub fn role_in(&self, stack: Option<&str>) -> Option<Role> {
        self.grants.role_in(stack)
    }

    /// Whether the objects of a stack are visible to the caller.
    pub fn sees(&self, stack: Option<&str>) -> bool {
        self.role_in(stack).is_some()
    }

    /// Checks that the caller has at least `role` in a stack.
    ///
    /// # Errors
    /// It has not.
    pub fn require(&self, role: Role, stack: Option<&str>) -> Result<(), MissingGrant> {
        self.check(self.role_in(stack) >= Some(role), || match (role, stack) {
            (Role::Admin, _) | (Role::Deployer, None) => Lack::Admin,
            (Role::Viewer, None) => Lack::Role(role, "*".to_owned()),
            (_, Some(stack)) => Lack::Role(role, quoted(stack)),
        })
    }

    /// Checks that the caller has at least `role` in some stack.
    ///
    /// # Errors
    /// It has not.
    pub fn require_anywhere(&self, role: Role) -> Result<(), MissingGrant> {
        let lack = || if role == Role::Admin { Lack::Admin } else { Lack::RoleAnywhere(role) };
        self.check(self.highest_role() >= Some(role), lack)
    }

    /// Checks that a route of `stack` may claim `host`.
    ///
    /// # Errors
    /// No deployer's grant has both the stack and the host name.
    pub fn require_host(&self, stack: &str, host: &Host) -> Result<(), MissingGrant> {
        let has_host = |grant: &Grant| grant.hosts.iter().any(|pattern| pattern.covers(host));
        self.check(self.deploys(stack, has_host), || Lack::Host(quoted(stack), host.clone()))
    }

    /// Checks that a service of `stack` may publish `port`.
    ///
    /// # Errors
    /// No deployer's grant has both the stack and the port.
    pub fn require_port(
        &self,
        stack: &str,
        protocol: Protocol,
        port: u16,
    ) -> Result<(), MissingGrant> {
        let has_port =
            |grant: &Grant| grant.ports.iter().any(|range| range.contains(protocol, port));
        let lack = || Lack::Port(quoted(stack), PortRange { protocol, first: port, last: port });
        self.check(self.deploys(stack, has_port), lack)
    }

    fn deploys(&self, stack: &str, has_claim: impl Fn(&Grant) -> bool) -> bool {
        self.grants.iter().any(|grant| match grant.role {
            Role::Admin => true,
            Role::Deployer => grant.covers(stack) && has_claim(grant),
            Role::Viewer => false,
        })
    }

    fn check(&self, is_granted: bool, lack: impl FnOnce() -> Lack) -> Result<(), MissingGrant> {
        if is_granted {
            Ok(())
        } else {
            Err(MissingGrant { name: self.name.clone(), lack: lack() })
        }
    }
}

/// A permission error. It names the caller, the missing grant, and the command with which an admin
/// can add that grant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("permission denied: {}", self.reason())]
pub struct MissingGrant {
    name: String,
    lack: Lack,
}

impl MissingGrant {
    /// The message without its opening words, for embedding in a more detailed error.
    pub fn reason(&self) -> String {
        let Self { name, lack } = self;
        format!("`{name}` {lack}: an admin can run `shoal user grant {name} {}`", lack.flags())
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Lack {
    Admin,
    Role(Role, String),
    RoleAnywhere(Role),
    Host(String, Host),
    Port(String, PortRange),
}

impl Lack {
    fn flags(&self) -> String {
        let word =
            |text: &str| if text.contains('*') { format!("'{text}'") } else { text.to_owned() };
        match self {
            Self::Admin => "--role admin".to_owned(),
            Self::Role(role, stack) => format!("--role {role} --stack {}", word(stack)),
            Self::RoleAnywhere(role) => format!("--role {role} --stack STACK"),
            Self::Host(stack, host) => {
                format!("--role deployer --stack {stack} --hostname {}", word(host.as_str()))
            }
            Self::Port(stack, port) => format!("--role deployer --stack {stack} --port {port}"),
        }
    }
}

impl fmt::Display for Lack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Admin => f.write_str("needs the role `admin`"),
            Self::Role(role, stack) => write!(f, "needs the role `{role}` in the stack `{stack}`"),
            Self::RoleAnywhere(role) => write!(f, "needs the role `{role}` in some stack"),
            Self::Host(stack, host) => {
                write!(
                    f,
                    "needs a grant of the host name `{}` for the stack `{stack}`",
                    host.as_str()
                )
            }
            Self::Port(stack, port) => {
                write!(f, "needs a grant of the port `{port}` for the stack `{stack}`")
            }
        }
    }
}

impl From<MissingGrant> for RpcError {
    fn from(missing: MissingGrant) -> Self {
        Self::new(ErrorCode::PermissionDenied, missing.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(role: Role, stack: &str) -> Grant {
        Grant::new(role, vec![stack.parse().unwrap()])
    }

    #[test]
    fn highest_grant_for_a_stack_counts() {
        let anna = Access::new("anna", [grant(Role::Viewer, "*"), grant(Role::Deployer, "shop*")]);
        assert_eq!(anna.role_in(Some("shop-2")), Some(Role::Deployer));
        assert_eq!(anna.role_in(Some("bank")), Some(Role::Viewer));
        assert!(!anna.is_admin() && Access::root().is_admin());
        assert!(!Access::stranger().sees(Some("shop")));
    }

    #[test]
    fn only_admins_change_an_object_of_no_stack() {
        let role = |grant: Grant| Access::new("anna", [grant]).role_in(None);
        assert_eq!(role(grant(Role::Deployer, "*")), Some(Role::Viewer));
        assert_eq!(role(grant(Role::Deployer, "shop*")), None);
        assert_eq!(Access::root().role_in(None), Some(Role::Admin));
    }

    #[test]
    fn host_and_port_count_only_for_the_stacks_of_their_grant() {
        let shop = Grant {
            hosts: vec!["*.example.com".parse().unwrap()],
            ports: vec!["8080".parse().unwrap()],
            ..grant(Role::Deployer, "shop")
        };
        let anna = Access::new("anna", [shop, grant(Role::Deployer, "blog")]);
        let host: Host = "a.example.com".parse().unwrap();
        assert_eq!(anna.require_host("shop", &host), Ok(()));
        assert_eq!(anna.require_port("shop", Protocol::Tcp, 8080), Ok(()));
        assert!(anna.require_host("blog", &host).is_err());
        assert_eq!(
            anna.require_port("blog", Protocol::Tcp, 8080).unwrap_err().to_string(),
            "permission denied: `anna` needs a grant of the port `8080` for the stack `blog`: an \
             admin can run `shoal user grant anna --role deployer --stack blog --port 8080`"
        );
    }
}
