"""Reads, writes, transactions and compaction."""

import grpc
from catalogue import case

ALL = {"key": b"\0", "range_end": b"\0"}
PAIRS = ((b"a", b"5"), (b"b", b"3"), (b"c", b"4"), (b"d", b"1"), (b"e", b"2"))


def filled(s):
    """Five keys of which no two orders agree: the order of keys, of values, of versions, of creation, of change."""
    for key in (b"c", b"a", b"e", b"b", b"d"):
        s.put(key, b"old")
    for key, value in (PAIRS[3], PAIRS[0], PAIRS[2], PAIRS[4], PAIRS[1]):
        s.put(key, value)
    for key, value, more in ((b"b", b"3", 3), (b"e", b"2", 1), (b"d", b"1", 2)):
        for _ in range(more):
            s.put(key, value)


def op(kind, **fields):
    return {f"request_{kind}": fields}


def compare(target, result, key, **fields):
    return {"target": target, "result": result, "key": key, **fields}


@case
def put_and_get(s):
    s.call("KV.Range", key=b"a")
    s.call("KV.Put", key=b"a", value=b"1")
    s.call("KV.Range", key=b"a")
    s.call("KV.Put", key=b"a", value=b"2", prev_kv=True)
    s.call("KV.Put", key=b"b", prev_kv=True)
    s.call("KV.Range", key=b"b")
    s.call("KV.Put", key=b"a", ignore_value=True, prev_kv=True)
    s.call("KV.Range", key=b"a")


@case
def bytes_of_all_kinds(s):
    for key in (b"\0", b"\xff\xff", b"\xc3\x28", b"a b\n", "ключ".encode()):
        s.call("KV.Put", key=key, value=key[::-1])
        s.call("KV.Range", key=key)


@case
def puts_that_are_wrong(s):
    s.call("KV.Put", value=b"1")
    s.call("KV.Put")
    s.call("KV.Put", key=b"none", ignore_value=True)
    s.call("KV.Put", key=b"none", ignore_lease=True)
    s.put(b"a")
    s.call("KV.Put", key=b"a", value=b"1", ignore_value=True)
    s.call("KV.Put", key=b"a", value=b"1", lease=5, ignore_lease=True)
    s.call("KV.Put", key=b"a", value=b"1", lease=5, ignore_lease=True, ignore_value=True)
    s.call("KV.Range", key=b"a")


@case
def too_large(s):
    s.call("KV.Put", key=b"a", value=bytes(1_500_000))
    s.call("KV.Put", key=b"a", value=bytes(1_572_864))
    s.call("KV.Put", key=b"a", value=bytes(1_600_000))
    s.call("KV.Put", key=bytes(1_600_000))
    s.call("KV.Put", key=b"a", value=bytes(3_000_000))
    s.call("KV.Range", **ALL, count_only=True)


@case
def ranges(s):
    filled(s)
    s.call("KV.Range", key=b"b", range_end=b"d")
    s.call("KV.Range", key=b"b", range_end=b"b")
    s.call("KV.Range", key=b"d", range_end=b"b")
    s.call("KV.Range", key=b"c", range_end=b"\0")
    s.call("KV.Range", **ALL)
    s.call("KV.Range", key=b"\0")
    s.call("KV.Range", key=b"bb", range_end=b"d\0")
    s.call("KV.Range", key=b"c", range_end=b"\0\0")


@case
def ranges_that_are_wrong(s):
    s.call("KV.Range")
    s.call("KV.Range", range_end=b"b")
    s.call("KV.Range", range_end=b"\0")
    s.call("KV.Range", count_only=True)


# Not asked: a target outside the closed set. etcd 3.5.1 crashes immediately, on every node that applies it.
@case
def in_an_unknown_order(s):
    filled(s)
    s.call("KV.Range", **ALL, sort_order=7, keys_only=True)


@case
def limits(s):
    filled(s)
    for limit in (0, 1, 3, 5, 6, -1, 1 << 40, -(1 << 63)):
        s.call("KV.Range", **ALL, limit=limit)
    s.call("KV.Range", key=b"a", limit=1)
    s.call("KV.Range", **ALL, limit=2, count_only=True)


@case
def counts_and_keys(s):
    filled(s)
    s.call("KV.Range", **ALL, count_only=True)
    s.call("KV.Range", **ALL, keys_only=True)
    s.call("KV.Range", **ALL, keys_only=True, count_only=True)
    s.call("KV.Range", key=b"none", count_only=True)
    s.call("KV.Range", key=b"c", keys_only=True)


@case
def in_order(s):
    filled(s)
    for target in ("KEY", "VERSION", "CREATE", "MOD", "VALUE"):
        for order in ("NONE", "ASCEND", "DESCEND"):
            s.call("KV.Range", **ALL, sort_target=target, sort_order=order, keys_only=True)


@case
def in_order_with_a_limit(s):
    filled(s)
    for target in ("KEY", "VERSION", "CREATE", "MOD", "VALUE"):
        for order in ("ASCEND", "DESCEND"):
            s.call("KV.Range", **ALL, sort_target=target, sort_order=order, limit=2)


@case
def with_a_limit_and_a_target_but_without_an_order(s):
    filled(s)
    s.call("KV.Range", **ALL, sort_target="MOD", limit=2, keys_only=True)


@case
def in_order_of_values_that_are_the_same(s):
    for key in (b"c", b"a", b"b"):
        s.put(key, b"same")
    for order in ("ASCEND", "DESCEND"):
        s.call("KV.Range", **ALL, sort_target="VALUE", sort_order=order)


@case
def between_revisions(s):
    filled(s)
    at = s.base
    for bounds in ({"min_mod_revision": at + 8}, {"max_mod_revision": at + 8}, {"min_create_revision": at + 3},
                   {"max_create_revision": at + 3}, {"min_mod_revision": at + 7, "max_mod_revision": at + 8},
                   {"min_mod_revision": at + 100}, {"max_mod_revision": 1}, {"min_mod_revision": -1},
                   {"max_create_revision": -1}):
        s.call("KV.Range", **ALL, **bounds, keys_only=True)
    s.call("KV.Range", **ALL, min_mod_revision=at + 8, limit=1, keys_only=True)
    s.call("KV.Range", **ALL, min_mod_revision=at + 8, limit=4, keys_only=True)
    s.call("KV.Range", **ALL, max_create_revision=at + 4, limit=2, sort_order="DESCEND", keys_only=True)
    s.call("KV.Range", **ALL, max_create_revision=at + 2, count_only=True)


@case
def at_old_revisions(s):
    s.put(b"a", b"1"), s.put(b"b", b"1"), s.put(b"a", b"2"), s.delete(b"a"), s.put(b"a", b"3")
    for ahead in range(1, 6):
        s.call("KV.Range", **ALL, revision=s.base + ahead)
    s.call("KV.Range", key=b"a", revision=s.base + 6)
    s.call("KV.Range", key=b"a", revision=1 << 60)
    s.call("KV.Range", key=b"a", revision=-1)
    s.call("KV.Range", key=b"a", revision=s.base + 3, count_only=True)


@case
def serializable(s):
    s.put(b"a", b"1")
    s.call("KV.Range", key=b"a", serializable=True)
    s.call("KV.Range", key=b"a", serializable=True, revision=s.base + 9)
    s.call("KV.Range", serializable=True)


@case
def through_every_node(s):
    for node in range(3):
        s.call("KV.Put", node, key=b"a", value=b"%d" % node)
        for other in range(3):
            s.call("KV.Range", other, key=b"a")


@case
def deletions(s):
    filled(s)
    s.call("KV.DeleteRange", key=b"none")
    s.call("KV.DeleteRange", key=b"a")
    s.call("KV.DeleteRange", key=b"b", prev_kv=True)
    s.call("KV.DeleteRange", key=b"c", range_end=b"e", prev_kv=True)
    s.call("KV.DeleteRange", key=b"c", range_end=b"c")
    s.call("KV.DeleteRange", key=b"d", range_end=b"c")
    s.call("KV.DeleteRange", key=b"d", range_end=b"\0", prev_kv=True)
    s.call("KV.DeleteRange", **ALL)
    s.put(b"a")
    s.call("KV.Range", key=b"a")


@case
def deletions_that_are_wrong(s):
    s.call("KV.DeleteRange")
    s.call("KV.DeleteRange", range_end=b"\0")


@case
def transactions(s):
    s.put(b"a", b"1")
    s.call("KV.Txn")
    s.call("KV.Txn", compare=[compare("VALUE", "EQUAL", b"a", value=b"1")], success=[op("range", key=b"a")])
    s.call("KV.Txn", compare=[compare("VALUE", "EQUAL", b"a", value=b"2")], failure=[op("put", key=b"b", value=b"x")])
    s.call("KV.Txn", success=[op("put", key=b"c", value=b"1", prev_kv=True), op("range", **ALL),
                              op("delete_range", key=b"a", prev_kv=True), op("range", **ALL)])
    s.call("KV.Txn", success=[op("range", key=b"none"), op("delete_range", key=b"none")])
    s.call("KV.Txn", success=[op("range", **ALL, limit=1, sort_order="DESCEND")])


@case
def comparisons(s):
    s.put(b"a", b"1"), s.put(b"a", b"2")
    tries = {
        "VERSION": [{"version": value} for value in (0, 1, 2, 3)],
        "CREATE": [{"create_revision": s.base + ahead} for ahead in (0, 1, 2)] + [{"create_revision": 0}],
        "MOD": [{"mod_revision": s.base + ahead} for ahead in (1, 2, 3)] + [{"mod_revision": -1}],
        "VALUE": [{"value": value} for value in (b"", b"1", b"2", b"3")],
    }
    for target, operands in tries.items():
        for result in ("EQUAL", "GREATER", "LESS", "NOT_EQUAL"):
            for operand in operands:
                for key in (b"a", b"none"):
                    answer = s.quietly("KV.Txn", compare=[compare(target, result, key, **operand)])
                    shown = {name: s.transcript.revision(value) if "revision" in name else value for name, value in operand.items()}
                    s.note(f"{target} of {key} {result} {shown}: {answer.succeeded}")


@case
def comparisons_of_ranges(s):
    filled(s)
    for result in ("EQUAL", "GREATER", "LESS", "NOT_EQUAL"):
        for ends in ({"key": b"a", "range_end": b"c"}, ALL, {"key": b"x", "range_end": b"z"}, {"key": b"b", "range_end": b"a"}):
            s.call("KV.Txn", compare=[{"target": "VERSION", "result": result, "version": 2, **ends}])


@case
def comparisons_with_another_operand_than_the_target(s):
    s.put(b"a", b"1")
    s.call("KV.Txn", compare=[compare("VERSION", "EQUAL", b"a", value=b"1")])
    s.call("KV.Txn", compare=[compare("VALUE", "EQUAL", b"a", version=1)])
    s.call("KV.Txn", compare=[compare("MOD", "EQUAL", b"none")])
    s.call("KV.Txn", compare=[compare("CREATE", "GREATER", b"a")])
    s.call("KV.Txn", compare=[compare("VALUE", "EQUAL", b"none")])


@case
def comparisons_with_an_unknown_result(s):
    s.put(b"a", b"1")
    s.call("KV.Txn", compare=[compare("VERSION", 9, b"a", version=1)])


@case
def comparisons_with_an_unknown_target(s):
    s.put(b"a", b"1")
    s.call("KV.Txn", compare=[compare(9, "EQUAL", b"a", version=1)])


@case
def all_comparisons_must_hold(s):
    s.put(b"a", b"1"), s.put(b"b", b"2")
    good, bad = compare("VALUE", "EQUAL", b"a", value=b"1"), compare("VALUE", "EQUAL", b"b", value=b"1")
    for conditions in ([good, good], [good, bad], [bad, good], [bad, bad]):
        s.call("KV.Txn", compare=conditions)


@case
def transactions_in_transactions(s):
    s.put(b"a", b"1")
    holds = compare("VALUE", "EQUAL", b"a", value=b"1")
    inner = op("txn", compare=[holds], success=[op("put", key=b"b", value=b"in")], failure=[op("put", key=b"c", value=b"out")])
    s.call("KV.Txn", success=[inner])
    s.call("KV.Txn", success=[op("put", key=b"a", value=b"2"), inner])
    s.call("KV.Txn", success=[op("txn", success=[op("txn", success=[op("range", **ALL)])])])
    s.call("KV.Txn", success=[op("txn")])
    s.call("KV.Txn", success=[op("txn", success=[op("range", key=b"a")]), op("range", key=b"b")])


@case
def writes_of_one_transaction_share_a_revision(s):
    s.call("KV.Txn", success=[op("put", key=key, value=b"1") for key in (b"b", b"a")] + [op("range", **ALL)])
    s.call("KV.Range", **ALL)
    s.call("KV.Txn", success=[op("delete_range", **ALL), op("put", key=b"\0", value=b"1")])
    s.call("KV.Txn", success=[op("delete_range", key=b"a", range_end=b"c"), op("put", key=b"d", value=b"1"),
                              op("range", **ALL)])
    s.call("KV.Range", **ALL)


@case
def duplicate_keys(s):
    put_a, put_b, delete_a = op("put", key=b"a"), op("put", key=b"b"), op("delete_range", key=b"a")
    delete_all = op("delete_range", key=b"a", range_end=b"z")
    nested = op("txn", success=[put_a])
    other = op("txn", failure=[put_a])
    for operations in ([put_a, put_a], [put_a, put_b], [put_a, delete_a], [delete_a, put_a], [delete_a, delete_a],
                       [delete_all, put_b], [put_b, delete_all], [nested, put_a], [put_a, nested], [nested, nested],
                       [nested, other], [op("txn", success=[put_a], failure=[put_a])], [delete_all, nested],
                       [op("txn", success=[delete_all]), put_a], [op("txn", success=[delete_a]), op("txn", success=[delete_all])]):
        s.call("KV.Txn", success=operations)
        s.call("KV.Txn", compare=[compare("VERSION", "GREATER", b"none", version=9)], failure=operations)


@case
def the_two_branches_may_write_the_same(s):
    s.call("KV.Txn", success=[op("put", key=b"a")], failure=[op("put", key=b"a")])


@case
def transactions_that_are_wrong(s):
    s.call("KV.Txn", success=[op("put")])
    s.call("KV.Txn", failure=[op("put")])
    s.call("KV.Txn", success=[op("range")])
    s.call("KV.Txn", success=[op("delete_range")])
    s.call("KV.Txn", compare=[compare("VALUE", "EQUAL", b"", value=b"1")])
    s.call("KV.Txn", success=[{}])
    s.call("KV.Txn", success=[op("txn", success=[op("put")])])
    s.call("KV.Txn", success=[op("put", key=b"a", value=b"1", ignore_value=True)])
    s.call("KV.Txn", success=[op("put", key=b"a", ignore_value=True)])
    s.call("KV.Txn", success=[op("put", key=b"a"), op("put", key=b"b", ignore_lease=True)])
    s.call("KV.Range", **ALL)


@case
def transactions_with_too_many_operations(s):
    puts = [op("put", key=b"%03d" % k) for k in range(129)]
    s.note("129 writes, comparisons, writes on failure; 128 writes; 128 in each of two branches")
    for fields in ({"success": puts}, {"failure": puts}, {"success": puts[:128]}, {"success": puts[:128], "failure": puts[:128]},
                   {"compare": [compare("VERSION", "EQUAL", b"a")] * 129},
                   {"success": [op("txn", success=puts)]}, {"success": [op("txn", success=puts[:128]), op("range", key=b"a")]}):
        s.put(b"a")
        try:
            answer = s.quietly("KV.Txn", **fields)
            s.note(f"{len(answer.responses)} answers at r{answer.header.revision - s.base:+}")
        except grpc.RpcError as error:
            s.note(f"{error.code().name}: {error.details()}")


# Not asked: a write in one transaction with a read at a revision that is not there. The nodes of etcd 3.5.1 then no longer
# hold the same: those that were not asked keep the write.
@case
def transactions_at_old_revisions(s):
    first = s.put(b"a", b"1")
    s.put(b"a", b"2")
    s.call("KV.Txn", success=[op("range", key=b"a", revision=first)])
    s.call("KV.Txn", success=[op("put", key=b"a", value=b"3"), op("range", key=b"a", revision=first)])
    s.call("KV.Txn", success=[op("range", key=b"a", revision=first + 9)])
    s.quietly("KV.Compact", revision=first + 1)
    s.call("KV.Txn", success=[op("range", key=b"a", revision=first)])
    s.call("KV.Range", key=b"a")


@case
def serializable_transactions(s):
    s.put(b"a", b"1")
    s.call("KV.Txn", success=[op("range", key=b"a", serializable=True)])
    s.call("KV.Txn", compare=[compare("VALUE", "EQUAL", b"a", value=b"1")], success=[op("range", key=b"a", serializable=True)])


@case
def compaction(s):
    s.put(b"a", b"1"), s.put(b"a", b"2"), s.put(b"b", b"1"), s.delete(b"b"), s.put(b"a", b"3")
    s.call("KV.Compact", revision=s.base + 4)
    for ahead in (1, 3, 4, 5):
        s.call("KV.Range", **ALL, revision=s.base + ahead)
    s.call("KV.Range", **ALL)
    s.call("KV.Compact", revision=s.base + 4)
    s.call("KV.Compact", revision=s.base + 2)
    s.call("KV.Compact", revision=s.base + 6)
    s.call("KV.Compact")
    s.call("KV.Compact", revision=-1)
    s.call("KV.Compact", revision=s.base + 5, physical=True)
    s.call("KV.Range", **ALL, revision=s.base + 5)
    s.call("KV.Range", **ALL, revision=s.base + 4)


@case
def a_key_that_was_deleted_begins_anew(s):
    s.put(b"a", b"1"), s.put(b"a", b"2"), s.delete(b"a")
    s.call("KV.Put", key=b"a", value=b"3", prev_kv=True)
    s.call("KV.Range", key=b"a")


@case
def garbage(s):
    s.raw("KV.Range", b"\xff\xff\xff")


@case
def unknown_fields_are_passed_over(s):
    s.put(b"a", b"1")
    s.raw("KV.Range", b"\x0a\x01a\xf8\x07\x01")
    s.raw("KV.Put", b"\x0a\x01a\x12\x012\xf8\x07\x01")


@case
def a_range_in_parts(s):
    s.put(b"a", b"1")
    s.call("KV.RangeStream", key=b"a")
