#!/usr/bin/env python3
"""A TCP relay that makes a server seem far away, and counts what goes through it.

    delay.py MILLISECONDS TARGET --listen HOST:PORT        relays until it is ended
    delay.py MILLISECONDS TARGET FIGURES -- COMMAND...     relays while the command runs, and ends as that does

MILLISECONDS is the time of a round trip. TARGET is HOST:PORT, or the path of a Unix socket. The command finds the relay's port
on 127.0.0.1 in the variable RELAY_PORT. The file FIGURES gets one line: round trips, connections, bytes to the server, bytes
from it, and the command's milliseconds.

The round trips are the longest chain in which each request was sent after the answer to the one before had arrived. So requests
that are under way together count once, and so does an answer that streams. TCP's own handshake is neither delayed nor counted.
"""

import asyncio
import os
import sys
import time

# The bytes that may be under way in one direction of a connection are at most the product of these.
READ_BYTES = 256 << 10
PIECES_MAX = 256


class Relay:
    def __init__(self, round_trip_ms, target):
        self.delay = round_trip_ms / 2000
        self.target = target
        self.trips = self.connections = self.sent = self.received = 0

    async def connect(self):
        if "/" in self.target:
            return await asyncio.open_unix_connection(self.target)
        return await asyncio.open_connection(*self.target.rsplit(":", 1))

    async def serve(self, client_reader, client_writer):
        self.connections += 1
        # The place in the chain of the last request that has reached the server on this connection.
        asked = 0

        def read_request(data):
            self.sent += len(data)
            return self.trips + 1

        def deliver_request(place):
            nonlocal asked
            asked = place

        def read_answer(data):
            self.received += len(data)
            return asked

        def deliver_answer(place):
            self.trips = max(self.trips, place)

        writers = [client_writer]
        try:
            server_reader, server_writer = await self.connect()
            writers.append(server_writer)
            await asyncio.gather(
                self.carry(client_reader, server_writer, read_request, deliver_request),
                self.carry(server_reader, client_writer, read_answer, deliver_answer),
            )
        except (OSError, asyncio.CancelledError):
            pass
        finally:
            for writer in writers:
                writer.close()

    async def carry(self, reader, writer, on_read, on_delivery):
        """Passes each piece on after the delay. Later pieces don't wait for it, so the delay does not limit the rate."""
        pieces = asyncio.Queue(PIECES_MAX)

        async def read():
            data = True
            while data:
                try:
                    data = await reader.read(READ_BYTES)
                except OSError:
                    data = b""
                await pieces.put((time.monotonic() + self.delay, data, on_read(data)))

        reading = asyncio.create_task(read())
        try:
            while True:
                due, data, place = await pieces.get()
                await asyncio.sleep(due - time.monotonic())
                if not data:
                    return writer.write_eof()
                on_delivery(place)
                writer.write(data)
                await writer.drain()
        finally:
            reading.cancel()


async def main(milliseconds, target, *rest):
    relay = Relay(int(milliseconds), target)
    if rest[0] == "--listen":
        server = await asyncio.start_server(relay.serve, *rest[1].rsplit(":", 1))
        return await server.serve_forever()
    figures, _, *command = rest
    server = await asyncio.start_server(relay.serve, "127.0.0.1", 0, backlog=1024)
    variables = dict(os.environ, RELAY_PORT=str(server.sockets[0].getsockname()[1]))
    start = time.monotonic()
    code = await (await asyncio.create_subprocess_exec(*command, env=variables)).wait()
    with open(figures, "w") as file:
        print(relay.trips, relay.connections, relay.sent, relay.received, round((time.monotonic() - start) * 1000), file=file)
    return code


sys.exit(asyncio.run(main(*sys.argv[1:])) if len(sys.argv) > 4 else __doc__)
