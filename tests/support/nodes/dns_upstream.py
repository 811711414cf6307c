"""A DNS server of the site, which gives every name one address, and has no other records."""

SERVER = """
import socket, sys
server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
server.bind((sys.argv[1], int(sys.argv[2])))
while True:
    query, client = server.recvfrom(512)
    question = query[12 : query.index(0, 12) + 5]
    record = bytes.fromhex("c00c 0001 0001 00000005 0004") + socket.inet_aton(sys.argv[3]) if question[-3] == 1 else b""
    server.sendto(query[:2] + bytes([0x81, 0x80, 0, 1, 0, bool(record), 0, 0, 0, 0]) + question + record, client)
"""


def start(node, port, address):
    node.exec(["systemd-run", f"--unit=dns-{port}", "python3", "-c", SERVER, node.address, str(port), address])


def stop(node, port):
    node.exec(["systemctl", "stop", f"dns-{port}"])
