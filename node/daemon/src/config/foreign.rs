//! Docker's settings for parts that Shoal does not have.
//!
//! Such a setting is refused if ignoring it would remove a protection or change what runs. It
//! causes a warning if it changes where data or processes are placed, or how much disk space is
//! used. All other such settings are only logged.

use super::setting::{Setting, many, map, one, switch};

const NO_CONTAINERD: &str = "Shoal does not use containerd";
const OWN_INIT: &str = "the init process is built in";
const OWN_RAFT: &str = "the Raft timing is not configurable";

pub(super) const TABLE: &[Setting] = &[
    one("containerd").needless(NO_CONTAINERD),
    one("containerd-namespace").needless(NO_CONTAINERD),
    one("containerd-plugins-namespace").needless(NO_CONTAINERD),
    one("").key("containerd-plugin-namespace").needless(NO_CONTAINERD),
    one("storage-driver").short('s').warns_unless(
        &["overlay2", "overlayfs", "overlay"],
        "layers are always stored for overlayfs, in the file system of the data root",
    ),
    many("exec-opt", "exec-opts").warns_unless(
        &["native.cgroupdriver=cgroupfs"],
        "cgroups are always managed through cgroupfs, so containers are not systemd units",
    ),
    map("", "builder").warns_unless(
        &["gc=enabled=true"],
        "the builder has no settings; limit its cache with `shoal builder prune`",
    ),
    map("add-runtime", "runtimes").needless("a container that requests another runtime is refused"),
    one("userland-proxy-path").needless("there is no separate proxy program"),
    one("firewall-backend").needless("rules are always written to Shoal's own nftables tables"),
    switch("ip-forward-no-drop").needless("the host's forwarding policy is never changed"),
    one("init-path").needless(OWN_INIT),
    one("").key("default-init").needless(OWN_INIT),
    switch("raw-logs").needless("the log always has full timestamps and no colours"),
    one("max-concurrent-uploads").needless("the number of uploads is fixed"),
    one("network-control-plane-mtu").needless("the path MTU is discovered automatically"),
    one("network-diagnostic-port").needless("use `shoal net check` to diagnose networks"),
    one("").key("swarm-raft-heartbeat-tick").needless(OWN_RAFT),
    one("").key("swarm-raft-election-tick").needless(OWN_RAFT),
    one("").key("min-api-version").needless("all supported versions are always served"),
    one("oom-score-adjust").needless("set OOMScoreAdjust in the service manager instead"),
    many("allow-nondistributable-artifacts", "allow-nondistributable-artifacts")
        .needless("all layers are treated alike"),
    many("authorization-plugin", "authorization-plugins")
        .refused("Shoal has no authorization plugins, so every client would have full access"),
    switch("selinux-enabled").refused("containers get no SELinux labels"),
    switch("rootless").refused("the daemon must run as root"),
    switch("cri-containerd").refused(NO_CONTAINERD),
    one("api-cors-header").refused("put a reverse proxy in front of the API"),
    map("nri-opts", "nri-opts").only(&["enable=false"], "Shoal has no NRI plugins"),
    one("default-runtime").only(
        &["runc", "io.containerd.runc.v2", "crun", "shoal"],
        "the only runtime is the built-in one, also called runc",
    ),
    switch("restart").short('r').only(&["true"], "restart policies always apply"),
];
