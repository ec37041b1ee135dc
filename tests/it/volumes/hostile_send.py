"""Stands in for `btrfs send -q [-p PARENT] SNAPSHOT`, and prints the stream that the file `attack` names."""
import os
import struct
import subprocess
import sys
import time

SUBVOL, MKFILE, MKNOD, SYMLINK, RENAME, WRITE, CLONE, END = 1, 3, 5, 8, 9, 15, 16, 21
UUID, CTRANSID, INO, MODE, RDEV, PATH, PATH_TO, PATH_LINK, OFFSET, DATA = 1, 2, 3, 5, 8, 15, 16, 17, 18, 19
CLONE_UUID, CLONE_CTRANSID, CLONE_PATH, CLONE_OFFSET, CLONE_LEN = 20, 21, 22, 23, 24


def crc_of_byte(crc):
    for _ in range(8):
        crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc


CRC = [crc_of_byte(byte) for byte in range(256)]


def command(number, attributes):
    body = b""
    for kind, value in attributes.items():
        value = struct.pack("<Q", value) if isinstance(value, int) else os.fsencode(value)
        body += struct.pack("<HH", kind, len(value)) + value
    crc = 0
    for byte in struct.pack("<IHI", len(body), number, 0) + body:
        crc = crc >> 8 ^ CRC[(crc ^ byte) & 255]
    return struct.pack("<IHI", len(body), number, crc) + body


def create(path):
    return command(MKFILE, {PATH: path, INO: 300})


def write(path, offset=0):
    return command(WRITE, {PATH: path, OFFSET: offset, DATA: "attacked\n"})


attack, out = open("attack").read().strip(), sys.stdout.buffer
name, parent = os.path.basename(sys.argv[-1]), os.path.basename(sys.argv[-2])
if attack == "cut":
    whole = subprocess.run(["./btrfs", *sys.argv[1:]], stdout=subprocess.PIPE, check=True).stdout
    # `btrfs receive` takes a stream without its last command for a whole one.
    out.write(whole[: -len(command(END, {}))])
    sys.exit(1)

uuid, top = os.urandom(16), "../" * 20 + os.getcwd()
out.write(b"btrfs-stream\0" + struct.pack("<I", 1))
out.write(command(SUBVOL, {PATH: "other" if attack == "misnamed" else name, UUID: uuid, CTRANSID: 1}))
if attack == "flood":
    out.write(create("file"))
    # Each of these writes takes a whole block.
    for block in range(1 << 20):
        out.write(write("file", block * 4096))
        # The standby's reserve is tiny here, and is meant to last for some seconds.
        if block % 256 == 0:
            time.sleep(0.1)
steal = {CLONE_UUID: uuid, CLONE_CTRANSID: 1, CLONE_PATH: "../../../../../secret", CLONE_OFFSET: 0, CLONE_LEN: 4096}
attacks = {
    "link": [command(SYMLINK, {PATH: "link", INO: 300, PATH_LINK: os.getcwd()}), write("link/victim")],
    "dots": [create(top + "/planted")],
    "system": [create("../../usr/planted")],
    "device": [command(MKNOD, {PATH: "null", INO: 300, MODE: 0o20666, RDEV: os.makedev(1, 3)}), write("null")],
    "steal": [create("loot"), command(CLONE, {PATH: "loot", OFFSET: 0, **steal})],
    "rename": [command(RENAME, {PATH: "../" + parent, PATH_TO: "../gone"})],
    "overwrite": [write(f"../{parent}/rows")],
    "misnamed": [],
}
out.write(b"".join(attacks[attack]) + command(END, {}))
