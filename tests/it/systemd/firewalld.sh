# shellcheck shell=bash
FIREWALL=firewalld
. "$(dirname "$0")/firewall.sh"
