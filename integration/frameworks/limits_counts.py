"""The rate limits of `limits`, whose script for `reset` declares a pattern instead of keys."""

from events import FIRST, URL, run
from limits import parse, storage, strategies

store, limit = storage.storage_from_string(URL), parse("2/hour")
limiter = strategies.FixedWindowRateLimiter(store)
users = []


def reset():
    store.reset()
    assert all(limiter.test(limit, user) for user in users)


def send(number, data):
    for user in (str(5 * number + index) for index in range(5)):
        assert [limiter.hit(limit, user) for _ in range(3)] == [True, True, False]
        users.append(user)
    # The advice only sees this one call.
    if number == FIRST + 2:
        reset()
    return data


run(send)
reset()
