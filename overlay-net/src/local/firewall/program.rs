//! The program that manages a firewall, and its command for opening ports.

use super::tables::{BaseChain, Table};
use crate::Transport;
use std::fmt;
use std::ops::RangeInclusive;

/// The file that Debian's `nftables.service` loads.
pub const NFTABLES_CONF: &str = "/etc/nftables.conf";

/// An nftables chain. It is displayed in `nft` syntax: `inet filter input`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChainName {
    /// `inet`, `ip` or `ip6`.
    pub family: &'static str,
    pub table: String,
    pub chain: String,
}

impl ChainName {
    pub(super) fn of(table: &Table, base: &BaseChain) -> Self {
        Self { family: table.family_word(), table: table.name.clone(), chain: base.name.clone() }
    }

    /// Whether a line that adds a rule to this chain can be appended to `conf`. If the file doesn't
    /// define the chain, such a line prevents the whole file from loading.
    fn is_defined_in(&self, conf: &str) -> bool {
        let lines = conf.lines().map(|line| line.split('#').next().unwrap_or_default());
        let words = lines.flat_map(|line| line.split([' ', '\t', '{']));
        let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
        let defines = |table: &[&str]| {
            table.starts_with(&[self.family, &self.table])
                && table.windows(2).any(|pair| pair == ["chain", &self.chain])
        };
        conf.ends_with('\n') && words.split(|word| *word == "table").skip(1).any(defines)
    }
}

impl fmt::Display for ChainName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.family, self.table, self.chain)
    }
}

/// The program that manages an input chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Program {
    Ufw,
    /// firewalld, with the zone that applies to traffic from other machines.
    Firewalld {
        zone: String,
    },
    /// Rules that were made with `iptables` or `ip6tables`.
    Iptables(ChainName),
    /// A chain that [`NFTABLES_CONF`] defines.
    NftablesConf(ChainName),
    /// Any other chain.
    Nftables(ChainName),
}

impl Program {
    /// Identifies the program that manages the input chain `base`. `path` has the chains that a new
    /// connection passes through.
    pub(super) fn of(table: &Table, base: &BaseChain, path: &[String]) -> Self {
        let name = ChainName::of(table, base);
        let zone = path
            .iter()
            .filter_map(|chain| chain.strip_prefix("filter_IN_")?.strip_suffix("_allow"))
            .find(|zone| !zone.starts_with("policy_"));
        if table.is_of_firewalld() {
            Self::Firewalld { zone: zone.unwrap_or("public").to_owned() }
        } else if path.iter().any(|chain| chain.starts_with("ufw")) {
            Self::Ufw
        } else if std::fs::read_to_string(NFTABLES_CONF).is_ok_and(|text| name.is_defined_in(&text))
        {
            Self::NftablesConf(name)
        } else if table.is_of_iptables() {
            Self::Iptables(name)
        } else {
            Self::Nftables(name)
        }
    }

    /// Returns the shell command that opens these ports. With ufw, firewalld and [`NFTABLES_CONF`],
    /// the change persists across reboots.
    pub fn open_command(&self, transport: Transport, ports: &RangeInclusive<u16>) -> String {
        let dash = spell(ports, '-');
        let colon = spell(ports, ':');
        let rule = |chain| format!("insert rule {chain} {transport} dport {dash} accept");
        match self {
            Self::Ufw => format!("ufw allow {colon}/{transport}"),
            // The port is added to both the runtime and the permanent configuration. `--reload`
            // would interrupt containers' new connections, and discard rules that are not
            // permanent.
            Self::Firewalld { zone } => {
                let add = format!("firewall-cmd --zone={zone} --add-port={dash}/{transport}");
                format!("{add} && {add} --permanent")
            }
            Self::Iptables(ChainName { family, table, chain }) => format!(
                "{family}tables -t {table} -I {chain} -p {transport} --dport {colon} -j ACCEPT"
            ),
            Self::NftablesConf(chain) => {
                format!("echo '{}' | tee -a {NFTABLES_CONF} | nft -f -", rule(chain))
            }
            Self::Nftables(chain) => format!("nft {}", rule(chain)),
        }
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ufw => f.write_str("ufw"),
            Self::Firewalld { .. } => f.write_str("firewalld"),
            Self::Iptables(chain) | Self::NftablesConf(chain) | Self::Nftables(chain) => {
                write!(f, "the firewall chain `{chain}`")
            }
        }
    }
}

/// Formats a range of ports as a single port, or as the first and the last with `separator` between
/// them.
pub(super) fn spell(ports: &RangeInclusive<u16>, separator: char) -> String {
    match (ports.start(), ports.end()) {
        (first, last) if first == last => first.to_string(),
        (first, last) => format!("{first}{separator}{last}"),
    }
}

#[cfg(test)]
mod tests {
    use super::ChainName;

    #[test]
    fn a_rule_is_appended_only_to_a_file_that_would_still_load() {
        let name = ChainName { family: "inet", table: "filter".into(), chain: "input".into() };
        for (conf, is_defined) in [
            ("flush ruleset\ntable inet filter {\n\tchain input{\n}\n}\n", true),
            ("table inet filter {\n\tchain input {\n}\n}", false),
            ("# table inet filter { chain input {} }\n", false),
            ("table inet filter {}\ntable inet other { chain input {} }\n", false),
            ("table ip filter { chain input {} }\n", false),
        ] {
            assert_eq!(name.is_defined_in(conf), is_defined, "{conf}");
        }
    }
}
