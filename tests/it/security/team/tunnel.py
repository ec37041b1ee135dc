"""`tunnel.py IP:PORT ROOT TOKEN TASK HEAD…` sends requests through one tunnel for `copy-out`, and prints the status of each answer."""

import re
import socket
import ssl
import struct
import sys

END, TAKEN = 0, 0xFFFFFFFF

address, root, token, task, *heads = sys.argv[1:]
host, port = address.split(":")
plain = socket.create_connection((host, int(port)), timeout=20)
with ssl.create_default_context(cafile=root).wrap_socket(plain, server_hostname=host) as tls:
    headers = f"Host: {host}\r\nAuthorization: Bearer {token}\r\nConnection: Upgrade\r\nUpgrade: tcp\r\nShoal-Purpose: copy-out"
    tls.sendall(f"POST /shoal/v1/tasks/{task}/tunnel HTTP/1.1\r\n{headers}\r\n\r\n".encode())
    answers = tls.makefile("rb")
    status = answers.readline()
    assert b" 101 " in status, status
    while answers.readline().strip():
        pass
    requests = "".join(f"{head}\r\n\r\n" for head in heads).encode()
    tls.sendall(struct.pack(">I", len(requests)) + requests)
    data = b""
    while (length := struct.unpack(">I", answers.read(4))[0]) != END:
        if length != TAKEN:
            data += answers.read(length)
    print(*re.findall(r"HTTP/1\.[01] (\d+)", data.decode(errors="replace")))
