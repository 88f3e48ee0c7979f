"""The files for systemd, Docker, Kubernetes and Prometheus."""


def test_deployment_files_work(script):
    script("check.py")
