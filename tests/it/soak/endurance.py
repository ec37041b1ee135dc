"""Measures the hosts of endurance.sh, and checks whether anything on them grows.

    endurance.py sample RELEASE FAILED_COMMANDS    prints one sample as a line of JSON; endurance.sh calls this
    endurance.py judge FILE                        prints a table and the findings, and exits with 1 if there are any

docs/contributing/test-suites.md explains the result.
"""

import collections
import glob
import json
import os
import subprocess
import sys
import time

LONG_LIVED = ("daemon", "netd", "proxy", "proxy-keeper", "socket-keeper")
# A run in which one of these was not found has not measured what it should.
PROCESSES = [f"manager{number} {name}" for number in (1, 2) for name in LONG_LIVED[:4]]
PROCESSES += ["worker1 daemon", "worker1 netd", "worker1 shim"]
WARM_UP_RELEASES_MIN = 30
# Stores that take a day or more to fill. They are only held to their limits here, and tests of their own fill them.
LIMITS_MIB = {
    "audit": 192,
    "history/events": 32,
    "history/failed-requests": 64,
    "history/logs": 256,
    "history/noisy-events": 16,
    "history/requests": 64,
    "history/usage": 64,
    "raft/log": 24,
}
# How far a level may move without a leak, by the end of its name. The first that fits counts.
NOISE = {"memory KiB": 1024, "KiB": 64, "mappings": 8, "": 2}


def output(*command):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def read(path):
    with open(path, errors="replace") as file:
        return file.read()


def processes_of(host):
    """The host's processes, also those in its containers, each with the fields of /proc/PID/stat that follow its name."""
    namespace = os.readlink(f"/proc/{host['init_pid']}/ns/pid")
    everybody, members = {}, set()
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        try:
            everybody[pid] = read(f"/proc/{pid}/stat").rsplit(") ", 1)[1].split()
            if os.readlink(f"/proc/{pid}/ns/pid") == namespace:
                members.add(pid)
        except (OSError, IndexError):
            pass  # It has just ended.
    while children := {pid for pid, fields in everybody.items() if int(fields[1]) in members} - members:
        members |= children
    return {pid: everybody[pid] for pid in members}


def role(pid, database):
    """The name of a process that must last for the whole run, or None."""
    try:
        words = read(f"/proc/{pid}/cmdline").split("\0") + ["", "", ""]
    except (FileNotFoundError, ProcessLookupError):
        return None
    if words[1] == "shim" and database and database in words[3]:
        return "shim"
    return words[1] if words[1] in LONG_LIVED else None


def measure_process(pid):
    status = dict(line.split(":", 1) for line in read(f"/proc/{pid}/status").splitlines())
    number = lambda name: int(status[name].split()[0])
    return {
        # Pages of the program's file are left out, because the kernel drops and reads them as it likes.
        "memory KiB": number("RssAnon") + number("RssShmem") + number("VmSwap"),
        "descriptors": len(os.listdir(f"/proc/{pid}/fd")),
        "threads": number("Threads"),
        "mappings": read(f"/proc/{pid}/maps").count("\n"),
    }


def measure_kernel(host):
    lines = lambda *command: output("nsenter", f"--net={host['netns']}", *command).count("\n")
    groups = glob.glob(f"/sys/fs/cgroup{host['cgroup_parent']}") + glob.glob(f"/sys/fs/cgroup/*{host['cgroup_parent']}")
    return {
        "links": lines("ip", "-o", "link"),
        "addresses": lines("ip", "-o", "address"),
        "routes": lines("ip", "-o", "route", "show", "table", "all") + lines("ip", "-o", "rule"),
        "lines of nftables": lines("nft", "list", "ruleset"),
        "mounts": sum(host["dir"] in line for line in read(f"/proc/{host['daemon_pid']}/mountinfo").splitlines()),
        # A container has a group in each hierarchy, and counts once.
        "cgroups": max(sum(1 for _ in os.walk(group)) for group in groups) if groups else 0,
    }


def part_of(path):
    """The part of a data root that a file is counted in."""
    names = path.split("/")
    if names[0] == "raft":
        return "raft/log" if names[-1].startswith("log-") else "raft/other"
    if names[0] == "history" and len(names) > 1:
        return "/".join(names[:2])
    return names[0]


def measure_files(root, part_of):
    """Files and bytes by part. What is mounted below the root is a view of other files, and is left out."""
    found = collections.Counter()
    device = os.stat(root).st_dev
    for folder, folders, files in os.walk(root):
        for name in folders[:] + files:
            path = os.path.join(folder, name)
            try:
                status = os.lstat(path)
            except FileNotFoundError:
                continue
            if name in folders and status.st_dev != device:
                folders.remove(name)
            part = part_of(os.path.relpath(path, root))
            found[f"{part} files"] += 1
            found[f"{part} KiB"] += status.st_size / 1024 if name in files else 0
    return {name: round(value) for name, value in found.items()}


def ask(host, *words):
    return output(os.environ["SHOAL"], "--host", f"unix://{host['dir']}/run/shoal.sock", *words)


def sample(release, failed_commands):
    hosts = json.loads(read(f"{os.environ['HOSTS']}/../playground.json"))["hosts"]
    database = ask(hosts[-1], "ps", "-q", "--no-trunc", "-f", "label=com.docker.swarm.service.name=shop_db").strip()
    values, pids, ticks = {}, {}, 0
    for host in hosts:
        processes = processes_of(host)
        ticks += sum(int(field) for fields in processes.values() for field in fields[11:15])
        parts = {
            "kernel": {"processes": len(processes), **measure_kernel(host)},
            "disk": measure_files(f"{host['dir']}/data", part_of) | measure_files(f"{host['dir']}/run", lambda _: "run"),
        }
        # A process that has just forked has a twin for a moment. The older one counts.
        for pid in sorted(processes, key=lambda pid: int(processes[pid][19])):
            name = role(pid, database)
            if name and name not in parts:
                parts[name] = measure_process(pid)
                pids[f"{host['name']} {name}"] = pid
        values |= {f"{host['name']} {part} {name}": value for part in parts for name, value in parts[part].items()}
    snapshots = [os.path.basename(path) for path in glob.glob("repository/snapshots/*")]
    values["repository snapshots"] = len(snapshots)
    visits = [line.split()[1] for line in read("shop.visits").splitlines()]
    runs = ask(hosts[0], "svc", "runs", "shop_report", "--format", "{{.State}} {{.Run}}").splitlines()
    work = {
        "requests": len(visits),
        "failed requests": len(visits) - visits.count("200"),
        "failed commands": failed_commands,
        "snapshots": snapshots,
        "last good run": max((int(run.split()[1]) for run in runs if run.startswith("complete")), default=0),
        "CPU seconds": ticks / os.sysconf("SC_CLK_TCK"),
    }
    print(json.dumps({"release": release, "time": round(time.monotonic()), "values": values, "pids": pids, "work": work}))


def level(samples, name):
    """The lower quartile. A leak raises it; a task or a backup that happens to be under way does not."""
    return sorted(sample["values"].get(name, 0) for sample in samples)[len(samples) // 4]


def judge_growth(samples):
    """Prints the levels of everything in the three periods, and yields what grows."""
    length = len(samples) // 3
    periods = [samples[start : start + length] for start in (0, length, len(samples) - length)]
    releases = periods[2][0]["release"] - periods[0][0]["release"]
    print(f"{'':44}{'early':>9}{'middle':>9}{'late':>9}{'a release':>11}")
    for name in sorted({name for sample in samples for name in sample["values"]}):
        early, middle, late = (level(period, name) for period in periods)
        slope = (late - early) / releases
        print(f"{name:44}{early:9}{middle:9}{late:9}{slope:11.2f}")
        part, unit = name.split()[-2:]
        if " disk " in name and part in LIMITS_MIB:
            if unit == "KiB" and late > LIMITS_MIB[part] * 1024:
                yield f"{name}: {late} is beyond its limit"
        elif early < middle < late and late - early > next(most for end, most in NOISE.items() if name.endswith(end)):
            yield f"{name}: grows by {slope:.2f} with each release ({early}, {middle}, {late})"


def judge_work(samples):
    """Yields the signs that the cluster did not do its work. One that does nothing leaks nothing."""
    first, last = samples[0], samples[-1]
    total = lambda name: sum(sample["work"][name] for sample in samples)
    gain = lambda name: last["work"][name] - first["work"][name]
    seconds = last["time"] - first["time"]
    backups = len({snapshot for sample in samples for snapshot in sample["work"]["snapshots"]})
    print(
        f"{last['release']} releases in {seconds // 60} minutes, {total('requests')} requests ({total('failed requests')} failed),",
        f"{gain('last good run')} runs of the job, {backups} backups; the hosts took {gain('CPU seconds') / seconds:.0%} of a core",
    )
    if last["work"]["failed commands"]:
        yield f"{last['work']['failed commands']} commands have failed"
    if total("failed requests") * 100 >= total("requests"):
        yield "more than one request in a hundred has failed"
    # These are a third of what the schedules ask for.
    if gain("last good run") < seconds // 90 or backups < seconds // 900:
        yield "the job or the backups have stopped"
    for name in sorted({*PROCESSES, *(name for sample in samples for name in sample["pids"])}):
        pids = {sample["pids"].get(name) for sample in samples}
        if None in pids or len(pids) > 1:
            yield f"{name}: did not run all the time, and a new process hides what the old one has leaked"


def judge(path):
    samples = [json.loads(line) for line in read(path).splitlines()]
    warm_up = len(samples) // 3
    if warm_up < 3:
        sys.exit(f"`{path}` has too few samples")
    findings = [*judge_growth(samples[warm_up:]), *judge_work(samples)]
    if warm_up < WARM_UP_RELEASES_MIN:
        findings.append(f"the run is too short: {warm_up} releases don't fill the histories of services, stacks and jobs")
    print(*(f"FAILED {finding}" for finding in findings), sep="\n")
    sys.exit(1 if findings else print("Everything is flat."))


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["sample", release, failed_commands]:
            sample(int(release), int(failed_commands))
        case ["judge", path]:
            judge(path)
        case _:
            sys.exit(__doc__)
