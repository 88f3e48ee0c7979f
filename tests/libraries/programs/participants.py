"""Stands for other services. An effect is a file with the name of its idempotency key, so a repeat adds none."""

import asyncio
import tempfile
import time
from pathlib import Path
from typing import Any

from quorate import Final  # type: ignore[import-not-found]


def participant(job: Any) -> str:
    effect = [job.id, job.step, "undo" if job.is_undo else "do", job.results.get("approval", "-")]
    Path(tempfile.gettempdir(), "effects", job.key).write_text(" ".join(effect))
    time.sleep(0.02)
    if effect[1:] == ["charge", "do", "nobody"]:
        raise Final("no money")
    return "ok"


async def async_participant(job: Any) -> str:
    return await asyncio.to_thread(participant, job)
