//! Reads the usage counters of the whole machine. All functions here block.

use shoal_engine::{Counters, Memory, NodeGroup};
use shoal_wire::v1::usage::Reading;
use std::path::Path;
use std::{fs, io};

/// The kernel counts CPU time in hundredths of a second on every architecture that Shoal runs on.
const TICK_NS: u64 = 10_000_000;

/// Reads the machine's CPUs and memory. The list of containers is left empty.
///
/// # Errors
/// When `/proc` can't be read.
pub fn machine_reading(node: &NodeGroup) -> io::Result<Reading> {
    Ok(reading(&fs::read_to_string("/proc/stat")?, node.memory()))
}

/// Reads the machine's counters. A counter that the kernel does not provide is zero.
pub(super) fn counters(node: &NodeGroup) -> Counters {
    let reading = machine_reading(node).unwrap_or_default();
    let pages = fs::read_to_string("/proc/vmstat").unwrap_or_default();
    let links = shoal_engine::interfaces(std::process::id());
    let cards = || links.iter().filter(|(name, _)| is_card(name)).map(|(_, link)| link);
    Counters {
        cpu_ns: reading.cpu_busy_ticks.saturating_mul(TICK_NS),
        memory_bytes: reading.memory_bytes,
        needed_memory_bytes: reading.memory_bytes,
        memory_limit_bytes: reading.memory_total_bytes,
        net_bytes: [cards().map(|it| it.rx_bytes).sum(), cards().map(|it| it.tx_bytes).sum()],
        // Despite their names, these two count KiB.
        block_bytes: ["pgpgin ", "pgpgout "].map(|key| numbers::<1>(&pages, key)[0] << 10),
    }
}

/// Whether the interface is a network card. Counting bridges, tunnels and VLANs too would count a
/// packet twice. In a container, the card is a virtual one called `eth0`.
fn is_card(name: &str) -> bool {
    name.strip_prefix("eth").is_some_and(|number| number.parse::<u32>().is_ok())
        || Path::new("/sys/class/net").join(name).join("device").exists()
}

/// The used and the free bytes of the file system of `path`. The space that is reserved for root
/// counts as neither.
///
/// # Errors
/// The file system's statistics can't be read.
pub fn disk_space(path: &Path) -> io::Result<[u64; 2]> {
    let disk = nix::sys::statvfs::statvfs(path)?;
    let blocks = [disk.blocks().saturating_sub(disk.blocks_free()), disk.blocks_available()];
    Ok(blocks.map(|count| count.saturating_mul(disk.fragment_size())))
}

fn reading(stat: &str, memory: Memory) -> Reading {
    // The guest times, which follow these fields, are already included in the user times.
    let ticks @ [_user, _nice, _system, idle, iowait, _irq, _softirq, _steal] =
        numbers(stat, "cpu ");
    let ticks: u64 = ticks.iter().sum();
    Reading {
        cpus: stat.lines().skip(1).filter(|line| line.starts_with("cpu")).count() as u64,
        cpu_busy_ticks: ticks - idle - iowait,
        cpu_total_ticks: ticks,
        memory_bytes: memory.total_bytes.saturating_sub(memory.available_bytes),
        memory_total_bytes: memory.total_bytes,
        containers: Vec::new(),
    }
}

/// The first numbers of the line that begins with `key`.
fn numbers<const N: usize>(text: &str, key: &str) -> [u64; N] {
    let line = text.lines().find_map(|line| line.strip_prefix(key));
    let mut words = line.unwrap_or_default().split_whitespace();
    std::array::from_fn(|_| words.next().and_then(|word| word.parse().ok()).unwrap_or(0))
}
