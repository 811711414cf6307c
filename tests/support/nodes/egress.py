"""
A proxy as an egress selector leads to it: HTTP CONNECT on a Unix socket. It prints where each connection leads.

usage: egress.py SOCKET
"""

import asyncio
import sys


async def pass_on(reader, writer):
    """Copy until one side ends the connection."""
    while part := await reader.read(1 << 16):
        writer.write(part)
        await writer.drain()
    writer.close()


async def connect(reader, writer):
    """Lead one connection to where its first line says."""
    place = (await reader.readuntil(b"\r\n\r\n")).split()[1].decode()
    print(place, flush=True)
    address, _, port = place.rpartition(":")
    answers, asks = await asyncio.open_connection(address, int(port))
    writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
    await asyncio.gather(pass_on(reader, asks), pass_on(answers, writer))


async def main():
    """Serve until somebody ends it."""
    async with await asyncio.start_unix_server(connect, sys.argv[1]) as server:
        await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main())
