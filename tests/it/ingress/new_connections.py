"""new_connections.py PARENT NAME_SERVER NODE…: opens new connections to shop.example.org, in each way to a cluster.

* `dns` visits every address of the last answer of NAME_SERVER, and keeps that answer for all of its life. If the
  cluster has a floating IP, that is the answer.
* `balancer` checks each NODE five times a second, and visits those whose last check has passed.

No visit is repeated. A line of output has the time, the way, the address, and the status or the error. It ends when the
file `enough` appears, when the process PARENT is gone, or after half an hour.
"""

import http.client
import os
import subprocess
import sys
import threading
import time

HOST = "shop.example.org"
PAUSE_S = 0.1
# A client repeats its first packet after 1 s and 3 s, which a floating IP that is handed over may need.
TIMEOUT_S = 10
END = time.monotonic() + 1800

parent, name_server, *nodes = sys.argv[1:]
passed = {}


def goes_on():
    return time.monotonic() < END and not os.path.exists("enough") and os.path.exists(f"/proc/{parent}")


def status(address, path, headers, timeout):
    connection = http.client.HTTPConnection(address, timeout=timeout)
    try:
        connection.request("GET", path, headers=headers)
        response = connection.getresponse()
        response.read()
        return response.status
    except (OSError, http.client.HTTPException) as error:
        return repr(error)
    finally:
        connection.close()


def visit(way, addresses):
    for address in addresses:
        result = status(address, "/", {"Host": HOST}, TIMEOUT_S)
        os.write(1, f"{time.strftime('%T')} {way} {address} {result}\n".encode())
    if not addresses:
        os.write(1, f"{time.strftime('%T')} {way} - no address\n".encode())
    time.sleep(PAUSE_S)


def by_dns():
    while goes_on():
        asked_at = time.monotonic()
        command = ["dig", "+noall", "+answer", "-p", "5353", f"@{name_server}", HOST, "A"]
        records = [line.split() for line in subprocess.check_output(command, text=True).splitlines()]
        expires_at = asked_at + min((int(record[1]) for record in records), default=0)
        while True:
            visit("dns", [record[-1] for record in records])
            if time.monotonic() >= expires_at:
                break


def check(node):
    while goes_on():
        result = status(node, "/.well-known/shoal/ready", {}, TIMEOUT_S)
        passed[node] = result == 200
        time.sleep(2 * PAUSE_S)


def by_balancer():
    while goes_on() and len(passed) < len(nodes):
        time.sleep(PAUSE_S)
    while goes_on():
        visit("balancer", [node for node in nodes if passed[node]])


for node in nodes:
    threading.Thread(target=check, args=(node,)).start()
for way in by_dns, by_balancer:
    threading.Thread(target=way).start()
