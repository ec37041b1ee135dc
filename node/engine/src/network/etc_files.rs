//! The three files that the engine provides in a container's /etc: hostname, hosts and resolv.conf.

use crate::config::ContainerConfig;
use shoal_image::sha256;
use shoal_model::spec::container::is_host_address;
use shoal_overlay_net::DnsOptions;
use std::fs::File;
use std::io::{self, Read as _};
use std::net::IpAddr;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// The name servers that containers get if all of the host's are on its loopback. Docker uses the
/// same ones.
const FALLBACK_RESOLVERS: [&str; 2] = ["8.8.8.8", "8.8.4.4"];

/// Maximum bytes of the host's resolv.conf that are read: 64 KiB.
const RESOLV_BYTES_MAX: usize = 64 << 10;

/// The size limit for a container's file in /etc that the engine edits. The container can make that
/// file as large as it likes.
const EDITED_BYTES_MAX: u64 = 16 << 20;

/// The names for the container's own addresses in its /etc/hosts: the fully qualified host name,
/// and its first label.
pub(crate) fn own_names(config: &ContainerConfig, hostname: &str) -> String {
    let whole = if config.domainname.is_empty() {
        hostname.to_owned()
    } else {
        format!("{hostname}.{}", config.domainname)
    };
    match whole.split_once('.') {
        Some((first, _)) => format!("{whole} {first}"),
        None => whole,
    }
}

/// The content of /etc/hosts with the lines `new` in place of `old`. Other lines that the container
/// wrote are kept.
pub(crate) fn changed_hosts(text: &str, old: &[String], new: &[String]) -> String {
    let among = |lines: &[String], line: &str| lines.iter().any(|known| known == line);
    let kept = text.lines().filter(|line| among(new, line) || !among(old, line));
    let added = new.iter().map(String::as_str).filter(|line| !among(old, line));
    kept.chain(added).flat_map(|line| [line, "\n"]).collect()
}

/// Rewrites a file in place, because the container has it mounted. The file is never empty during
/// the rewrite.
pub(crate) fn edit(path: &Path, change: &dyn Fn(&str) -> String) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let mut bytes = Vec::new();
    if (&file).take(EDITED_BYTES_MAX).read_to_end(&mut bytes)? as u64 == EDITED_BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let text = change(&String::from_utf8_lossy(&bytes));
    file.write_all_at(text.as_bytes(), 0)?;
    file.set_len(text.len() as u64)
}

/// Writes a container's resolv.conf. As in Docker, a file that has been edited is left unchanged.
pub(crate) fn update_resolv_conf(path: &Path, text: &str) -> io::Result<()> {
    let read = |path: &Path| {
        let mut bytes = Vec::new();
        match File::open(path) {
            Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(bytes),
            file => file?.take(EDITED_BYTES_MAX).read_to_end(&mut bytes).map(|_| bytes),
        }
    };
    let note = path.with_added_extension("hash");
    let present = read(path)?;
    let ours = String::from_utf8(read(&note)?).unwrap_or_default();
    let [old, new] = [&present, text.as_bytes()].map(|bytes| sha256(bytes).to_string());
    // An empty file does not count as an edit: there is no hash file before the first write, and a
    // loss of power may empty either file.
    let is_edited = !ours.is_empty() && !present.is_empty() && !ours.contains(&old);
    if is_edited || (old == new && !ours.is_empty()) {
        return Ok(());
    }
    // The hash file contains both the old and the new hash, because a crash may happen between
    // writing it and writing resolv.conf.
    std::fs::write(note, format!("{old} {new}"))?;
    let file = File::options().write(true).create(true).truncate(false).open(path)?;
    file.write_all_at(text.as_bytes(), 0)?;
    file.set_len(text.len() as u64)
}

/// Returns the values of each resolv.conf line that has one of these keywords and at least one
/// value.
fn directives<'a>(text: &'a str, keywords: &[&str]) -> Vec<Vec<&'a str>> {
    let mut found = Vec::new();
    for line in text.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        if words.len() > 1 && keywords.contains(&words[0]) {
            found.push(words[1..].to_vec());
        }
    }
    found
}

/// Returns the name servers that a resolv.conf lists.
pub(crate) fn nameservers(text: &str) -> Vec<IpAddr> {
    directives(text, &["nameserver"]).iter().filter_map(|values| values[0].parse().ok()).collect()
}

/// Returns the search domains and options that the user has set, falling back to those of the host.
fn search_and_options(chosen: &DnsOptions, host: &str) -> (Vec<String>, Vec<String>) {
    let owned = |words: Vec<&str>| words.into_iter().map(str::to_owned).collect::<Vec<_>>();
    let search = match chosen.search.as_slice() {
        // `domain` is the older keyword for `search`. Only the last line with either keyword
        // counts, whereas `options` lines accumulate.
        [] => owned(directives(host, &["search", "domain"]).pop().unwrap_or_default()),
        [dot] if dot == "." => Vec::new(),
        own => own.to_vec(),
    };
    let options = match chosen.options.as_slice() {
        [] => owned(directives(host, &["options"]).concat()),
        own => own.to_vec(),
    };
    (search, options)
}

/// Splits an extra host entry of the form `NAME:ADDRESS` or `NAME=ADDRESS`. The address may contain
/// colons.
pub(crate) fn split_extra_host(entry: &str) -> Option<(&str, &str)> {
    let (name, address) = match entry.split_once('=') {
        Some(pair) => pair,
        None => entry.split_once(':')?,
    };
    let address = address.trim_start_matches('[').trim_end_matches(']');
    (!name.is_empty() && is_host_address(address)).then_some((name, address))
}

/// Which of the host's name servers a container can reach.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    /// The container is in the host's network, so it also reaches name servers on the loopback.
    Host,
    Ipv4,
    DualStack,
}

/// Returns the content of a container's /etc/resolv.conf. It has the host's settings, unless the
/// user has overridden them.
pub(crate) fn resolv_conf(chosen: &DnsOptions, host: &str, reach: Reach) -> String {
    let reachable = |address: &String| {
        let bare = address.split('%').next().unwrap_or(address);
        bare.parse::<IpAddr>().is_ok_and(|ip| match reach {
            Reach::Host => true,
            Reach::Ipv4 => ip.is_ipv4() && !ip.is_loopback(),
            Reach::DualStack => !ip.is_loopback(),
        })
    };
    let mut servers: Vec<String> = if chosen.nameservers.is_empty() {
        let lines = directives(host, &["nameserver"]);
        lines.iter().map(|values| values[0].to_owned()).filter(reachable).collect()
    } else {
        chosen.nameservers.iter().map(ToString::to_string).collect()
    };
    if servers.is_empty() {
        servers = FALLBACK_RESOLVERS.map(str::to_owned).to_vec();
    }
    let (search, options) = search_and_options(chosen, host);
    let mut text = String::new();
    for server in servers {
        text.push_str(&format!("nameserver {server}\n"));
    }
    if !search.is_empty() {
        text.push_str(&format!("search {}\n", search.join(" ")));
    }
    if !options.is_empty() {
        text.push_str(&format!("options {}\n", options.join(" ")));
    }
    text
}

/// Returns the resolver settings for a container whose DNS queries netd answers: the user's
/// settings, or else the host's.
pub(crate) fn resolver_options(chosen: &DnsOptions, host: &str) -> DnsOptions {
    let (search, mut options) = search_and_options(chosen, host);
    if chosen.options.is_empty() {
        // The host's `ndots` option is dropped, because the right value depends on the names in the
        // container's networks.
        options.retain(|option| !option.starts_with("ndots:"));
    }
    DnsOptions { nameservers: chosen.nameservers.clone(), search, options }
}

/// The host's resolv.conf; empty when it has none or it can't be read.
pub(crate) fn read_host_resolv_conf(path: &Path) -> String {
    match std::fs::read_to_string(path) {
        Ok(mut text) => {
            if text.len() > RESOLV_BYTES_MAX {
                let cut = text.floor_char_boundary(RESOLV_BYTES_MAX);
                text.truncate(cut);
            }
            text
        }
        Err(err) => {
            tracing::debug!(path = %path.display(), %err, "the host's resolver settings can't be read");
            String::new()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_follow_the_addresses_and_keep_what_else_is_there() {
        let text = "127.0.0.1\tlocalhost\n10.0.1.2\tbox\n# 10.0.1.2 by hand\n10.0.1.20 other\n";
        assert_eq!(
            changed_hosts(text, &["10.0.1.2\tbox".into()], &["10.0.2.2\tbox".into()]),
            "127.0.0.1\tlocalhost\n# 10.0.1.2 by hand\n10.0.1.20 other\n10.0.2.2\tbox\n"
        );
    }

    #[test]
    fn loopback_resolvers_are_replaced_in_an_own_network() {
        let chosen = DnsOptions::default();
        let host = "# c\nnameserver 127.0.0.53\nsearch a.b\noptions edns0\n";
        let own = resolv_conf(&chosen, host, Reach::Ipv4);
        assert_eq!(own, "nameserver 8.8.8.8\nnameserver 8.8.4.4\nsearch a.b\noptions edns0\n");
        assert!(resolv_conf(&chosen, host, Reach::Host).starts_with("nameserver 127.0.0.53\n"));
        let host = "nameserver 127.0.0.1\nnameserver 10.0.0.2\n";
        assert_eq!(resolv_conf(&chosen, host, Reach::Ipv4), "nameserver 10.0.0.2\n");
    }

    #[test]
    fn the_hosts_file_is_read_as_resolver_libraries_read_it() {
        let chosen = DnsOptions::default();
        let host = "search old.example\ndomain corp.example\nsearch\nnameserver 10.0.0.2 # office\n\
                    nameserver\n#nameserver 10.0.0.3\noptions timeout:1\noptions rotate\n";
        assert_eq!(nameservers(host), [IpAddr::from([10, 0, 0, 2])]);
        assert_eq!(
            resolv_conf(&chosen, host, Reach::Ipv4),
            "nameserver 10.0.0.2\nsearch corp.example\noptions timeout:1 rotate\n"
        );
        let dns = resolver_options(&chosen, host);
        assert_eq!(dns.search, ["corp.example"]);
        assert_eq!(dns.options, ["timeout:1", "rotate"]);
    }

    #[test]
    fn a_container_without_ipv6_gets_no_server_that_needs_it() {
        let check = |host: &str, reach: Reach, expected: &str| {
            assert_eq!(resolv_conf(&DnsOptions::default(), host, reach), expected);
        };
        let both = "nameserver fd00::53\nnameserver 10.0.0.2\n";
        check(both, Reach::Ipv4, "nameserver 10.0.0.2\n");
        check(both, Reach::DualStack, both);
        check(both, Reach::Host, both);
        check("nameserver fe80::1%eth0\n", Reach::Ipv4, "nameserver 8.8.8.8\nnameserver 8.8.4.4\n");
    }

    #[test]
    fn names_of_networks_need_no_dots_whatever_the_host_says() {
        let mut chosen = DnsOptions::default();
        let host = "nameserver 127.0.0.53\nsearch a.b c.d\noptions edns0 ndots:2\n";
        let dns = resolver_options(&chosen, host);
        assert!(dns.nameservers.is_empty());
        assert_eq!(dns.search, ["a.b", "c.d"]);
        assert_eq!(dns.options, ["edns0"]);
        chosen.nameservers = vec!["9.9.9.9".parse().unwrap()];
        chosen.search = vec![".".to_owned()];
        chosen.options = vec!["ndots:2".to_owned()];
        let dns = resolver_options(&chosen, host);
        assert_eq!(dns.nameservers, [IpAddr::from([9, 9, 9, 9])]);
        assert!(dns.search.is_empty());
        assert_eq!(dns.options, ["ndots:2"]);
    }

    #[test]
    fn the_users_resolver_settings_win() {
        let chosen = DnsOptions {
            nameservers: vec!["1.2.3.4".parse().unwrap()],
            search: vec![".".to_owned()],
            options: vec!["ndots:2".to_owned()],
        };
        let text = resolv_conf(&chosen, "nameserver 9.9.9.9\nsearch x\n", Reach::Ipv4);
        assert_eq!(text, "nameserver 1.2.3.4\noptions ndots:2\n");
    }

    #[test]
    fn a_container_has_its_whole_name_and_the_first_label() {
        let config =
            ContainerConfig { domainname: "example.org".to_owned(), ..ContainerConfig::default() };
        assert_eq!(own_names(&config, "web"), "web.example.org web");
        assert_eq!(
            own_names(&ContainerConfig::default(), "web.example.org"),
            "web.example.org web"
        );
    }
}
