"""etcdctl's own two trials of a cluster: of its speed, and of what it takes to hold data."""

# `check perf` takes a minute by itself.
CHECKED_WITHIN_S = 180
# The other verdicts of `check perf` are on single requests.
VERDICTS = {"perf": "PASS: Throughput", "datascale": "PASS: Approximate system memory used"}


def ask(node, kind):
    done = node.run(f"check {kind} --load s", within_s=CHECKED_WITHIN_S)
    said = done.stdout + done.stderr
    node.tally.check(node.name, f"check {kind}", VERDICTS[kind] in said, True)
    if node.tally.failed:
        print(said)
