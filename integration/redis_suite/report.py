"""Writes docs/reference/compatibility.md from the results of all targets.

`reasons.txt` explains the failures: each paragraph is a reason, followed by patterns for the failures that
it explains. The first reason with a matching pattern applies.
"""

import collections
import re
from pathlib import Path

REASONS = Path(__file__).with_name("reasons.txt")
UNKNOWN = "No known reason"

HEAD = """\
# Compatibility with Redis

<!-- Written by `just compat`. Do not edit by hand: change integration/redis_suite/reasons.txt. -->

The test suite of Redis {version} runs against the proxy, as against any external server. The proxy has the settings
`operator_commands = true` and `cross_slot = "merge"`. Of the {all} tests that pass without a proxy,
**{one} ({one_percent} %) pass with one server and {two} ({two_percent} %) with two servers** behind the proxy. Tests that the suite itself
skips for external servers, and those with the tag `slow`, do not count.

`just compat` repeats the run and writes this page. `./test --full` runs the quickest units, and fails if a test fails that is not in
`integration/redis_suite/expected-failures.txt`.

## Results

| unit | tests | one server | two servers |
|---|--:|--:|--:|
"""


def message(failure):
    """The important line of a failure: the error of a command, or the failed assertion."""
    before, is_error, _ = failure.partition("\n    while executing")
    lines = before.splitlines() or [""]
    return lines[-1 if is_error else 0]


def read_reasons():
    """Returns the reasons with their patterns."""
    reasons = []
    for paragraph in REASONS.read_text().split("\n\n"):
        lines = [line for line in paragraph.splitlines() if not line.startswith("#")]
        text = " ".join(line for line in lines if not line.startswith("  "))
        patterns = [re.compile(line.strip()) for line in lines if line.startswith("  ")]
        if text:
            reasons.append((text, patterns))
    return reasons


def reason_of(reasons, unit, test, failure):
    """Returns the reason of a failure. Patterns can match the test or the message."""
    described = f"{unit}: {test}\n{message(failure)}"
    for text, patterns in reasons:
        if any(pattern.search(described) for pattern in patterns):
            return text
    return UNKNOWN


def write(path, version, results):
    """Writes the page. Returns the failures without a known reason."""
    reasons, rows, unknown = read_reasons(), [], []
    totals = collections.Counter()
    failures = collections.defaultdict(dict)
    for unit, baseline in results["redis-server"].items():
        tests = [test for test, failure in baseline.items() if not failure]
        passed = collections.Counter()
        for target in ["one", "two"]:
            for test in tests:
                failure = results[target][unit].get(test, "not run, because the unit ended early")
                if not failure:
                    passed[target] += 1
                    continue
                reason = reason_of(reasons, unit, test, failure)
                failures[reason].setdefault((unit, test), []).append(target)
                if reason == UNKNOWN:
                    unknown.append(f"{target} {unit}: {test}\n    {message(failure)}")
        if tests:
            rows.append(f"| `{unit}` | {len(tests)} | {passed['one']} | {passed['two']} |\n")
            totals.update(passed, all=len(tests))
    text = HEAD.format(version=version, **totals,
                       one_percent=100 * totals["one"] // totals["all"],
                       two_percent=100 * totals["two"] // totals["all"])
    text += "".join(rows) + "\n## Why tests fail\n"
    for reason in [reason for reason, _ in reasons] + [UNKNOWN]:
        if failures[reason]:
            text += "\n" + section(reason, failures[reason])
    path.write_text(text)
    return unknown


def section(reason, failures):
    """The list of the tests that fail for a reason, by unit."""
    by_unit = collections.defaultdict(list)
    for (unit, test), targets in failures.items():
        only = "" if len(targets) == 2 else f" ({targets[0]} server{'s' * (targets[0] == 'two')} only)"
        by_unit[unit].append(f"`{test.replace('`', '')}`{only}")
    title, _, explanation = reason.partition(": ")
    text = f"### {title}\n\n" + (f"{explanation}\n\n" if explanation else "")
    return text + "".join(f"* `{unit}`: {', '.join(tests)}\n" for unit, tests in by_unit.items())
