"""Mounts a FUSE file system at /tmp in the container with this id, and never answers a request for a file."""

import ctypes
import os
import signal
import struct
import sys
from pathlib import Path

INIT = 26
CLONE_NEWNS = 0x20000
libc = ctypes.CDLL(None, use_errno=True)


def is_program(process):
    try:
        return sys.argv[1] in (process / "cgroup").read_text() and (process / "comm").read_text() == "sleep\n"
    except OSError:
        return False


program = next(filter(is_program, Path("/proc").glob("[0-9]*")))
device = os.open("/dev/fuse", os.O_RDWR)
assert libc.setns(os.open(program / "ns/mnt", os.O_RDONLY), CLONE_NEWNS) == 0, os.strerror(ctypes.get_errno())
options = f"fd={device},rootmode=40000,user_id=0,group_id=0,allow_other".encode()
assert libc.mount(b"dead", b"/tmp", b"fuse", 0, options) == 0, os.strerror(ctypes.get_errno())
signal.alarm(300)
while True:
    _, opcode, unique = struct.unpack_from("IIQ", os.read(device, 1 << 20))
    if opcode == INIT:
        # The header of the answer, and a `fuse_init_out` of protocol 7.22.
        os.write(device, struct.pack("IiQ", 40, 0, unique) + struct.pack("IIIIHHI", 7, 22, 0, 0, 0, 0, 4096))
    print("mounted" if opcode == INIT else "asked", flush=True)
