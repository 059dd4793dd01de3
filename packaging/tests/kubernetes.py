"""A cluster of three nodes with one release of the packaged chart, which is changed with Helm and kubectl."""

import json

import yaml
from containers import Engine
from control_plane import ControlPlane
from kubelet import Kubelets
from network import Network
from support import dist, run, tool, wait_until

NAMESPACE = "shop"
DOMAIN = f"{NAMESPACE}.svc.cluster.local"
NODES = ["node-1", "node-2", "node-3"]
# For a rolling update of all pods.
ROLLOUT_SECONDS = 400


def render(values):
    """The objects of the packaged chart, by kind and name."""
    command = [tool("helm"), "template", "keyway", dist("*-chart.tgz"), "--namespace", NAMESPACE, "--values", "-"]
    objects = [one for one in yaml.safe_load_all(run(*command, input=json.dumps(values))) if one]
    found = {(one["kind"], one["metadata"]["name"]): one for one in objects}
    assert len(found) == len(objects), "two objects have the same name"
    return found


class Cluster:
    """`secrets` has the texts of existing secrets. Call `stop` before the clean-up of the test case."""

    def __init__(self, case, secrets):
        engine = Engine(case)
        self.api, self.network = ControlPlane(case, engine.services), Network(engine, DOMAIN)
        case.addCleanup(self.network.close)
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.api.call("POST", "namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
        for name, texts in secrets.items():
            self.api.call("POST", f"namespaces/{NAMESPACE}/secrets", {"metadata": {"name": name}, "stringData": texts})
        self.kubelets = Kubelets(engine, self.api, self.network, NAMESPACE, NODES)

    def stop(self):
        self.kubelets.stop()

    def run(self, program, *arguments, **options):
        command = [program, "--namespace", NAMESPACE, *arguments]
        try:
            return run(*command, env=self.api.variables, timeout=3 * ROLLOUT_SECONDS, **options)
        except AssertionError as error:
            raise AssertionError(f"{error}\nlast failed probes: {self.kubelets.last_failures}") from None

    def kubectl(self, *arguments):
        return self.run(tool("kubectl"), *arguments)

    def helm(self, *arguments, **options):
        """Without hooks, it does not wait."""
        wait = [] if "--no-hooks" in arguments else ["--wait", f"--timeout={ROLLOUT_SECONDS}s"]
        return self.run(tool("helm"), *arguments, *wait, **options)

    def upgrade(self, values, *options):
        """Installs or upgrades the release, and waits until it is ready."""
        arguments = ["upgrade", "--install", "keyway", dist("*-chart.tgz"), "--values", "-", *options]
        self.helm(*arguments, input=json.dumps(values))

    def pod(self, name):
        """The pod with this name, or with this address of a server."""
        pods = self.kubelets.pods.values()
        [pod] = [pod for pod in pods if pod.name == name.split(".")[0] and pod.thread.is_alive()] or [None]
        assert pod and pod.container, f"{name} does not run"
        return pod

    def ready_pods(self):
        """Their names, as the API server has them now."""
        pods = [pod for pod in self.kubelets.call("GET", "pods")["items"] if "deletionTimestamp" not in pod["metadata"]]
        states = [(pod["metadata"]["name"], one) for pod in pods for one in pod["status"].get("conditions", [])]
        return {name for name, one in states if (one["type"], one["status"]) == ("Ready", "True")}

    def admin(self, *arguments, **options):
        """Runs `keyway admin` in the pod of a dashboard."""

        def dashboard():
            pods = self.network.endpoints("keyway-dashboard")
            return [pod["metadata"]["name"] for pod in pods if pod["spec"]["nodeName"] not in self.kubelets.lost]

        name = wait_until("a dashboard is ready", dashboard)[0]
        address = f"{name}.keyway-dashboards.{DOMAIN}:18080"
        return self.pod(name).container.execute("keyway", "admin", "--dashboard", address, *arguments, **options)

    def product(self):
        return json.loads(self.admin("--json", "status"))
