"""Django Channels. A worker takes jobs from a channel, and sends each result to a group. Both carry the body, if there is one."""

import asyncio
import sys

import jobs
from channels.consumer import AsyncConsumer
from channels.layers import get_channel_layer
from channels.routing import ChannelNameRouter
from django.conf import settings
from django.core.management import execute_from_command_line

LAYER = {"BACKEND": "channels_redis.core.RedisChannelLayer", "CONFIG": {"hosts": [(jobs.HOST, jobs.PORT)]}}
MEMBERS = ["ann", "bob", "cy"]


class Doubler(AsyncConsumer):
    async def double(self, message):
        result = {"type": "result", "value": jobs.double(message["number"]), "body": message["body"]}
        await self.channel_layer.group_send("room", result)


async def produce():
    layer = get_channel_layer()
    for member in MEMBERS:
        await layer.group_add("room", member)
    for numbers in jobs.batches():
        for number in numbers:
            await layer.send("jobs", {"type": "double", "number": number, "body": jobs.BODY})
        for member in MEMBERS:
            results = [await layer.receive(member) for _ in numbers]
            assert [(it["value"], it["body"]) for it in results] == [(2 * number, jobs.BODY) for number in numbers]
    await layer.close_pools()


application = ChannelNameRouter({"jobs": Doubler.as_asgi()})
settings.configure(INSTALLED_APPS=["channels"], ASGI_APPLICATION="__main__.application", CHANNEL_LAYERS={"default": LAYER})
if sys.argv[1:]:
    execute_from_command_line()
else:
    asyncio.run(produce())
