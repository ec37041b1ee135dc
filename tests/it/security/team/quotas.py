"""`quotas.py IP:PORT ROOT TOKEN COUNT REQUEST` makes a request so many times, and keeps all of them open."""

import signal
import socket
import ssl
import sys

address, root, token, count, request = sys.argv[1:]
host, port = address.split(":")
context = ssl.create_default_context(cafile=root)
headers = f"Host: {host}\r\nAuthorization: Bearer {token}\r\nConnection: Upgrade\r\nUpgrade: tcp"
held = []
for _ in range(int(count)):
    tls = context.wrap_socket(socket.create_connection((host, int(port)), timeout=60), server_hostname=host)
    tls.sendall(f"{request} HTTP/1.1\r\n{headers}\r\n\r\n".encode())
    tls.recv(1)
    held.append(tls)
print("holding", flush=True)
signal.pause()
