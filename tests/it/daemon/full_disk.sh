# shellcheck shell=dash
# The scripts of full_disk.rs.
# shellcheck disable=SC2154 # The test or its prelude sets `socket`, `data` and `log`.
set -e

stalled_disk() {
    metric() { curl -s --unix-socket "$socket" http://x/metrics | grep "^shoal_raft_$1"; }
    trap 'fsfreeze -u "$data" || true' EXIT
    fsfreeze -f "$data"
    shoal network create -d overlay stalled &
    soon grep 'slow fsync.*stalled' "$log"
    metric 'slow_fsyncs_total [1-9]'; metric 'fsync_stalled_seconds .*[1-9]'
    fsfreeze -u "$data"
    soon grep 'slow fsync.*longest_ms' "$log"
    soon metric 'fsync_stalled_seconds 0.0$'; metric 'slow_fsyncs_total [1-9]'
}
