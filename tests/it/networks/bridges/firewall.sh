# shellcheck shell=dash
# The scripts of firewall.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
set -e

# shellcheck disable=SC2046 # The output of a command is split into words on purpose.
open_like_the_host() {
    neighbour; ip addr add 192.0.2.3/24 dev wan; at wan ip addr add 192.0.2.130/24 dev eth0
    serve web -p 192.0.2.1:8000:80 -p 192.0.2.1:8001:80 -p 192.0.2.1:9000:80
    docker run -d --network host busybox sh -c \
        'for port in 8000 8001 9000; do httpd -p 192.0.2.3:$port; done; exec sleep 999'
    outside=$(space wan)
    reached() {
        for from in 2 130; do for port in 8000 8001 9000; do
            nsenter "--net=$outside" curl -so /dev/null --noproxy '*' -m .4 --interface "192.0.2.$from" \
                "192.0.2.$1:$port" && echo "$from:$port" &
        done; done | sort | xargs
    }
    both() { reached 3 >host & reached 1 >published; wait $!; is "$1" cat host; is "$1" cat published; }
    # `info` makes the daemon read the firewall at once. What `nft` lists must load again.
    opens() { docker info >/dev/null 2>&1; soon both "$1"
        nft list $(nft list tables | grep gate) >saved; grep -q hook saved; nft -c -f saved; }
    rules() {
        nft -f - <<END
add table inet wall
delete table inet wall
table inet wall {
    set few { type ipv4_addr; flags interval; elements = { 10.0.0.0/8, 192.0.2.128/25 }; }
    chain far { ip saddr != @few return; tcp dport 9000 accept; }
    chain input { type filter hook input priority 0; policy $1; ct state established accept; iif lo accept
        $2
    }
}
END
    }
    iptables -P INPUT DROP; iptables -A INPUT -i lo -j ACCEPT; iptables -A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT
    iptables -A INPUT -s 192.0.2.128/25 -p tcp --syn --dport 8001 -j REJECT
    iptables -A INPUT -m conntrack --ctstate NEW -p tcp -m multiport --dports 22,7000:8001 -j ACCEPT
    opens '130:8000 2:8000 2:8001'
    has 'iptables -t filter -I INPUT -p tcp --dport 9000 -j ACCEPT' docker info
    iptables -F INPUT; iptables -A INPUT -j ACCEPT; iptables -I INPUT -p udp -j DROP
    rules drop 'tcp dport { 22, 8001 } limit rate 100/second accept; jump far'
    opens '130:8001 130:9000 2:8001'
    rules accept 'ip saddr . tcp dport { 192.0.2.2 . 8000, 192.0.2.130 . 8001 } drop; tcp dport > 8001 reject'
    opens '130:8000 2:8001'
    rules drop 'iifname "wa*" tcp dport vmap { 8000-8001 : accept, 9000 : goto far }; tcp dport 9000 accept'
    opens '130:8000 130:8001 130:9000 2:8000 2:8001'
    rules drop 'iifname "other" accept; ip daddr 192.0.2.0/30 ip saddr & 255.255.255.128 == 192.0.2.0 accept'
    opens '2:8000 2:8001 2:9000'
}

closed_ports() {
    neighbour; docker network create --ipv6 net
    nft 'add table inet wall; add chain inet wall through { type filter hook forward priority 0; policy drop; }
                add chain inet wall input { type filter hook input priority 0; policy drop; }
                add rule inet wall input iif lo accept; add rule inet wall input ct state established accept
                add rule inet wall input meta l4proto ipv6-icmp accept'
    serve web --network net -p 8000:80 -p 8001:80 -p 8003:80 2>warned
    has 'port 8000-8001/tcp is closed' cat warned; has 'port 8003/tcp is closed' docker info
    has 'automatically assigned' docker run --rm -p 80 busybox true
    is '' docker run --rm -p 127.0.0.1:8002:80 busybox true
    is wan get web 192.0.2.2; is web get host 127.0.0.1:8000
    silent wan 192.0.2.1:8000; silent wan '[fd02::1]:8000'
    sh -c "$(sed -n '/8000-8001/s/.*as root: //p' warned)"
    soon is web get wan 192.0.2.1:8000 1; is web get wan '[fd02::1]:8001'; silent wan 192.0.2.1:8003
    space wan >outside
}

legacy_policies() {
    for program in iptables-legacy ip6tables-legacy; do
        $program -A FORWARD -p tcp -j ACCEPT
        is '' docker run --rm -p 80 busybox true
        for chain in INPUT FORWARD; do
            $program -P $chain DROP
            has "$program filter $chain" docker info
            $program -P $chain ACCEPT
        done
    done
}

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
# shellcheck disable=SC2086 # `range` is a list of words.
unreadable_rule() {
    neighbour; serve web -p 8000:80 -p 127.0.0.1:8001:80
    quiet() { docker info >said 2>&1; no_match "can't.*read" said; }
    range='-m iprange --src-range 192.0.2.2-192.0.2.9'
    # These are about other ports, or let clients in.
    iptables -A INPUT -p tcp --dport 22 $range -j DROP; iptables -A INPUT -p tcp --dport 8001 $range -j DROP
    iptables -A INPUT -p udp $range -j DROP; iptables -A INPUT $range -j ACCEPT
    ip6tables -A INPUT -m rt --rt-type 0 -j DROP
    quiet
    iptables -A INPUT -p tcp --dport 8000 $range -j DROP
    is web get wan 192.0.2.1:8000
    named='rule 5 of the firewall chain `ip filter INPUT`'
    has "$named" docker info; has '`-m iprange`' docker info; has '(8000/tcp)' docker info
    shoal doctor >said || true; has "$named" cat said
    has iprange sh -c "$(sed -n 's/.*(see `\([^`]*\)`).*/\1/p' said)"
    # The fix that the warning suggests.
    iptables -D INPUT 5; iptables -t mangle -A PREROUTING -p tcp --dport 8000 $range -j DROP
    quiet; silent wan 192.0.2.1:8000; iptables -t mangle -F

    # The clients that return miss the rule that accepts.
    iptables -N friends; iptables -A friends $range -j RETURN; iptables -A friends -j ACCEPT
    iptables -I INPUT -p tcp --dport 8000 -j DROP; iptables -I INPUT -p tcp -j friends
    has 'WARNING: rule 1 of the firewall chain `ip filter friends`' docker info
    iptables -D INPUT 1; iptables -D INPUT 1

    iptables -N banned; iptables -A INPUT $range -j banned; quiet
    iptables -A banned -j REJECT; has "$named" docker info
    # No client gets as far as the rule.
    iptables -I INPUT -p tcp --dport 8000 -j DROP; quiet
    iptables -F INPUT

    nft 'add table inet wall; add chain inet wall input { type filter hook input priority 0; }
            add set inet wall many { type ipv4_addr; }; add rule inet wall input ip saddr @many drop'
    quiet
    echo "add element inet wall many { $(seq 0 4199 | awk '{ printf "10.9.%d.%d,", $1 / 256, $1 % 256 }') }" | nft -f -
    has 'in the firewall chain `inet wall input`' docker info; has 'the set `many`' docker info
    only() { nft flush chain inet wall input; for rule; do nft "add rule inet wall input $rule"; done; }
    only 'meta mark 7 drop' 'ct state established ip saddr 192.0.2.9 drop' 'tcp dport 8000 limit rate 9/second accept' 'tcp dport 8000 drop'
    for cause in 'a mark' 'the later packets' 'a limit'; do has "depends on $cause" docker info; done
    is web get wan 192.0.2.1:8000
    only 'ip saddr 192.0.2.9 drop' 'ct state established accept' 'tcp flags != syn drop' 'meta mark 7 accept' \
        'limit rate 9/second counter' 'ct state new tcp dport 8000 accept' 'ct mark 7 drop' 'iif wan drop'
    quiet
    nft delete table inet wall
    iptables -A INPUT -s 192.0.2.9 -j NFQUEUE; has "depends on a program's verdict" docker info; iptables -F INPUT

    for program in iptables-legacy ip6tables-legacy; do
        $program -N banned; $program -A banned -j DROP; $program -A INPUT -p tcp -j ACCEPT; quiet
        $program -I INPUT -p udp -j banned; has "$program filter INPUT\` has rules that drop" docker info
        $program -F INPUT
    done
}
