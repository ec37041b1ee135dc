"""visitors.py PARENT SITE…: asks https://SITE.localhost/ ten times a second, and notes each answer in SITE.visits.

A line has the time, the status and the body. The status is 0 if no answer came. It ends when the file `enough` appears,
when the process PARENT is gone, or after a quarter of an hour.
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

parent, *sites = sys.argv[1:]
context = ssl.create_default_context(cafile="root.pem")


def connect(host):
    connection = http.client.HTTPSConnection(host, context=context)
    plain = socket.create_connection(("127.0.0.1", 443), timeout=60)
    connection.sock = context.wrap_socket(plain, server_hostname=host)
    return connection


def visit(site):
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
            except (OSError, http.client.HTTPException) as error:
                connection = None
                status, body = 0, repr(error)
            print(time.time(), status, *body.split()[:20], file=visits)
            time.sleep(PAUSE_S)


for site in sites:
    threading.Thread(target=visit, args=(site,)).start()
