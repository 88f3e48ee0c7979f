"""Commands on places on the earth: in a town, across the date line, and near a pole."""

from __future__ import annotations

from random import Random

from grammar import SHARED
from wire import Error, Reply

CASES = """
GEOADD {g}sicily 13.361389 38.115556 Palermo 15.087269 37.502669 Catania 0 0 zero
ZRANGE {g}sicily 0 -1 WITHSCORES
GEOPOS {g}sicily Palermo Rome zero
GEOHASH {g}sicily Palermo Rome zero
GEODIST {g}sicily Palermo Catania km
GEORADIUS {g}sicily 15 37 200 km WITHCOORD WITHHASH WITHDIST
GEORADIUS {g}sicily 15 37 inf km ASC
GEORADIUS {g}sicily 15 37 100 km COUNT 1 ANY
GEOSEARCH {g}sicily BYPOLYGON 3 12 36 16 36 14 42 WITHDIST
GEOSEARCHSTORE {g}near {g}sicily FROMMEMBER Catania BYRADIUS 200 km STOREDIST
ZRANGE {g}near 0 -1
ZCOUNT {g}near 166.274 166.275
GEOSEARCHSTORE {g}near {g}sicily FROMMEMBER Rome BYRADIUS 200 km
EXISTS {g}near
GEORADIUS {g}none 15 37 200 km STORE {g}near
EXISTS {g}near
COMMAND GETKEYS GEORADIUS a 15 37 200 km STORE b

# The corners of the map.
GEOADD corners 180 85.05112878 a -180 -85.05112878 b
GEOPOS corners a b
GEOHASH corners a b
GEODIST corners a b
GEOADD corners 180.001 0 c
GEOADD corners 0 85.06 c

# Options that do not fit.
GEOADD g 1 1 a
GEOADD g NX XX 1 1 a
GEOADD g CH CH CH
GEOADD g 1 1 a 2
GEODIST g a a km x
GEORADIUS g 1 1 x km
GEORADIUS g 1 1 -1 km
GEORADIUS g 1 1 1 km ANY
GEORADIUS g 1 1 1 km WITHDIST STORE g
GEORADIUS_RO g 1 1 1 km STORE g
GEOSEARCH g BYRADIUS 1 km ASC ASC
GEOSEARCH g FROMMEMBER a ASC ASC ASC
GEOSEARCH g FROMMEMBER a FROMLONLAT 1 1 BYRADIUS 1 km
GEOSEARCH g FROMMEMBER a BYBOX 1 1 km BYRADIUS 1 km
GEOSEARCH g FROMMEMBER a BYBOX -1 1 km
GEOSEARCH g FROMMEMBER a BYBOX 1 x km
GEOSEARCH g FROMMEMBER a BYBOX 1 1 km STOREDIST
GEOSEARCH g FROMMEMBER a BYPOLYGON 3 0 0 2 0 1 2
GEOSEARCH g BYPOLYGON 4 0 0 2 0 1 2
GEOSEARCH g BYPOLYGON x 0 0 2 0 1 2
GEOSEARCHSTORE g g FROMMEMBER a BYBOX 1 1 km WITHHASH
"""

# A key for each region, with its longitude, its latitude, and how many degrees it reaches to each side.
REGIONS = {"k:town": (13.4, 52.5, 0.05), "k:date-line": (180.0, -17.0, 3.0), "k:north": (0.0, 78.0, 6.0)}
METRES = {"m": 1.0, "KM": 1000.0, "ft": 0.3048, "mi": 1609.34}
METRES_PER_DEGREE = 111_000
FOUND = "k:found"


def draw(random: Random) -> list[str]:
    choose = random.choice
    key = choose(list(REGIONS))
    east, north, reach = REGIONS[key]
    unit = choose(list(METRES))

    def point() -> list[str]:
        longitude = (east + random.uniform(-reach, reach) + 180) % 360 - 180
        return [f"{longitude:.7f}", f"{north + random.uniform(-reach, reach):.7f}"]

    def member() -> str:
        return f"place{random.randrange(30)}"

    def length() -> str:
        return f"{random.uniform(0, 1.5 * reach) * METRES_PER_DEGREE / METRES[unit]:.3f}"

    order = choose([[], ["ASC"], ["DESC"]]) + choose([[], [], ["COUNT", choose(["1", "3", "3", "0"])]])
    options = order + random.sample(["WITHDIST", "WITHHASH", "WITHCOORD"], random.randrange(4))
    centre = choose([["FROMMEMBER", member()], ["FROMLONLAT", *point()]])
    areas = [[*centre, "BYRADIUS", length(), unit], [*centre, "BYBOX", length(), length(), unit]]
    if key == "k:town":
        areas.append(["BYPOLYGON", "4", *point(), *point(), *point(), *point()])
    commands = [
        ["GEOADD", key, *choose([[], ["NX"], ["XX", "CH"], ["CH"]]), *point(), member(), *point(), member()],
        ["GEOADD", key, *point(), member()],
        [choose(["GEOPOS", "GEOHASH"]), key, member(), member()],
        ["GEODIST", choose([key, key, choose(SHARED)]), member(), member(), *choose([[], [unit], ["yd"]])],
        [choose(["GEORADIUS", "GEORADIUS_RO"]), key, *point(), length(), unit, *options],
        [choose(["GEORADIUSBYMEMBER", "GEORADIUSBYMEMBER_RO"]), key, member(), length(), unit, *options],
        ["GEOSEARCH", choose([key, key, key, choose(SHARED)]), *choose(areas), *options],
        ["GEOSEARCHSTORE", FOUND, key, *choose(areas), *order],
        ["GEORADIUS", key, *point(), length(), unit, *order, "STORE", FOUND],
        ["ZRANGE", FOUND, "0", "-1", "WITHSCORES"],
    ]
    return choose(commands)


def normal(words: list[str], reply: Reply) -> Reply:
    """A search promises no order unless it asks for one."""
    is_unordered = words[0].startswith(("GEORADIUS", "GEOSEARCH")) and not {"ASC", "DESC", "COUNT"} & set(words)
    return sorted(reply, key=repr) if is_unordered and isinstance(reply, list) else reply


def reason(words: list[str], valkey: Reply, quorate: Reply) -> str | None:
    lacks_centre = words[0].startswith("GEO") and isinstance(valkey, Error) and valkey.text.endswith("does not exist")
    if lacks_centre and quorate == Error("ERR COUNT must be > 0"):
        return "a search judges its options before it looks for its centre"
    return None
