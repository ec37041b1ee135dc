"""A CDN that forces HTTPS: it redirects plain requests, and asks the origin only by HTTPS, with any certificate.

Usage: acme_cdn.py ORIGIN. Both ports take both protocols, because Pebble follows a redirect on the port that it began with.
"""
import http.client, http.server, socket, ssl, sys, threading

tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("api.crt", "api.key")


class Edge(http.server.BaseHTTPRequestHandler):
    def setup(self):
        self.is_secure = self.request.recv(1, socket.MSG_PEEK) == b"\x16"
        if self.is_secure:
            self.request = tls.wrap_socket(self.request, server_side=True)
        super().setup()

    def do_GET(self):
        host = self.headers["Host"].split(":")[0]
        status, body = self.fetch(host) if self.is_secure else (301, b"")
        self.send_response(status)
        self.send_header("Location", f"https://{host}{self.path}")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def fetch(self, host):
        origin = http.client.HTTPConnection(host)
        try:
            connection = socket.create_connection((sys.argv[1], 443), 5)
            origin.sock = ssl._create_unverified_context().wrap_socket(connection, server_hostname=host)
        except OSError:
            return 525, b""
        origin.request("GET", self.path)
        response = origin.getresponse()
        return response.status, response.read()


for port in 80, 443:
    threading.Thread(target=http.server.ThreadingHTTPServer(("", port), Edge).serve_forever).start()
