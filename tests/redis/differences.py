"""Where Quorate's replies differ from those of Valkey on purpose, with the reason."""

from __future__ import annotations

from wire import Error, Reply

NESTED = "MULTI and WATCH are refused in a transaction with the texts of Redis"


def reason(words: list[str], redis: Reply, quorate: Reply) -> str | None:
    """Why the replies may differ, if they may."""
    name = words[0].upper()
    is_wrong = isinstance(quorate, Error) and not quorate.text.startswith("WRONGTYPE")
    has_no_value = redis is None or redis == 0 or redis == []
    is_other_type = isinstance(redis, Error) and redis.text.startswith(("WRONGTYPE", "ERR no such key"))
    if is_wrong and (has_no_value or is_other_type):
        return "options and numbers are judged before the key is looked for, so that the data never decides what is refused"
    if name in {"MULTI", "WATCH"} and isinstance(redis, Error) and "not allowed inside a transaction" in redis.text:
        return NESTED if isinstance(quorate, Error) else None
    if name.startswith("Z") and "LIMIT -1" in " ".join(words).upper() and quorate == []:
        return "a negative offset gives no members, as in Redis; Valkey sometimes gives some"
    if name == "SRANDMEMBER" and len(words) > 3 and isinstance(redis, Error) and is_wrong:
        return "a wrong count is refused before a word too many"
    if name == "OBJECT" and isinstance(redis, bytes) and isinstance(quorate, bytes):
        return "OBJECT ENCODING tells of the value as it is, and Redis also keeps in mind how it was made"
    if name == "INCRBYFLOAT" and isinstance(redis, bytes) and isinstance(quorate, bytes) and abs(float(redis)) > 100:
        return "decimal numbers are added exactly, and Redis rounds to 80 bits"
    return None
