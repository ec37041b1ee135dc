"""Runs a command that gives a shell, at a terminal. Checks its size, a new size, Ctrl-C and the exit code."""

import fcntl
import os
import pty
import select
import struct
import sys
import termios
import time

WAIT_SECONDS = 60


def resize(descriptor, rows, columns):
    fcntl.ioctl(descriptor, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))


def expect(text, typed=b""):
    """Types the keys again and again, until the terminal shows the text."""
    shown = b""
    deadline = time.monotonic() + WAIT_SECONDS
    while text not in shown:
        assert time.monotonic() < deadline, f"expected {text}, got {shown}"
        if select.select([terminal], [], [], 0.2)[0]:
            shown += os.read(terminal, 4096)
        else:
            os.write(terminal, typed)


client, terminal = pty.fork()
if client == 0:
    resize(0, 31, 101)
    os.execv(sys.argv[1], sys.argv[1:])
expect(b"# ")
expect(b"31 101", b"stty size\n")
resize(terminal, 42, 132)
expect(b"42 132", b"stty size\n")
os.write(terminal, b"sh -c 'echo $((6 * 111)); exec sleep 600'\n")
expect(b"666")
expect(b"# ", b"\x03")
os.write(terminal, b"exit 9\n")
assert os.waitstatus_to_exitcode(os.waitpid(client, 0)[1]) == 9
