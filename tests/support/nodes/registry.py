"""
Debian's docker-registry and tinyproxy on the lab's master. The registries have TLS and share their images.

One asks for a password, and the other for a token that its service gives for the password, as Harbor and Docker Hub do.
"""

import base64
import hashlib
import json
import tarfile
import time

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding
from kclab import binaries, master, packages, worker

PACKAGES = ["docker-registry", "apache2-utils", "tinyproxy-bin"]
BASIC, TOKEN = f"{master.ADDRESS}:5000", f"{master.ADDRESS}:5001"
HIDDEN, PROXY = "hidden.lab:5000", f"http://{master.ADDRESS}:3128"  # only the proxy can resolve that name
USER, PASSWORD, PROXY_PASSWORD = "nodes", 'open "sesame" $1 %h\\', "sesame-for-the-proxy"
HOME = "/srv/registry"
REPOSITORIES = ("library/busybox", "pause", "team/app")
MEDIA = "application/vnd.oci.image"
TOKEN_SERVICE = """
import http.server, sys
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        is_known = self.headers["Authorization"] == open("login").read()
        self.send_response(200 if is_known else 401)
        self.end_headers()
        self.wfile.write(open("token.json", "rb").read() if is_known else b"{}")
    def do_POST(self):
        self.send_error(404)
http.server.ThreadingHTTPServer((sys.argv[1], 5002), Handler).serve_forever()
"""


def start(lab):
    """Start them, and return the certificate of their CA."""
    machine = lab.master
    packages.offer(lab, PACKAGES)
    machine.write(f"{HOME}/password", PASSWORD)
    script = f"""
        cd {HOME}; systemctl mask docker-registry; apt-get -qq update; apt-get -qqy install {" ".join(PACKAGES)}
        htpasswd -icB htpasswd {USER} <password; echo '{master.ADDRESS} hidden.lab' >>/etc/hosts
        openssl req -x509 -newkey rsa:2048 -nodes -keyout tls.key -out tls.crt -subj /CN=registry -days 2 \\
          -addext subjectAltName=IP:{master.ADDRESS},DNS:hidden.lab
    """
    machine.exec(["sh", "-ec", script])
    home = machine.root / HOME[1:]
    token = {"realm": f"http://{master.ADDRESS}:5002/token", "service": "lab", "issuer": "lab", "rootcertbundle": "tls.crt"}
    for name, host, auth in (
        ("basic", BASIC, {"htpasswd": {"realm": "lab", "path": "htpasswd"}}),
        ("token", TOKEN, {"token": token}),
    ):
        http = {"addr": host, "tls": {"certificate": "tls.crt", "key": "tls.key"}}
        config = {"version": "0.1", "storage": {"filesystem": {"rootdirectory": f"{HOME}/data"}}, "http": http, "auth": auth}
        (home / f"{name}.yml").write_text(json.dumps(config))
    (home / "login").write_text(f"Basic {base64.b64encode(f'{USER}:{PASSWORD}'.encode()).decode()}")
    (home / "token.json").write_text(json.dumps({"token": _token(home)}))
    (home / "service.py").write_text(TOKEN_SERVICE)
    (home / "proxy.conf").write_text(f"Port 3128\nTimeout 60\nMaxClients 20\nBasicAuth {USER} {PROXY_PASSWORD}\n")
    _fill(home / "data/docker/registry/v2")
    commands = ["docker-registry serve basic.yml", "docker-registry serve token.yml", "tinyproxy -d -c proxy.conf"]
    for number, command in enumerate([*commands, f"python3 service.py {master.ADDRESS}"]):
        machine.exec(["systemd-run", "--collect", f"--unit=registry-{number}", f"--working-directory={HOME}", *command.split()])
    return (home / "tls.crt").read_text()


def stop(lab):
    lab.master.exec(["systemctl", "stop", "registry-*"])


def _token(home):
    def encoded(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    header = {"typ": "JWT", "alg": "RS256", "x5c": ["".join((home / "tls.crt").read_text().splitlines()[1:-1])]}
    access = [{"type": "repository", "name": name, "actions": ["pull"]} for name in REPOSITORIES]
    claims = {"iss": "lab", "aud": "lab", "sub": USER, "exp": int(time.time()) + 86400, "access": access}
    body = b".".join(encoded(json.dumps(part).encode()) for part in (header, claims))
    key = serialization.load_pem_private_key((home / "tls.key").read_bytes(), None)
    return (body + b"." + encoded(key.sign(body, padding.PKCS1v15(), hashes.SHA256()))).decode()


def _fill(storage):
    """Store the lab's image with the tag 1 in each repository, each time with another ID."""

    def write(path, data):
        (storage / path).parent.mkdir(parents=True, exist_ok=True)
        (storage / path).write_bytes(data)

    def blob(directory, kind, data):
        digest = hashlib.sha256(data).hexdigest()
        write(f"blobs/sha256/{digest[:2]}/{digest}/data", data)
        write(f"repositories/{directory}/sha256/{digest}/link", f"sha256:{digest}".encode())
        return {"mediaType": f"{MEDIA}.{kind}", "digest": f"sha256:{digest}", "size": len(data)}

    with tarfile.open(binaries.default_cache() / worker.CACHED_IMAGES / "busybox.tar") as tar:
        config = json.load(tar.extractfile(json.load(tar.extractfile("manifest.json"))[0]["Config"]))
        layer = tar.extractfile("layer.tar").read()
    for name in REPOSITORIES:
        manifest = {
            "schemaVersion": 2,
            "mediaType": f"{MEDIA}.manifest.v1+json",
            "config": blob(f"{name}/_layers", "config.v1+json", json.dumps(config | {"author": name}).encode()),
            "layers": [blob(f"{name}/_layers", "layer.v1.tar", layer)],
        }
        digest = blob(f"{name}/_manifests/revisions", "manifest.v1+json", json.dumps(manifest).encode())["digest"]
        write(f"repositories/{name}/_manifests/tags/1/current/link", digest.encode())
