"""The hold of the feature level. The row `held-upgrade` of the guarantees goes back to an earlier release."""

import json

from restoring import at, end_hold, run, start_at_level_0

HOLD = "--hold-feature-level"


def status(cluster, node):
    return json.loads(run(cluster, "upgrade", "status", "--json", *at(node)).stdout)


def test_one_member_holds_the_level_until_the_upgrade_is_finalized(cluster):
    first, second, held = start_at_level_0(cluster, 3)
    end_hold(cluster, [first, second])
    assert held.stop() == 0
    assert "does not answer" in run(cluster, "upgrade", "finalize", *at(first), code=1).stderr
    held.start()
    cluster.await_ready(held)

    quota = ("user", "quota", "set", "--each-user", "--requests=100000")
    cluster.until("a quota is refused", lambda: "upgrade finalize" in run(cluster, *quota, *at(held), code=1).stderr)
    before = status(cluster, held)
    assert (before["feature_level"], before["is_held"], held.metric("quorate_upgrade_held")) == (0, True, 1)
    assert [it["name"] for it in before["members"] if it["holds_level"]] == [held.name]

    cluster.until("the upgrade is final", lambda: first.command("upgrade", "finalize") is not None)
    cluster.until("a quota is set", lambda: held.command(*quota) is not None)
    after = status(cluster, held)
    assert (after["feature_level"], after["is_held"]) == (held.metric("quorate_feature_level_known"), False)


def test_a_new_cluster_has_nothing_to_hold(cluster):
    (node,) = cluster.start(1, ["--redis", HOLD])
    assert "is the highest" in run(cluster, "upgrade", "status", *at(node)).stdout


def test_a_single_member_ends_its_hold(cluster):
    (node,) = start_at_level_0(cluster, 1)
    cluster.await_introductions()
    run(cluster, "upgrade", "finalize", *at(node))
    assert node.metric("quorate_feature_level ") == node.metric("quorate_feature_level_known")
