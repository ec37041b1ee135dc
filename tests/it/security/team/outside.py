"""A server at every address of its machine, with a file, a redirect, and a way to a registry.

Arguments: the address at which the registry is to answer too, and its own address.
"""

import http.server
import socket
import socketserver
import sys
import threading

public, private = ((text.split(":")[0], int(text.split(":")[1])) for text in sys.argv[1:3])


class Page(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        target = self.path.partition("/to/")[2]
        self.send_response(302 if target else 200)
        if target:
            self.send_header("Location", f"http://{target}")
        self.send_header("Content-Length", "7")
        self.end_headers()
        self.wfile.write(b"outside")

    def log_message(self, *_):
        pass


def copy(source, sink):
    try:
        while data := source.recv(65536):
            sink.sendall(data)
        sink.shutdown(socket.SHUT_WR)
    except OSError:
        pass


class Relay(socketserver.BaseRequestHandler):
    def handle(self):
        with socket.create_connection(private) as registry:
            threading.Thread(target=copy, args=(self.request, registry), daemon=True).start()
            copy(registry, self.request)


threading.Thread(target=socketserver.ThreadingTCPServer(public, Relay).serve_forever, daemon=True).start()
socketserver.ThreadingTCPServer(("0.0.0.0", 80), Page).serve_forever()
