# shellcheck shell=bash
FIREWALL=nftables
. "$(dirname "$0")/firewall.sh"
