//! A Redis Cluster on a network across hosts, loaded while a host is killed.

use crate::harness::netcheck;
use crate::harness::{TestCluster, eventually, within};
use shoal_playground::Host;
use shoal_spawn::JoinHandle;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::sync::watch;

const IMAGE: &str = "redis:debian";
const MEMBERS: usize = 6;
/// Slots of a Redis Cluster.
const SLOTS: u32 = 16_384;
/// Longest time until a lost task runs again and its name leads to it: the managers' node timeout,
/// and a second.
const REPLACED_MAX: Duration = Duration::from_secs(5);
/// Longest time until a replica of a lost master has taken over.
const FAILED_OVER_MAX: Duration = Duration::from_secs(20);
/// Writes that each load has acknowledged before the host is killed, and again after the cluster is
/// whole.
const WRITES: usize = 2_000;
/// A client that receives nothing for this long starts over.
const ANSWER_MAX: Duration = Duration::from_secs(2);

pub(crate) fn image_root() -> Vec<u8> {
    root_of(&["/usr/bin/redis-server", "/usr/bin/redis-cli"])
}

/// A root file system of Debian's programs, with the libraries that they load.
pub(crate) fn root_of(programs: &[&str]) -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    let mut files: Vec<_> = programs.iter().map(PathBuf::from).collect();
    for program in files.clone() {
        let output = std::process::Command::new("ldd").arg(&program).output().unwrap();
        let shown = String::from_utf8(output.stdout).unwrap();
        let paths = shown.split_whitespace().filter(|word| word.starts_with('/'));
        files.extend(paths.map(PathBuf::from));
    }
    // The loader needs its cache to find libraries outside of the standard directories.
    files.push("/etc/ld.so.cache".into());
    files.sort();
    files.dedup();
    for path in files {
        let inside = path.strip_prefix("/").unwrap();
        let mut header = tar::Header::new_gnu();
        let bytes = std::fs::read(std::fs::canonicalize(&path).unwrap()).unwrap();
        header.set_mode(0o755);
        header.set_size(bytes.len() as u64);
        tar.append_data(&mut header, inside, bytes.as_slice()).unwrap();
    }
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Directory);
    header.set_mode(0o1777);
    header.set_size(0);
    tar.append_data(&mut header, "tmp/", std::io::empty()).unwrap();
    tar.into_inner().unwrap()
}

/// A place from which the cluster's members are reached: the network of a container on a host.
#[derive(Clone)]
struct ClientNetwork {
    init_pid: i32,
    netns: PathBuf,
}

impl ClientNetwork {
    fn new(host: &Host, container: &str) -> Self {
        Self { init_pid: host.init_pid.unwrap(), netns: host.dir.join("run/netns").join(container) }
    }

    fn command(&self, words: &[&str]) -> tokio::process::Command {
        let mut command = tokio::process::Command::new("nsenter");
        let pid = self.init_pid.to_string();
        // The namespace's file is mounted in the host only.
        command.args(["--target", &pid, "--mount", "nsenter"]);
        command.arg(format!("--net={}", self.netns.display())).args(words);
        command.kill_on_drop(true);
        command
    }

    /// Runs the client and returns its output.
    async fn cli(&self, at: Ipv4Addr, words: &[&str]) -> Result<String, String> {
        let at = at.to_string();
        let words = [&["timeout", "15", "redis-cli", "-h", &at], words].concat();
        let output = self.command(&words).stdin(Stdio::null()).output().await;
        let output = output.map_err(|error| error.to_string())?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() {
            Ok(text)
        } else {
            Err(format!("{words:?}: {text} {}", String::from_utf8_lossy(&output.stderr)))
        }
    }

    /// The address of a name.
    async fn look_up(&self, name: &str) -> Result<Ipv4Addr, String> {
        let words = ["dig", "@127.0.0.11", "+short", "+tries=1", "+time=2", name];
        let output = self.command(&words).output().await.map_err(|error| error.to_string())?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        text.trim().parse().map_err(|_| format!("{name}: `{text}`"))
    }
}

/// A line of `CLUSTER NODES`.
#[derive(Debug, Clone)]
struct Member {
    address: Ipv4Addr,
    master: bool,
    slots: Vec<(u32, u32)>,
}

async fn members(place: &ClientNetwork, at: Ipv4Addr) -> Result<Vec<Member>, String> {
    let shown = place.cli(at, &["cluster", "nodes"]).await?;
    let member = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let slots = words.iter().skip(8).filter_map(|word| {
            let (first, last) = word.split_once('-').unwrap_or((word, word));
            Some((first.parse().ok()?, last.parse().ok()?))
        });
        Some(Member {
            address: words.get(1)?.split(':').next()?.parse().ok()?,
            master: words.get(2)?.contains("master"),
            slots: slots.collect(),
        })
    };
    Ok(shown.lines().filter_map(member).collect())
}

/// For each master, a hash tag whose keys belong to that master.
async fn tags(place: &ClientNetwork, at: Ipv4Addr) -> BTreeMap<Ipv4Addr, String> {
    let masters: Vec<Member> = members(place, at).await.unwrap();
    let mut found = BTreeMap::new();
    for number in 0..SLOTS {
        let tag = format!("t{number}");
        let slot = place.cli(at, &["cluster", "keyslot", &tag]).await.unwrap();
        let slot: u32 = slot.trim().parse().unwrap();
        let has =
            |one: &&Member| one.slots.iter().any(|(first, last)| (*first..=*last).contains(&slot));
        if let Some(master) = masters.iter().find(has) {
            found.entry(master.address).or_insert(tag);
        }
        if found.len() == MEMBERS / 2 {
            break;
        }
    }
    found
}

/// A running writer: the number of writes acknowledged so far, and the handle for its final result.
struct Load {
    acknowledged: Arc<AtomicUsize>,
    writing: JoinHandle<(BTreeSet<u64>, Duration)>,
}

impl Load {
    fn start(
        place: &ClientNetwork,
        tag: &str,
        doors: &[Ipv4Addr],
        ended: &watch::Receiver<bool>,
    ) -> Self {
        let acknowledged = Arc::new(AtomicUsize::new(0));
        let place = place.clone();
        let tag = tag.to_owned();
        let doors = doors.to_vec();
        let writing = write(place, tag, doors, Arc::clone(&acknowledged), ended.clone());
        Self { acknowledged, writing: shoal_spawn::spawn(writing) }
    }
}

/// Waits until each load has this many more acknowledged writes.
async fn grown(loads: &BTreeMap<Ipv4Addr, Load>) {
    let count = |load: &Load| load.acknowledged.load(Ordering::Relaxed);
    let before: Vec<usize> = loads.values().map(count).collect();
    eventually("every load goes on", async || {
        let now: Vec<usize> = loads.values().map(count).collect();
        if now.iter().zip(&before).all(|(now, then)| *now >= then + WRITES) {
            Ok(())
        } else {
            Err(format!("{before:?} {now:?}"))
        }
    })
    .await;
}

/// Writes keys with a hash tag one after the other. Returns the acknowledged keys, and the longest
/// time without an acknowledgement.
async fn write(
    place: ClientNetwork,
    tag: String,
    doors: Vec<Ipv4Addr>,
    count: Arc<AtomicUsize>,
    mut ended: watch::Receiver<bool>,
) -> (BTreeSet<u64>, Duration) {
    let mut number = 0;
    let mut acknowledged = BTreeSet::new();
    let mut last = Instant::now();
    let mut longest = Duration::ZERO;
    for door in doors.iter().cycle() {
        let door = door.to_string();
        let mut child = place
            .command(&["redis-cli", "-c", "-h", &door])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut stdin = child.stdin.take().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        loop {
            if *ended.borrow_and_update() {
                return (acknowledged, longest);
            }
            number += 1;
            let command = format!("SET {{{tag}}}:{number} {number}\n");
            if stdin.write_all(command.as_bytes()).await.is_err() {
                break;
            }
            // A redirection is reported on a line of its own.
            let answer = async {
                while let Ok(Some(line)) = lines.next_line().await {
                    if !line.starts_with("->") {
                        return line;
                    }
                }
                String::new()
            };
            match tokio::time::timeout(ANSWER_MAX, answer).await {
                Ok(line) if line == "OK" => {
                    acknowledged.insert(number);
                    count.store(acknowledged.len(), Ordering::Relaxed);
                }
                // After an error, the end of the output or a timeout, retry through another node.
                Ok(_) | Err(_) => break,
            }
            longest = longest.max(last.elapsed());
            last = Instant::now();
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    unreachable!("there are doors")
}

async fn whole(place: &ClientNetwork, at: Ipv4Addr) -> Result<(), String> {
    let info = place.cli(at, &["cluster", "info"]).await?;
    if info.contains("cluster_state:ok") && info.contains("cluster_slots_ok:16384") {
        Ok(())
    } else {
        Err(info)
    }
}

/// Six members, each by its stable name, joined with a replica for each master.
async fn create(test: &TestCluster) -> (ClientNetwork, Vec<Ipv4Addr>) {
    let archive = test.dir().join("redis.tar");
    std::fs::write(&archive, image_root()).unwrap();
    for host in &test.cluster().state.hosts {
        host.shoal(["import", &archive.display().to_string(), IMAGE]).await.unwrap();
    }
    test.shoal("manager1", "network create -d overlay --attachable backend").await;
    let line = format!(
        "svc create -d --name redis --replicas {MEMBERS} --network backend --endpoint-mode dnsrr {IMAGE} \
         /usr/bin/redis-server --cluster-enabled yes --cluster-node-timeout 2000 --appendonly no \
         --protected-mode no --bind 0.0.0.0 --dir /tmp"
    );
    test.shoal("manager1", &line).await;
    test.wait_running("manager1", "redis", MEMBERS).await;
    let run = "run -d --name client --network backend busybox sleep 100000";
    let client = test.shoal("manager1", run).await;
    let place = ClientNetwork::new(test.cluster().host("manager1").unwrap(), client.trim());
    let mut addresses = Vec::new();
    for slot in 1..=MEMBERS {
        let name = format!("{slot}.redis");
        addresses.push(eventually(&name, async || place.look_up(&name).await).await);
    }
    for at in &addresses {
        eventually("a member answers", async || place.cli(*at, &["ping"]).await).await;
    }
    // The first members in the list become masters. Put a member that is alone on its worker among
    // them.
    let mut order = addresses.clone();
    for node in ["worker1", "worker2"] {
        let there = netcheck::addresses_on(test, "redis", node).await.unwrap();
        if there.len() == 1 {
            order.sort_by_key(|address| !there.contains(&(*address).into()));
        }
    }
    let all: Vec<String> = order.iter().map(|address| format!("{address}:6379")).collect();
    let words: Vec<&str> =
        ["--cluster", "create"].into_iter().chain(all.iter().map(String::as_str)).collect();
    place
        .cli(addresses[0], &[&words[..], &["--cluster-replicas", "1", "--cluster-yes"]].concat())
        .await
        .unwrap();
    for at in &addresses {
        eventually("the cluster is whole", async || whole(&place, *at).await).await;
    }
    // A replica that has not copied its master can't take over.
    for at in &addresses {
        eventually("every replica has its master's data", async || {
            let info = place.cli(*at, &["info", "replication"]).await?;
            if info.contains("role:master") || info.contains("master_link_status:up") {
                Ok(())
            } else {
                Err(info)
            }
        })
        .await;
    }
    (place, addresses)
}

/// A worker with a master that has a replica on another host, the master's address, and the slots
/// of the service there.
async fn victim(
    test: &TestCluster,
    place: &ClientNetwork,
    addresses: &[Ipv4Addr],
) -> (String, Vec<Ipv4Addr>, Vec<usize>) {
    let masters = members(place, addresses[0]).await.unwrap();
    let is_master =
        |address: &Ipv4Addr| masters.iter().any(|one| one.address == *address && one.master);
    for node in ["worker1", "worker2"] {
        let there = netcheck::addresses_on(test, "redis", node).await.unwrap();
        let slots: Vec<usize> =
            (0..MEMBERS).filter(|slot| there.contains(&addresses[*slot].into())).collect();
        let lost: Vec<Ipv4Addr> = slots.iter().map(|slot| addresses[*slot]).collect();
        // Choose a worker that runs only one master, because losing a master together with its
        // replica would lose their data permanently.
        if lost.iter().filter(|address| is_master(address)).count() == 1 && lost.len() == 1 {
            return (node.to_owned(), lost, slots.iter().map(|slot| slot + 1).collect());
        }
    }
    panic!("no worker has exactly a master: {masters:?}");
}

/// The numbers of the keys with a tag.
async fn keys(place: &ClientNetwork, at: Ipv4Addr, tag: &str) -> BTreeSet<u64> {
    let shown = place.cli(at, &["--scan", "--pattern", &format!("{{{tag}}}:*")]).await.unwrap();
    let number = |line: &str| line.rsplit(':').next()?.parse().ok();
    shown.lines().filter_map(number).collect()
}

/// Waits until the dead host has no task in rotation, so that no client is sent there any more.
async fn container_gone(test: &TestCluster, node: &str) {
    eventually("the lost host has no task in rotation", async || {
        let left = netcheck::addresses_on(test, "redis", node).await?;
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    })
    .await;
}

mod long {
    use super::*;

    #[test]
    fn root_redis_cluster_fails_over_when_a_host_is_killed() {
        assert!(Path::new("/usr/bin/redis-server").exists(), "Debian's redis-server is installed");
        netcheck::with_cluster(3, 2, async |test| {
            let (place, addresses) = create(test).await;
            let (node, lost, slots) = victim(test, &place, &addresses).await;
            let tags = tags(&place, addresses[0]).await;
            let doors: Vec<Ipv4Addr> =
                addresses.iter().filter(|one| !lost.contains(one)).copied().collect();
            let (end, ended) = watch::channel(false);
            let loads: BTreeMap<_, _> = tags
                .iter()
                .map(|(master, tag)| (*master, Load::start(&place, tag, &doors, &ended)))
                .collect();
            grown(&loads).await;
            let struck = Instant::now();
            test.cluster_mut().host_mut(&node).unwrap().kill().await.unwrap();
            for slot in &slots {
                let name = format!("{slot}.redis");
                within(REPLACED_MAX, "the lost task is reached by its name", async || {
                    let now = place.look_up(&name).await?;
                    if lost.contains(&now) {
                        return Err(format!("{name} is {now} still"));
                    }
                    place.cli(now, &["ping"]).await
                })
                .await;
            }
            println!("replaced and reached by name: {:?}", struck.elapsed());
            within(FAILED_OVER_MAX, "the cluster is whole again", async || {
                whole(&place, doors[0]).await
            })
            .await;
            println!("failed over: {:?}", struck.elapsed());
            grown(&loads).await;
            end.send(true).unwrap();
            for (master, load) in loads {
                let tag = &tags[&master];
                let (acknowledged, longest) = load.writing.await.unwrap();
                println!(
                    "{tag} of {master}: {} writes, longest pause {longest:?}",
                    acknowledged.len()
                );
                // Writes that the killed master had not sent to its replica are lost by Redis' own
                // rules.
                if !lost.contains(&master) {
                    let lost: Vec<u64> = acknowledged
                        .difference(&keys(&place, master, tag).await)
                        .copied()
                        .collect();
                    assert!(lost.is_empty(), "{master} has lost {lost:?}");
                }
            }
            container_gone(test, &node).await;
        });
    }
}
