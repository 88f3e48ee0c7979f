"""Django's cache. A job is a value that is stored, read back and deleted."""

import jobs
from django.conf import settings
from django.core.cache import cache

BACKEND = "django.core.cache.backends.redis.RedisCache"
settings.configure(CACHES={"default": {"BACKEND": BACKEND, "LOCATION": f"redis://{jobs.HOST}:{jobs.PORT}"}})

assert cache.add("batches", 0, timeout=None)
for count, numbers in enumerate(jobs.batches(), 1):
    pages = {f"page:{number}": {"number": number} for number in numbers}
    cache.set_many(pages)
    for key, page in cache.get_many(pages).items():
        assert cache.touch(key)
        jobs.double(page["number"])
    cache.delete_many(pages)
    assert cache.get_many(pages) == {}
    assert cache.incr("batches") == count
