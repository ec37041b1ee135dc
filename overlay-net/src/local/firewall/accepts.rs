//! Lets this daemon's traffic through other programs' chains. An accept in our own tables does not
//! overrule their drops.
//!
//! Only rules that carry our comment are ever added to such a chain, or removed from it. With
//! firewalld, the changes are requested from firewalld itself, because since version 2.2 the kernel
//! lets no other program change its table.

use super::decisions::Decisions;
use super::gate::OwnLink;
use super::iptables;
use super::packet::{Link, Packet};
use super::report::Firewall;
use super::tables::{BaseChain, Hook, Table};
use crate::Transport;
use crate::nft::{Batch, Family, NftError, PacketVerdict, Rule, Session};
use crate::plan::LinkNames;
use std::io;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const FIREWALL_CMD_LIMIT: Duration = Duration::from_secs(10);
const FIREWALL_CMD_POLL: Duration = Duration::from_millis(20);

/// The traffic that other programs' chains must let through.
pub(super) struct Accepts<'a> {
    /// The prefix of our rules' comments.
    pub(super) mark: String,
    pub(super) names: &'a LinkNames,
    /// The interfaces whose traffic is accepted. If there are none, our rules are only removed.
    pub(super) links: &'a [OwnLink],
    /// Also accept connections that other machines route to containers' own addresses.
    pub(super) direct: bool,
}

impl Accepts<'_> {
    /// Reconciles our rules in each chain with the rules that the chain needs. A failure in one
    /// chain doesn't stop the others.
    pub(super) fn settle(
        &self,
        firewall: &Firewall,
        session: &mut Session,
    ) -> Result<(), NftError> {
        let mut result = Ok(());
        let chains = firewall.chains(Hook::Forward).chain(firewall.chains(Hook::Input));
        for (table, base) in chains.filter(|(table, _)| !table.is_of_firewalld()) {
            let wanted = if drops_by_default(table, base, Link::default()) {
                self.rules(table, base.hook)
            } else {
                Vec::new()
            };
            let present = table.rules(&base.name);
            let mut batch = Batch::new(table.family, &table.name);
            for rule in present.iter().filter(|rule| rule.comment.starts_with(&self.mark)) {
                if !wanted.iter().any(|(comment, _)| *comment == rule.comment) {
                    batch.delete_rule(&base.name, rule.handle);
                }
            }
            for (comment, accept) in &wanted {
                if !present.iter().any(|rule| rule.comment == *comment) {
                    batch.prepend_rule(&base.name, accept, comment);
                }
            }
            result = result.and(session.commit(&table.name, batch));
        }
        result
    }

    /// The rules for one chain, with their comments.
    fn rules(&self, table: &Table, hook: Hook) -> Vec<(String, Rule)> {
        let mut rules = Vec::new();
        let mut add = |what: String, rule: Rule| {
            rules.push((format!("{}{what}", self.mark), rule.ends(PacketVerdict::Accept)));
        };
        for link in self.links.iter().filter(|_| hook == Hook::Forward) {
            let name = link.pattern();
            add(format!("from {name}"), link.entering());
            if self.direct {
                add(format!("to {name}"), link.leaving());
            } else if table.is_of_iptables() {
                let tracked = link.leaving().with(iptables::established_or_translated());
                add(format!("replies and ports to {name}"), tracked);
            } else {
                add(format!("replies to {name}"), link.leaving().established());
                add(format!("ports to {name}"), link.leaving().destination_was_changed());
            }
        }
        if hook == Hook::Input && !self.links.is_empty() {
            // Accept only UDP from the mesh device, since probes, the tunnel and relayed control
            // traffic all use UDP. The host's TCP services stay closed to other nodes.
            let mesh = OwnLink::Named(self.names.mesh.clone());
            add("from other nodes".to_owned(), mesh.entering().protocol(Transport::Udp.number()));
        }
        rules
    }
}

fn drops_by_default(table: &Table, base: &BaseChain, input: Link) -> bool {
    let mut families = Family::BOTH.into_iter().filter(|family| table.sees(*family));
    families.any(|family| {
        [Transport::Tcp, Transport::Udp].into_iter().any(|transport| {
            let packet = Packet { input: input.clone(), ..Packet::new(family, transport) };
            Decisions::of(table, base, &packet).drops_by_default()
        })
    })
}

/// Returns the `links` whose traffic firewalld does not forward, or `None` if firewalld is not
/// running.
pub(super) fn stopped_by_firewalld(firewall: &Firewall, links: &[OwnLink]) -> Option<Vec<OwnLink>> {
    let (table, base) =
        firewall.chains(Hook::Forward).find(|(table, _)| table.is_of_firewalld())?;
    let stopped =
        |link: &&OwnLink| drops_by_default(table, base, Link { name: link.pattern(), index: 0 });
    Some(links.iter().filter(stopped).cloned().collect())
}

/// Adds interfaces to firewalld's zone `trusted`, or removes them: `verb` is `add` or `remove`.
/// This changes only its runtime configuration.
pub(super) fn trust(verb: &str, links: &[OwnLink]) -> io::Result<()> {
    if links.is_empty() {
        return Ok(());
    }
    let mut child = Command::new("firewall-cmd")
        .args(["--quiet", "--zone=trusted"])
        .args(links.iter().map(|link| format!("--{verb}-interface={}", link.pattern())))
        .stdin(Stdio::null())
        .spawn()?;
    let started = Instant::now();
    while child.try_wait()?.is_none() {
        if started.elapsed() > FIREWALL_CMD_LIMIT {
            child.kill()?;
        }
        std::thread::sleep(FIREWALL_CMD_POLL);
    }
    let status = child.wait()?;
    let failure = || io::Error::other(format!("`firewall-cmd` failed with {status}"));
    status.success().then_some(()).ok_or_else(failure)
}
