"""An API server, and the image of the binary under test."""

import shutil
import subprocess

import pytest
from clusters import temporary_cluster
from containers import Engine
from kubernetes_api import ApiServer
from kubernetes_pods import Image, buildah_program


@pytest.fixture(scope="module")
def api(binary):
    with temporary_cluster(binary) as cluster:
        yield ApiServer(cluster)


@pytest.fixture(scope="module")
def image(binary, tmp_path_factory):
    if subprocess.run(["unshare", "--net", "--mount", "true"], check=False).returncode or not buildah_program():
        pytest.skip("running pods needs root and buildah")
    folder = tmp_path_factory.mktemp("image")
    yield Image(binary, folder)
    shutil.rmtree(folder)


@pytest.fixture
def engine(cluster):
    if subprocess.run(["unshare", "--net", "--mount", "unshare", "--user", "true"], check=False).returncode:
        pytest.skip("running containers needs root and user namespaces")
    return Engine(cluster)
