"""site_clients.py PARENT SITE…: asks https://SITE.localhost/ ten times a second, and notes each answer in SITE.visits.

A line has the time, the status and the body. The status is 0 if no answer came. It ends when the file `enough` appears,
when the process PARENT is gone, or after a quarter of an hour.

On the site `renames-its-script`, a visit also needs the script of its page's version. `is-aimed-at` has an attacker too.
"""

import http.client
import os
import socket
import ssl
import sys
import threading
import time

PAUSE_S = 0.1
REQUESTS_MAX = 9000
REQUESTS_PER_CONNECTION = 20
AIMED_REQUESTS = 120

parent, *sites = sys.argv[1:]
context = ssl.create_default_context(cafile="root.pem")


def connect(host, source="127.0.0.1"):
    connection = http.client.HTTPSConnection(host, context=context)
    plain = socket.create_connection(("127.0.0.1", 443), timeout=60, source_address=(source, 0))
    connection.sock = context.wrap_socket(plain, server_hostname=host)
    return connection


def aim(site, cookie):
    """Sends the task of the cookie what fails in every version, from four addresses and for many paths."""
    for count in range(AIMED_REQUESTS):
        connection = connect(f"{site}.localhost", f"127.0.0.{2 + count % 4}")
        connection.request("GET", f"/cgi-bin/index.cgi/{count}", headers={"Cookie": cookie.split(";")[0]})
        if connection.getresponse().status == 500:
            open(f"{site}.aimed", "w").close()
        connection.close()
        time.sleep(PAUSE_S / 5)


def visit(site):
    attacker = None
    connection = None
    with open(f"{site}.visits", "w", buffering=1) as visits:
        for count in range(REQUESTS_MAX):
            if os.path.exists("enough") or not os.path.exists(f"/proc/{parent}"):
                return
            try:
                if connection is None or connection.sock is None or count % REQUESTS_PER_CONNECTION == 0:
                    connection = connect(f"{site}.localhost")
                connection.request("GET", "/")
                response = connection.getresponse()
                status, body = response.status, response.read().decode()
                if site == "renames-its-script" and status == 200:
                    connection.request("GET", f"/{body.strip()}.js")
                    response = connection.getresponse()
                    status, body = response.status, response.read().decode()
                if site == "is-aimed-at" and body.strip() == "2" and attacker is None:
                    attacker = threading.Thread(target=aim, args=(site, response.getheader("Set-Cookie")))
                    attacker.start()
            except (OSError, http.client.HTTPException) as error:
                connection = None
                status, body = 0, repr(error)
            print(time.time(), status, *body.split()[:20], file=visits)
            time.sleep(PAUSE_S)


for site in sites:
    threading.Thread(target=visit, args=(site,)).start()
