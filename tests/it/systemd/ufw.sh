# shellcheck shell=bash
FIREWALL=ufw
. "$(dirname "$0")/firewall.sh"
