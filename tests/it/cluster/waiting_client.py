"""Connects to ADDRESS PORT, reads a greeting, and waits for more without sending anything."""

import socket
import sys

connection = socket.create_connection((sys.argv[1], int(sys.argv[2])))
connection.recv(100)
print("waiting", flush=True)
try:
    connection.recv(100)
    print("closed")
except ConnectionResetError:
    print("reset")
