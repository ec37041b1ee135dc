"""kill_at.py TEXT ARGUMENT... runs the client through a relay, and kills it in place of the answer to the first request that has the text.

It fails if the client ends before that.
"""

import os
import selectors
import signal
import socket
import subprocess
import sys

text, *arguments = sys.argv[1:]
path = os.path.join(os.environ["HOSTS"], "relay.sock")
listener = socket.create_server(path, family=socket.AF_UNIX)
client = subprocess.Popen([os.environ["SHOAL"], "--host", f"unix://{path}", *arguments])
sockets = selectors.DefaultSelector()
sockets.register(listener, selectors.EVENT_READ)
of_client, fatal = set(), set()
while client.poll() is None:
    for key, _ in sockets.select(0.1)[:1]:
        source, sink = key.fileobj, key.data
        if source is listener:
            near, far = listener.accept()[0], socket.socket(socket.AF_UNIX)
            far.connect(os.environ["DOCKER_HOST"].removeprefix("unix://"))
            of_client.add(near)
            sockets.register(near, selectors.EVENT_READ, far)
            sockets.register(far, selectors.EVENT_READ, near)
        elif source in fatal:
            client.kill()
            client.wait()
        else:
            try:
                data = source.recv(1 << 16)
                sink.sendall(data)
            except ConnectionError:
                data = b""
            if source in of_client and text.encode() in data:
                fatal.add(sink)
            if not data:
                for end in source, sink:
                    sockets.unregister(end)
                    end.close()
os.remove(path)
if client.returncode != -signal.SIGKILL:
    sys.exit(f"the client has ended before a request with {text}")
