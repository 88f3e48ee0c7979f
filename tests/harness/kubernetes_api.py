"""Helm, and a real kube-apiserver on 127.0.0.1 that stores its objects in a node of Quorate. No controller runs."""

from __future__ import annotations

import json
import os
import secrets
import ssl
import subprocess
import tempfile
import urllib.error
import urllib.request
from typing import Any

from clusters import Cluster
from local_cluster import ROOT, conda_program, free_base_port
from nodes import WITHIN_S

CHART = ROOT / "deploy" / "helm" / "quorate"


def helm_program() -> str:
    return conda_program("helm", "helm", "4.2.0", searches_path=False, package="kubernetes-helm")


def apiserver_program() -> str:
    return conda_program("kube-apiserver", "kube-apiserver", "1.34.3", searches_path=False, package="kubernetes-server")


def kubectl_program() -> str:
    return conda_program("kubectl", "kubectl", "1.34.3", searches_path=False, package="kubernetes-client")


def run(*command: object, **options: Any) -> str:
    """The output of a command that must succeed."""
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def helm(*words: object, kubeconfig: str = os.devnull) -> str:
    """Runs Helm without the developer's own clusters and settings."""
    with tempfile.TemporaryDirectory() as home:
        return run(helm_program(), *words, env={"KUBECONFIG": kubeconfig, "HOME": home})


class ApiServer:
    def __init__(self, cluster: Cluster) -> None:
        folder, port, self.token = cluster.directory, free_base_port(1), secrets.token_hex()
        (store,) = cluster.start(1, [])
        for words in ["authority"], ["node", "api", "127.0.0.1"]:
            run(cluster.binary, "cert", *words, "--dir", folder)
        (folder / "tokens").write_text(f"{self.token},admin,1,system:masters\n")
        flags = f"""--etcd-servers=http://127.0.0.1:{store.port} --bind-address=127.0.0.1 --secure-port={port}
            --advertise-address=127.0.0.1 --endpoint-reconciler-type=none --service-cluster-ip-range=10.96.0.0/24
            --tls-cert-file=node-api.pem --tls-private-key-file=node-api.key --token-auth-file=tokens
            --service-account-issuer=test --service-account-key-file=node-api.pem --service-account-signing-key-file=node-api.key
            --feature-gates=PodTopologyLabelsAdmission=true"""
        with (folder / "apiserver.log").open("w") as log:
            process = subprocess.Popen([apiserver_program(), *flags.split()], cwd=folder, stdout=log, stderr=log)
        cluster.cleanup.enter_context(process)
        cluster.cleanup.callback(process.kill)
        self.url, self.tls = f"https://127.0.0.1:{port}", ssl.create_default_context(cafile=folder / "ca.pem")
        config = {
            "clusters": [{"name": "test", "cluster": {"server": self.url, "certificate-authority": "ca.pem"}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        self.kubeconfig = folder / "kubeconfig"
        self.kubeconfig.write_text(json.dumps(config))

        def is_ready() -> bool:
            assert process.poll() is None, "kube-apiserver has ended"
            try:
                return self.call("/readyz") == b"ok"
            except OSError:
                return False

        cluster.until("kube-apiserver is ready", is_ready)

    def call(self, path: str, body: str | dict[str, Any] | None = None, method: str | None = None) -> Any:
        """Gets an object, or posts one as YAML or as a dictionary."""
        data = None if body is None else (body if isinstance(body, str) else json.dumps(body)).encode()
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/yaml"}
        try:
            request = urllib.request.Request(self.url + path, data, headers, method=method)
            with urllib.request.urlopen(request, timeout=WITHIN_S, context=self.tls) as response:
                return json.load(response) if "json" in response.headers["Content-Type"] else response.read()
        except urllib.error.HTTPError as error:
            raise OSError(f"{path}: {error.read().decode()}") from None

    def add_namespace(self, name: str, standard: str = "restricted") -> None:
        """The namespace admits only pods that meet this Pod Security Standard."""
        labels = {"pod-security.kubernetes.io/enforce": standard}
        self.call("/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})

    def release(self, namespace: str, values: str) -> str:
        """Installs the release `quorate`, or changes some of its values."""
        words = "upgrade", "--install", "--reuse-values", "quorate", CHART, "--namespace", namespace, "--set", values
        return helm(*words, kubeconfig=str(self.kubeconfig))
