# shellcheck shell=bash
# Managers lose parts of their Raft files while their tasks run. The argument names the part to play.
. "${0%/*}/../harness/story.sh"

[ "$1" = from_before_the_others ] || nodes=$(sorted docker node ls --format '{{.Hostname}}')
data() { echo "$HOSTS/$1/data"; }
# The directory of a manager's present log, and its last segment.
log() { dirname "$(last_segment "$1")"; }
last_segment() { find "$(data "$1")"/raft/log-[0-9]* -name 'log-*' -type f | sort | tail -n 1; }
fingerprint() { (cd "$(data "$1")" && find raft certs -type f \( -path 'raft/*' -o -name raft.key \) -exec cksum {} + | sort); }
fault() { on "$1" docker info --format '{{.Swarm.Error}}'; }
other_than() { grep -vx "$1" <<<"$nodes" | head -n 1; }
follower() { other_than "$(leader)"; }
flagged() { shoal status --format '{{range .Conditions}}{{.Kind}}:{{.Subject.Name}} {{end}}' || true; }
# Each running container with the time of its start.
running() { docker ps -q | xargs "$DOCKER" inspect -f '{{.Id}} {{.State.StartedAt}}'; }
voters() { docker node ls --format '{{.ManagerStatus}}' | grep -c 'Leader\|Reachable'; }

# `flip FILE OFFSET` flips one bit.
flip() {
    python3 -c 'import sys
with open(sys.argv[1], "r+b") as file:
    file.seek(int(sys.argv[2])); byte = file.read(1)[0]; file.seek(-1, 1); file.write(bytes([byte ^ 1]))' "$@"
}

# A small file has a copy in an attribute, from which it is repaired. One that 0.1.0 has written has none.
# `bare FILE` takes the copy away, and prints the path.
bare() { cat "$1" >"$1.bare"; mv "$1.bare" "$1"; echo "$1"; }

# The kinds of damage. Each takes the name of a host.
flip_segment() { flip "$(last_segment "$1")" 600; }
remove_segment() { rm "$(last_segment "$1")"; }
zero_last_frames() {
    python3 -c 'import sys
with open(sys.argv[1], "r+b") as file:
    whole = file.read(); at = whole.rindex(b"SFRM", 0, whole.rindex(b"SFRM")); file.seek(at); file.write(bytes(len(whole) - at))' "$(last_segment "$1")"
}
cut_snapshot() { truncate -s -10 "$(log "$1")/snapshot"; }
flip_member() { flip "$(bare "$(data "$1")/raft/member")" 1; }
remove_member() { rm "$(data "$1")/raft/member"; }
remove_folder() { rm -r "$(data "$1")/raft"; }
flip_key() { flip "$(bare "$(data "$1")/certs/raft.key")" 20; }
cut_key() { truncate -s 0 "$(bare "$(data "$1")/certs/raft.key")"; }
remove_key() { rm "$(data "$1")/certs/raft.key"; }
restore_copy() { remove_folder "$1"; cp -a copy "$(data "$1")/raft"; }

# Writes through one manager after the other, and notes what was acknowledged.
write_on() {
    local number=0 node
    while [ ! -e enough ] && [ $number -lt 3000 ]; do
        for node in $nodes; do
            number=$((number + 1))
            if echo x | on "$node" docker config create "write-$number" - 2>/dev/null; then echo "write-$number" >>acknowledged; fi
            sleep 0.3
        done
    done
}
has_more_writes() { [ "$(lines cat acknowledged)" -gt "$1" ]; }
await_writes() { soon has_more_writes $(($(lines cat acknowledged) + 2)); }

begin() {
    create web --mode global busybox sleep 9999
    soon is "$(wc -w <<<"$nodes")/$(wc -w <<<"$nodes")" replicas web
    everywhere running >running.before
    sorted docker service ps -q web >tasks.before
    touch acknowledged
    write_on 8>&- 9<&- &
    writer=$!
    trap 'failed=$?; trap - ERR; set +e; touch enough; [ $failed = 0 ] || { docker node ls; for node in $nodes; do fault "$node"; done; } >&2
        wait; exit $failed' EXIT
    await_writes
}

end() {
    await_writes
    touch enough
    wait "$writer"
    soon eval 'sorted docker config ls --format "{{.Name}}" >stored'
    no_match -vxFf stored acknowledged
    everywhere running | diff running.before - >&2
    sorted docker service ps -q web | diff tasks.before - >&2
}

# `has_new_log NODE OLD`: the node votes again, with another log than the one in the directory OLD.
has_new_log() {
    [ -s "$(data "$1")/raft/member" ] && [ "$(log "$1")" != "$2" ] && is "$(wc -w <<<"$nodes")" on "$1" voters
}

# `heals NODE DAMAGE`
heals() {
    local old
    old=$(log "$1")
    host stop "$1"
    "$2" "$1"
    host start "$1"
    soon has_new_log "$1" "$old"
    await_writes
}

# In the end no manager has the log that it began with.
in_turn() {
    begin
    local first second third
    first=$(leader)
    heals "$first" flip_segment
    test -s "$(data "$first")/raft/log-damaged/log-0000000000000000"
    second=$(other_than "$first")
    heals "$second" remove_folder
    third=$(grep -vx -e "$first" -e "$second" <<<"$nodes")
    heals "$third" zero_last_frames
    end
    for node in $nodes; do soon has "manager_log_damaged:$node" flagged; done
    has 'disk may be failing' eval 'shoal status || true'
    has 'had a damaged copy' shoal events --since 1h --until "$(this_moment)"
}

no_quorum() {
    begin
    local node sound old
    sound=$(last_segment manager2)
    old=$(log manager3)
    host stop manager2
    host stop manager3
    cp "$sound" segment
    flip_segment manager2
    remove_key manager3
    for node in manager2 manager3; do
        fingerprint $node >$node.before
        host start $node
    done
    # This part of the text comes after the others were asked.
    soon has 'no leader has responded' fault manager2
    soon has 'no leader has responded' fault manager3
    has "$sound" fault manager2
    has 'raft.key` is missing' fault manager3
    refused 'shoal init --force-new-cluster' on manager2 shoal status
    refused 'shoal init --force-new-cluster' on manager3 shoal svc ls
    for node in manager2 manager3; do fingerprint $node | diff $node.before - >&2; done
    # With one log back there is a quorum, and the other manager heals.
    cp segment whole && mv whole "$sound"
    soon has_new_log manager3 "$old"
    is "$(dirname "$sound")" log manager2
    end
}

every_kind() {
    begin
    docker swarm update --snapshot-interval 100
    local damage node old
    # Only the leader can notice that a whole disk has gone back.
    node=$(follower)
    host stop "$node"
    cp -a "$(data "$node")/raft" copy
    host start "$node"
    soon has_new_log "$node" none
    await_writes
    heals "$node" restore_copy
    test -e "$(data "$node")/raft/log-damaged/lost"
    for damage in flip_member remove_member; do heals "$node" $damage; done

    old=$(log "$node")
    host stop "$node"
    flip_segment "$node"
    host start "$node"
    soon has 'its disk should be replaced' fault "$node"
    is "$old" log "$node"
    is 2 lines eval "find $(data "$node")/raft -mindepth 2 -name 'log-*' -printf '%h\n' | sort -u"
    use "$(other_than "$node")"
    docker node demote "$node"
    soon is false on "$node" docker info --format '{{.Swarm.ControlAvailable}}'
    soon eval "docker node promote $node"
    soon has_new_log "$node" "$old"

    read -r -d '' second third < <(grep -vx "$node" <<<"$nodes") || true
    for damage in flip_key cut_key remove_key; do heals "$second" $damage; done
    soon test -e "$(log "$third")/snapshot"
    for damage in cut_snapshot remove_segment; do heals "$third" $damage; done
    end
}

no_damage() {
    begin
    local old key
    old=$(log manager2)
    docker swarm update --autolock
    key=$(docker swarm unlock-key -q)
    soon test ! -e "$(data manager2)/certs/raft.key"
    host restart manager2
    soon is locked on manager2 docker info --format '{{.Swarm.LocalNodeState}}'
    on manager2 docker swarm unlock <<<"$key"
    soon has_new_log manager2 none
    is "$old" log manager2

    host stop manager2
    { printf 'SHOALSNP\2\1'; head -c 100 /dev/zero; } >"$old/snapshot"
    host start manager2
    soon on manager2 eval "docker swarm unlock <<<$key"
    soon has 'has format 2' fault manager2
    await_writes
    is "$old" log manager2
    lacks manager_log_damaged flagged

    # Under autolock, real damage heals once the manager is unlocked.
    host stop manager2
    echo damaged >"$old/snapshot"
    host start manager2
    soon on manager2 eval "docker swarm unlock <<<$key"
    soon has_new_log manager2 "$old"
    test ! -e "$(data manager2)/certs/raft.key"
    end
}

two_at_once() {
    begin
    local node
    for node in manager4 manager5; do
        log $node >$node.old
        host stop $node
        flip_segment $node
    done
    for node in manager4 manager5; do host start $node; done
    for node in manager4 manager5; do soon has_new_log $node "$(cat $node.old)"; done
    end
}

alone() {
    begin
    host stop manager1
    flip "$(data manager1)/certs/raft.key" 20
    truncate -s 0 "$(data manager1)/raft/member"
    host start manager1
    await_writes

    host stop manager1
    zero_last_frames manager1
    fingerprint manager1 >before
    host start manager1
    soon has 'no known manager' fault manager1
    refused 'shoal swarm restore' shoal status
    has 'has lost its last records' fault manager1
    fingerprint manager1 | diff before - >&2
    # The operator accepts the loss.
    rm "$(log manager1)/progress"
    soon is 1/1 replicas web
    running | diff running.before - >&2
}

# The first server is reverted to a snapshot from when it was the only manager. It must not lead a second cluster.
from_before_the_others() {
    local node old
    shoal init
    host stop manager1
    cp -a "$(data manager1)" copy
    host start manager1
    soon shoal node ls
    for node in manager2 manager3; do
        on $node shoal join --token "$(shoal join-token -q manager)" 10.99.0.1
        # A join returns with a session, in which the leader has learnt the node's name.
        grep -q 'session opened' "$HOSTS/$node/daemon.log"
    done
    soon is 3 voters
    echo x | docker config create later -
    old=$(log manager1)
    host stop manager1
    rm -r "$(data manager1)"
    cp -a copy "$(data manager1)"
    host start manager1
    soon has 'shoal join --token none' fault manager1
    refused 'has lost entries' shoal svc ls
    shoal join --token none 10.99.0.2
    nodes='manager1 manager2 manager3'
    soon has_new_log manager1 "$old"
    docker config inspect later
}

"$1"
