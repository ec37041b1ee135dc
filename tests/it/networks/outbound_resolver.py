"""A resolver on ::1 for which every name has only the given IPv6 address. It detaches once it listens."""

import os
import socket
import struct
import sys

AAAA = 28
HEADER_BYTES = 12

server = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
server.bind(("::1", 53))
if os.fork():
    sys.exit()
# The record's name is a pointer to that of the question.
record = struct.pack("!HHHIH", 0xC000 + HEADER_BYTES, AAAA, 1, 0, 16) + socket.inet_pton(socket.AF_INET6, sys.argv[1])
while True:
    query, client = server.recvfrom(512)
    question = query[HEADER_BYTES : query.index(0, HEADER_BYTES) + 5]
    answers = int(question[-4:-2] == struct.pack("!H", AAAA))
    server.sendto(query[:2] + struct.pack("!5H", 0x8180, 1, answers, 0, 0) + question + record * answers, client)
