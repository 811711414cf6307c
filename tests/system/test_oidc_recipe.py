"""The kubeconfig that the manual builds for OIDC is valid for the real kubectl. No nodes."""

import http.server
import os
import subprocess

PLUGIN = """#!/bin/sh
echo '{"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": {"token": "from-plugin"}}'
"""


class EchoToken(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(self.headers["Authorization"].encode())


def test_kubectl_sends_the_plugins_token(real_binaries, code_blocks, https_server, authorities, tmp_path):
    ca = authorities["kubernetes"]
    port = https_server(EchoToken, ca.issue("api", ["serverAuth"], ["127.0.0.1"]), ca, required=False)
    (tmp_path / "ca.crt").write_text(ca.crt)
    (tmp_path / "kubectl").symlink_to(real_binaries["kubectl"])
    (tmp_path / "kubectl-oidc_login").write_text(PLUGIN)
    (tmp_path / "kubectl-oidc_login").chmod(0o755)
    (recipe,) = [text for _, text in code_blocks("docs/access.md") if "set-credentials oidc" in text]
    script = f"""
        kubectl config set-cluster kubernetes --server=https://127.0.0.1:{port} --certificate-authority=ca.crt
        {recipe}
        kubectl --context=kubernetes get --raw /
    """
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "HOME": str(tmp_path)}
    result = subprocess.run(["bash", "-ec", script], cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert result.stdout.endswith("Bearer from-plugin"), result.stderr
