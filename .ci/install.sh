# shellcheck shell=bash
# Installs what the lints and the system tests need. A script would install its own part, but then two could run apt-get at the
# same time, and take processor time from the servers of other lanes.

# call SCRIPT STATEMENTS: runs Python with the names of a script.
call() {
  PYTHONPATH=$(dirname "$1"):tools:tests/redis:tests/kafka python3 -c "from $(basename "$1" .py) import *; $2"
}

# installed python_with|node_modules_with HOME PACKAGE...: installs packages in the cache, and prints the path that uses them.
installed() {
  PYTHONPATH=tools python3 -c "import sys, local_cluster; print(local_cluster.$1(*sys.argv[1:]))" "${@:2}" | tail -n 1
}

python_with_pytest() {
  installed python_with pytest pytest==9.2.0
}

cargo_deny() {
  local program
  program=$(call tools/local_cluster.py 'print(conda_program("cargo-deny", "cargo-deny", "0.19.0"))') && "$program" "$@"
}

# dependencies restore|save WORKSPACE BUILD
dependencies() {
  PYTHONPATH=tools python3 .ci/dependencies.py "$@"
}

libfaketime() {
  [ -z "$(find /usr/lib* -maxdepth 3 -name libfaketime.so.1 2>/dev/null)" ] || return 0
  ((EUID == 0)) || { echo "libfaketime is missing; install it, for instance with \`apt-get install libfaketime\`" && return 1; }
  apt-get -qq update && DEBIAN_FRONTEND=noninteractive apt-get -qq install -y --no-install-recommends libfaketime
}

install_for_main_cases() {
  libfaketime &&
    python_with_pytest &&
    python3 tools/local_cluster.py &&
    call tests/page/lab_page.py 'chromium(); driver()' &&
    call tests/redis/servers.py 'redis_program(); valkey_program()' &&
    call tests/redis/clients.py 'from local_cluster import python_with; python_with("redis-py", PACKAGE)' &&
    call tests/redis/libraries.py 'install_libraries(); install_channels(); install_sidekiq()' &&
    call tests/kafka/kafka_programs.py 'python_clients(); kcat()' &&
    call tests/services/consul_programs.py 'consul_program(); python_clients(); dig()' &&
    call examples/shop/run.py 'install()' &&
    call tests/deploy/check.py 'promtool(); python_with("deploy-checkers", *PACKAGES)' &&
    call tests/interop/certificates.py 'python_with("certificates", *PACKAGES)' &&
    call tests/interop/python_clients.py '[python_with(f"client-{name}", *pins) for name, pins in PACKAGES.items()]' &&
    call tests/interop/node_client.py 'installed()' &&
    call tests/conformance/run.py 'python_with("conformance", *PACKAGES)'
}

install_for_other_cases() {
  local clients=${target:?}/redis-clients
  call tests/harness/patroni_members.py 'postgres_binaries()' &&
    call tests/harness/kubernetes_api.py 'helm_program(); apiserver_program(); kubectl_program()' &&
    call tests/harness/kubernetes_pods.py 'buildah_program()' &&
    call tests/harness/containers.py 'podman_folders(); compose_program()' &&
    call tests/harness/s3_server.py 'weed_program()' &&
    call tests/redis/servers.py 'import shutil; shutil.which("age") or install_from_debian("age")' &&
    call tools/local_cluster.py 'etcd_program(); etcd_go_clients()' &&
    call tests/harness/etcd_programs.py 'jetcd_class_path(); coredns_program(); debian_etcdctl()' &&
    call tests/kafka/kafka_programs.py 'jars(); kafkajs(); go_clients(); kafkatop()' &&
    call tests/services/consul_programs.py 'go_clients(); spring_application(); nomad_program(); vault_program(); case_clients()' &&
    call tests/redis/failover_clients.py 'java_class_path(); go_program()' &&
    call tests/redis/servers.py 'exporter_program()' &&
    call tests/redis/libraries.py 'install_laravel()' &&
    dependencies restore tests/redis/rust-client "$clients/debug" &&
    call tests/redis/other_clients.py 'install_phpredis(); build_rust_client((TARGET / "redis-clients").resolve())' &&
    dependencies save tests/redis/rust-client "$clients/debug"
}
