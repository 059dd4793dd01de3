"""An upgrade of the chart keeps the values and the volumes of earlier releases.

As a program, it prints `chart-volumes.json` for the chart in `KEYWAY_DIST`.
"""

import json
import unittest
from pathlib import Path

import yaml
from kubernetes import render
from support import dist, run, tool

RECORDINGS = Path(__file__).parents[2] / "integration/tests/releases/recordings"

# Kubernetes refuses to change these fields of a StatefulSet.
FIXED = ["serviceName", "selector", "podManagementPolicy", "volumeClaimTemplates"]


def names(values, prefix=""):
    for name, value in values.items():
        yield prefix + name
        if isinstance(value, dict):
            yield from names(value, f"{prefix}{name}.")


def volumes(values):
    """For each StatefulSet: its fixed fields, and where its pods find their stored files."""
    found = {}
    objects = render(values | {"valkey": values.get("valkey", {}) | {"enabled": True}})
    for (kind, name), one in objects.items():
        if kind == "StatefulSet":
            spec = one["spec"]
            claims = [claim["metadata"]["name"] for claim in spec.get("volumeClaimTemplates", [])]
            mounts = [mount for part in spec["template"]["spec"]["containers"] for mount in part["volumeMounts"]]
            found[name] = {field: spec.get(field) for field in FIXED}
            found[name]["volumeMounts"] = [mount for mount in mounts if mount["name"] in claims]
    return found


def all_volumes(values):
    """Also those with `highAvailability`, which adds etcd."""
    available = volumes(values | {"highAvailability": True})
    return volumes(values) | {f"{name} with highAvailability": fields for name, fields in available.items()}


class EarlierReleases(unittest.TestCase):
    def test_their_values_exist_and_give_the_same_volumes(self):
        current = yaml.safe_load(run(tool("helm"), "show", "values", dist("*-chart.tgz")))
        files = list(RECORDINGS.glob("*/chart-values.yaml"))
        self.assertTrue(files)
        for file in files:
            values = yaml.safe_load(file.read_text())
            self.assertEqual(set(names(values)) - set(names(current)), set())
            recorded = json.loads(file.with_name("chart-volumes.json").read_text())
            for now in [all_volumes(values), all_volumes({})]:
                self.assertEqual({name: now.get(name) for name in recorded}, recorded)


if __name__ == "__main__":
    print(json.dumps(all_volumes({}), indent=1))
