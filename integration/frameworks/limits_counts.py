"""The rate limits of `limits`, whose script for `reset` declares a pattern instead of keys."""

from events import URL, run
from limits import parse, storage, strategies

store, limit = storage.storage_from_string(URL), parse("2/hour")
limiter = strategies.FixedWindowRateLimiter(store)


def send(number, data):
    users = [str(5 * number + index) for index in range(5)]
    for user in users:
        assert [limiter.hit(limit, user) for _ in range(3)] == [True, True, False]
    assert store.reset() == len(users)
    return data


run(send)
