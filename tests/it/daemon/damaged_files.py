"""What each file below a data root is, and the damage that damaged_disks.sh does to it.

damaged_files.py check ROOT...        fails for a file without a rule, or without the checksum that its rule promises
damaged_files.py list ROOT            prints the kinds of files that may be damaged and that ROOT has, with their rules
damaged_files.py flip|cut|remove ROOT KIND...   damages every file of these kinds, and prints their paths

A new file of the daemon needs a line in RULES, and one in the table of docs/explanations/failure-semantics.md.
"""

import os
import re
import sys
import zlib

# It has a checksum, and the node recovers automatically whatever happens to the file.
STATE = "state"
# The second copy of such a file.
SPARE = "spare"
# It has a checksum and repairs itself, but only a person can replace it once it is gone.
IDENTITY = "identity"
# An empty file that counts by its name. The leader sets it again.
MARK = "mark"
# An empty file that says whose data a volume has. Without it, no new task gets the volume until a person says so.
STAMP = "stamp"
# Its name is its digest, and it is not used if it does not match.
BLOB = "blob"
# It has no checksum of its own, because the node decides nothing by it, or checks each part of it as it reads.
PLAIN = "plain"
# It belongs to a user or a container, or another test damages it.
OTHER = "other"

ID = "[0-9a-z]+"
# A directory ends with a slash, and stands for everything in it.
RULES = {
    "format": (STATE, "format"),
    "engine-id": (STATE, "engine-id"),
    "node": (STATE, r"node\.json"),
    "node-spare": (SPARE, r"node\.json\.spare"),
    "node-key": (IDENTITY, r"certs/node\.key"),
    "node-certificate": (IDENTITY, r"certs/node\.crt"),
    "wireguard-key": (STATE, r"certs/wireguard\.key"),
    "raft": (OTHER, r"raft/|certs/raft\.key"),
    "assignments": (STATE, "agent/assignments"),
    "network-state": (STATE, "agent/network"),
    "network-changes": (STATE, "agent/network-changes"),
    "needs": (STATE, "agent/needs"),
    "image-list": (STATE, r"images/index\.json"),
    "image-list-before": (SPARE, r"images/index\.json\.before"),
    "layer": (STATE, rf"images/snapshots/{ID}/layer\.json"),
    "blob": (BLOB, f"images/blobs/sha256/{ID}"),
    "locks": (PLAIN, "images/lock"),
    "layer-content": (OTHER, f"images/snapshots/{ID}/fs/|base-layer/"),
    "build-cache": (STATE, r"build/cache-1\.json"),
    "build-mounts": (OTHER, "build/mounts/"),
    "recovery": (STATE, r"recovery\.json"),
    "container": (STATE, rf"containers/{ID}/container\.json"),
    "container-state": (STATE, rf"containers/{ID}/state\.json"),
    "container-spares": (SPARE, rf"containers/{ID}/(container|state)\.json\.spare"),
    "bundle": (STATE, rf"containers/{ID}/bundle/(config|shoal)\.json"),
    "shim-state": (STATE, rf"containers/{ID}/bundle/(state|exit)\.json"),
    "execs": (STATE, rf"containers/{ID}/execs/(table\.json|{ID}\.exit)"),
    "container-etc": (PLAIN, rf"containers/{ID}/(resolv\.conf\.hash|mount-id)"),
    "container-log": (PLAIN, rf"containers/{ID}/{ID}-json\.log|log-queues/{ID}/json\.log"),
    "container-content": (OTHER, rf"containers/{ID}/(upper/|work/|hosts|hostname|resolv\.conf)"),
    "volume": (STATE, r"volumes/[^/]+/volume\.json"),
    "volume-spare": (SPARE, r"volumes/[^/]+/volume\.json\.spare"),
    "volume-marks": (MARK, r"volumes/[^/]+/mark\.[a-z-]+"),
    "volume-stamp": (STAMP, rf"volumes/[^/]+/stamp\.{ID}\.[0-9]+"),
    # Without it the volume counts as reverted to a snapshot, which `reverted_disks.sh` tests.
    "volume-sent": (OTHER, rf"volumes/[^/]+/sent\.{ID}\.{ID}\.[0-9]+\.[0-9]+"),
    # The same holds for this one, which `backups.sh` tests.
    "volume-backed-up": (OTHER, r"volumes/[^/]+/backed-up\.[0-9]+"),
    # Without it a copy of an uploaded bind mount counts as modified, and is kept.
    "volume-hashes": (OTHER, "volumes/[^/]+/sent-hashes"),
    "received": (STATE, "volumes/[^/]+/received"),
    "volume-content": (OTHER, rf"(volumes/[^/]+|copies/{ID}/{ID})/(_data/|fs/|btrfs\.img)"),
    "copy": (STATE, f"copies/{ID}/record"),
    "backup-content": (OTHER, "backups/"),
    "default-bridge": (STATE, r"networks/networks\.json"),
    "network": (STATE, rf"networks/{ID}\.network\.json"),
    "network-spare": (SPARE, rf"networks/{ID}\.network\.json\.spare"),
    "give-back": (STATE, r"networks/give-back\.json"),
    "cloud-metadata": (MARK, "networks/[a-z-]*metadata[a-z-]*"),
    "log-queue": (STATE, rf"log-queues/{ID}/queue\.json"),
    "log-queue-spare": (SPARE, rf"log-queues/{ID}/queue\.json\.spare"),
    "log-position": (PLAIN, f"log-queues/{ID}/position"),
    "events": (PLAIN, r"history/[a-z]+/[0-9]+\.jsonl"),
    "usage": (PLAIN, "history/(usage|requests)/[0-9]+"),
    "failed-requests": (PLAIN, r"history/failed-requests/[0-9]+-[0-9a-f]+\.jsonl"),
    "removed-logs": (PLAIN, "history/logs/[^/]+/[^/]+"),
    "audit": (PLAIN, r"audit/([a-z]+/[0-9]+|open)\.jsonl"),
    "audit-cursor": (STATE, f"audit/sent-{ID}"),
    "reserve": (OTHER, "reserve/"),
    "access-log": (PLAIN, r"access\.log"),
    "docker-root": (STATE, "docker-root"),
    "from-docker": (STATE, r"from-docker/[^/]+\.json"),
    "from-docker-spare": (SPARE, r"from-docker/[^/]+\.json\.spare"),
}
ONLY_IN_MOVES = {"received"}
# These need a dockerd, so volumes/from_docker/swarm.sh damages them.
ONLY_BESIDE_DOCKER = {"docker-root", "from-docker", "from-docker-spare"}
# These come and go while a file is replaced, or are damaged files that the daemon has renamed.
PASSING = re.compile(r".*\.(tmp|next|damaged[-0-9]*)|images/tmp/.*")


def kind_of(name):
    return next((kind for kind, (_, pattern) in RULES.items() if re.fullmatch(pattern, name)), None)


def files(root, below=""):
    """Yields each regular file with its kind, and each directory that has a rule."""
    for entry in os.scandir(os.path.join(root, below)):
        name = below + entry.name
        if PASSING.fullmatch(name):
            continue
        if entry.is_dir(follow_symlinks=False):
            kind = kind_of(name + "/")
            yield from [(entry.path, kind)] if kind else files(root, name + "/")
        elif entry.is_file(follow_symlinks=False):
            yield entry.path, kind_of(name)


def has_checksum(path):
    with open(path, "rb") as file:
        if "user.shoal.checksum" not in os.listxattr(file.fileno()):
            return False
        expected = os.getxattr(file.fileno(), "user.shoal.checksum")[1:5]
        return zlib.crc32(file.read()).to_bytes(4, "little") == expected


def check(roots):
    found = [file for root in roots for file in files(root)]
    faults = [f"no rule for {path}" for path, kind in found if not kind]
    protected = [path for path, kind in found if kind and RULES[kind][0] in (STATE, SPARE, IDENTITY)]
    faults += [f"no valid checksum on {path}" for path in protected if not has_checksum(path)]
    # A rule that matches nothing would hide that the test script no longer uses what makes the file.
    faults += [f"no file of the kind {kind}" for kind in RULES.keys() - ONLY_IN_MOVES - ONLY_BESIDE_DOCKER - {kind for _, kind in found}]
    if faults:
        sys.exit("\n".join(faults))


def flipped(data):
    """Text still parses afterwards: the last digit of each number changes, but not that of the format's version."""
    def flip(match):
        return match[0] if match[1] else match[0][:-1] + bytes([match[0][-1] ^ 1])
    changed = re.sub(rb'("version":)?[0-9]+', flip, data) if data.isascii() else data
    if changed != data or not data:
        return changed
    middle = len(data) // 2
    return data[:middle] + bytes([data[middle] ^ 1]) + data[middle + 1:]


def damage(how, path):
    if how == "remove":
        return os.remove(path)
    # In place, as a disk does it.
    with open(path, "r+b") as file:
        data = file.read()
        file.seek(0)
        file.write(flipped(data) if how == "flip" else data[:len(data) // 2])
        return file.truncate()


def main(command, root, *rest):
    if command == "check":
        return check([root, *rest])
    found = list(files(root))
    if command == "list":
        present = {kind for _, kind in found}
        for kind, (rule, _) in RULES.items():
            if kind in present and rule != OTHER:
                print(kind, rule)
        return None
    for path, kind in found:
        if kind in rest:
            damage(command, path)
            print(path)
    return None


main(*sys.argv[1:])
