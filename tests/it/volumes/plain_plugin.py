"""A volume plugin that answers as carelessly as Docker allows. Usage: plain_plugin.py DIRECTORY"""

import http.server
import json
import os
import socketserver
import sys

SOCKET = "/run/docker/plugins/plain.sock"
root = sys.argv[1]


def answer(method, name):
    if method == "/Plugin.Activate":
        return 200, '{"implements": ["VolumeDriver"]}\n{}'
    if method == "/VolumeDriver.Create" and name == "huge":
        return 500, "the quota is used up\n"
    if method == "/VolumeDriver.Create":
        os.makedirs(f"{root}/{name}", exist_ok=True)
    if method == "/VolumeDriver.Mount":
        return 200, json.dumps({"MountPoint": f"{root}/{name}", "Err": None}) + "\nnull\n"
    return 200, "null"


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        question = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        status, body = answer(self.path, question.get("Name"))
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_):
        pass


os.makedirs(os.path.dirname(SOCKET), exist_ok=True)
if os.path.exists(SOCKET):
    os.remove(SOCKET)
socketserver.ThreadingUnixStreamServer(SOCKET, Handler).serve_forever()
