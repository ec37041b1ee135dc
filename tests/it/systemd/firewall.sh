# shellcheck shell=bash
# Two machines behind one of Debian's firewalls: FIREWALL is ufw, firewalld or nftables.
. "$(dirname "$0")/lib.sh"

case $FIREWALL in
ufw)
    enable() { on "$1" sh -ec 'ufw allow 22/tcp; ufw --force enable'; }
    reload() { on "$1" ufw reload; }
    rules() { on "$1" ufw show added; }
    ;;
firewalld)
    enable() { on "$1" systemctl start firewalld; }
    reload() { on "$1" firewall-cmd --reload; }
    rules() { on "$1" firewall-cmd --list-services && on "$1" firewall-cmd --get-active-zones; }
    ;;
nftables)
    enable() {
        on "$1" sed -i -e '/hook input/s/$/ policy drop; iif lo accept; ct state established,related accept; tcp dport 22 accept/' \
            -e '/hook forward/s/$/ policy drop;/' /etc/nftables.conf
        on "$1" systemctl start nftables
    }
    # The file starts with `flush ruleset`.
    reload() { on "$1" nft -f /etc/nftables.conf; }
    rules() { on "$1" cat /etc/nftables.conf && on "$1" nft list table inet filter; }
    ;;
esac

get() { is hello desk curl --silent --max-time "${2:-2}" "http://10.98.0.$1/"; }
# The machine itself gets an answer, so it is the firewall that keeps the desk out.
is_closed() { is hello on "${1%:*}" curl --silent --max-time 2 "http://10.98.0.$1/" && ! (get "$1" 0.5); }
reaches_out() { on 1 shoal exec plain ping -c1 -W1 10.98.0.254 && on 1 shoal exec attached ping -c1 -W1 10.98.0.254; }
# run_advice N TEXT runs the command at the end of a warning.
run_advice() { on "$1" sh -c "$(sed -n 's/.*run as root: //p' <<<"$2" | head -1)"; }
server=(busybox sh -c 'echo hello >/tmp/index.html; exec httpd -f -h /tmp')

up 1 2
enable 1 &
enable 2
wait $!
before=$(rules 2)
says 'UDP port 2377.* is closed' on 1 sh -c "cat >/root/shoal; chmod +x /root/shoal; /root/shoal doctor --machine" <"$SHOAL"
install_shoal 1 &
install_shoal 2
wait $!
says 'ports of the cluster are open' on 1 shoal doctor --machine
import_busybox 1
import_busybox 2
on 1 shoal init --advertise-addr 10.98.0.1 >/dev/null
on 2 shoal join --token "$(on 1 shoal join-token -q worker)" 10.98.0.1:2377

# The only task is on the second machine, so the first one's answers pass through the mesh.
on 1 shoal network create --driver overlay --attachable shop
on 1 shoal run -d --init --name attached --network shop busybox sleep 999
said=$(on 1 shoal svc create --name web --init --network shop --constraint node.hostname==m2 --publish 8080:80 "${server[@]}" 2>&1)
says 'port 8080/tcp is closed' echo "$said"
eventually is_closed 1:8080
run_advice 1 "$said"
eventually get 1:8080
eventually is hello on 1 shoal exec attached timeout 2 wget -qO- web
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
says '`m2`, port 8080/tcp is closed' on 1 shoal net check
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
says '`m2`, port 8080/tcp is closed' on 1 sh -c 'shoal doctor || true'

on 1 shoal network create local
said=$(on 1 shoal run -d --init --name plain --network local -p 8081:80 "${server[@]}" 2>&1)
on 1 shoal run -d --init -p 8082:80 "${server[@]}"
eventually is_closed 1:8081
run_advice 1 "$said"
eventually get 1:8081
eventually reaches_out

all_is_as_before() { get 1:8080 && get 1:8081 && reaches_out && is_closed 2:8080 && is_closed 1:8082; }
reload 1 &
reload 2
wait $!
eventually all_is_as_before
on 1 nft flush ruleset
eventually get 1:8080
# firewalld can't reload once its table is gone.
if [ "$FIREWALL" = firewalld ]; then on 1 systemctl restart firewalld; else reload 1; fi
eventually all_is_as_before

on 2 shoal leave
on 2 shoal uninstall
is "$before" rules 2
is_clean 2
