"""A proxy on port 8001 for the server on port 8000. It refuses to delete anything, even a lock."""

from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Proxy(BaseHTTPRequestHandler):
    def forward(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        # The only body that restic sends in chunks is an empty one.
        if "Transfer-Encoding" in self.headers:
            body = self.rfile.readline() + self.rfile.readline()
        server = HTTPConnection("127.0.0.1", 8000)
        server.request(self.command, self.path, body, dict(self.headers))
        answer = server.getresponse()
        self.send_response_only(answer.status)
        for name, value in answer.getheaders():
            if name != "Transfer-Encoding":
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(answer.read())

    do_GET = do_HEAD = do_POST = forward

    def do_DELETE(self):
        self.send_error(403)


class Server(ThreadingHTTPServer):
    request_queue_size = 64


Server(("127.0.0.1", 8001), Proxy).serve_forever()
