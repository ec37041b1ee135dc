FIREWALL=firewalld
. "$(dirname "$0")/firewall.sh"
