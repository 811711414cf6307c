"""
A client of the API: asks ``/api`` at one address, on new connections and on one that it keeps, until its input ends.

Runs inside the lab's network: ``endpoint_client.py ADDRESS TIMEOUT_S CA CERTIFICATE KEY [OBJECT]``. With the path of an object,
it changes that instead, so that each request needs etcd. Prints, as JSON, how many requests
were answered, what each other one met and when (seconds since the epoch), and the longest time without an answer.
"""

import http.client
import json
import re
import ssl
import sys
import threading
import time

PERIOD_S = 0.05
# A kept connection that is closed between two requests is opened again, as every client does. A server that stops may answer 429
# on it (kubeadm's: 503), with Retry-After: the client asks again (docs/endpoint.md, "Put a load balancer in front").
RETRY = "Retry-After"
# A leader of etcd that hands over drops writes. Its own client is told at once, and that of a follower times out after 7 s.
DROPPED = "dropped by etcd"
DROP_MESSAGE = re.compile(rb'raft proposal dropped"|etcdserver: request timed out(, possibly due to previous leader failure)?"')
CLOSED = (http.client.RemoteDisconnected, ConnectionResetError, BrokenPipeError)


def ask(connection):
    """Return None for an answer, or what went wrong."""
    try:
        if len(sys.argv) > 6:
            patch = json.dumps({"metadata": {"annotations": {"at": str(time.time())}}})
            connection.request("PATCH", sys.argv[6], patch, {"Content-Type": "application/merge-patch+json"})
        else:
            connection.request("GET", "/api")
        answer = connection.getresponse()
        body = answer.read()
        if answer.status != 200:
            connection.close()
        if answer.status == 500 and DROP_MESSAGE.search(body):
            return DROPPED
        return None if answer.status == 200 else RETRY if answer.getheader("Retry-After") else f"{answer.status} {body[:300]}"
    except (OSError, http.client.HTTPException) as exc:
        connection.close()
        return exc


def client(keeps, address, timeout_s, context, found, stop):
    connection = http.client.HTTPSConnection(address, 6443, context=context, timeout=timeout_s)
    last = time.monotonic()
    while not stop.wait(PERIOD_S):
        fault = ask(connection)
        if keeps and (isinstance(fault, CLOSED) or fault == RETRY):
            fault = ask(connection)
        if fault:
            found["failed"].append([round(time.time(), 2), "kept" if keeps else "new", str(fault)])
        else:
            found["answered"] += 1
            found["longest_s"] = max(found["longest_s"], round(time.monotonic() - last, 2))
            last = time.monotonic()
        if not keeps:
            connection.close()
    found["longest_s"] = max(found["longest_s"], round(time.monotonic() - last, 2))


def main():
    address, timeout_s, authority, certificate, key = sys.argv[1:6]
    context = ssl.create_default_context(cafile=authority)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # as in Go, because an adopted cluster's CA may lack extensions
    context.load_cert_chain(certificate, key)
    found, stop = {"answered": 0, "failed": [], "longest_s": 0}, threading.Event()
    common = (address, float(timeout_s), context, found, stop)
    threads = [threading.Thread(target=client, args=(keeps, *common)) for keeps in (False, True)]
    for thread in threads:
        thread.start()
    sys.stdin.read()
    stop.set()
    for thread in threads:
        thread.join()
    print(json.dumps(found))


if __name__ == "__main__":
    main()
