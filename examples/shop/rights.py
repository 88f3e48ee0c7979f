"""Each program of the shop is a user of Quorate. Each text below has the flags of one `quorate grant` for that user."""

from model import EVENTS, SAGAS

GRANTS = {
    "orders": [
        f"--service orders --redis cart:* --redis order:* --redis rate:* --redis prices --redis {SAGAS} --redis {EVENTS}",
        "--read-only --service stock --redis {view}*",
    ],
    "stock": ["--service stock --redis {stock}*"],
    "payment": ["--service payment --redis {payment}*"],
    "saga": [f"--service saga --redis {SAGAS} --redis {EVENTS}", "--read-only --service stock --service payment"],
    "subscribers": [
        "--service subscribers --redis {view}* --redis {kafka}*",
        f"--read-only --redis {EVENTS}",
        "--write-only --topic orders",
    ],
    "gateway": ["--read-only --service orders"],
    "prometheus": ["--read-only --service *"],
}
