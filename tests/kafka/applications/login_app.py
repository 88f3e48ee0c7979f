"""librdkafka logs in with the settings in its argument, as JSON. It prints the topics that it sees, or `refused`."""

import json
import sys
import time
from contextlib import suppress

from confluent_kafka import KafkaException, Producer

settings, errors = json.loads(sys.argv[1]), []
if token := settings.pop("token", None):
    # The client is told a later expiry, so that it also sends an expired token.
    settings["oauth_cb"] = lambda _: (token, time.time() + 3600)
client = Producer(settings | {"enable.metrics.push": False, "error_cb": lambda error: errors.append(error.name())})
while "_AUTHENTICATION" not in errors:
    with suppress(KafkaException):
        print(*sorted(client.list_topics(timeout=0.5).topics.keys() - {"__consumer_offsets"}))
        break
    client.poll(0)
else:
    print("refused")
