"""Runs the StatefulSets and jobs of a chart as Kubernetes would, with their hooks and probes."""

import base64
import json
import re
import signal
import ssl
import urllib.request

import yaml
from containers import Container
from support import PATIENCE, dist, run, tool, wait_until

NAMESPACE = "shop"
DOMAIN = f"{NAMESPACE}.svc.cluster.local"


def render(values):
    """The objects of the packaged chart, by kind and name."""
    command = [tool("helm"), "template", "keyway", dist("*-chart.tgz"), "--namespace", NAMESPACE, "--values", "-"]
    objects = [one for one in yaml.safe_load_all(run(*command, input=json.dumps(values))) if one]
    found = {(one["kind"], one["metadata"]["name"]): one for one in objects}
    assert len(found) == len(objects), "two objects have the same name"
    return found


def expand(text, variables):
    return re.sub(r"\$\((\w+)\)", lambda found: variables.get(found[1], found[0]), text)


def fetch(url, headers=None):
    """Like a probe, it accepts any certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
    with opener.open(urllib.request.Request(url, headers=headers or {}), timeout=5) as response:
        return response.read().decode()


class Pod:
    """A pod with one container, which has a new address."""

    def __init__(self, cluster, name, owner):
        self.cluster, self.name, self.owner, self.is_endpoint = cluster, name, owner, False
        self.spec, self.address = owner["spec"]["template"]["spec"], next(cluster.engine.addresses)
        self.volumes = {volume["name"]: cluster.volume(volume) for volume in self.spec["volumes"]}
        for claim in owner["spec"].get("volumeClaimTemplates", []):
            key = claim["metadata"]["name"]
            self.volumes[key] = cluster.claims.setdefault((key, name), cluster.engine.new_directory())
        self.set_name(self.address)
        for spec in self.spec.get("initContainers", []):
            assert self.start(spec).process.wait(PATIENCE) == 0
        [self.main] = self.spec["containers"]
        self.container = self.start(self.main)

    def set_name(self, address):
        if service := self.owner["spec"].get("serviceName"):
            spec = self.cluster.objects["Service", service]["spec"]
            assert spec["clusterIP"] == "None" and spec["publishNotReadyAddresses"] and self.matches(spec["selector"])
            self.cluster.engine.set_name(f"{self.name}.{service}.{DOMAIN}", address)

    def matches(self, selector):
        return selector.items() <= self.owner["spec"]["template"]["metadata"]["labels"].items()

    def start(self, spec):
        variables = {}
        for variable in spec.get("env", []):
            match variable:
                case {"valueFrom": {"secretKeyRef": reference}}:
                    variables[variable["name"]] = self.cluster.secret(reference)
                case {"valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}:
                    variables[variable["name"]] = self.name
                case _:
                    variables[variable["name"]] = expand(variable["value"], variables)
        mounts = [(self.volumes[it["name"]], it["mountPath"], it.get("readOnly")) for it in spec["volumeMounts"]]
        container = Container(self.cluster.engine, self.name, self.address, spec["image"], variables, mounts)
        command = spec.get("command", container.entry_point) + spec.get("args", [])
        container.start([expand(word, variables) for word in command])
        return container

    def port(self, name):
        [port] = [port["containerPort"] for port in self.main["ports"] if port["name"] == name]
        return port

    def probe(self, kind):
        match self.main.get(kind):
            case {"exec": {"command": command}}:
                self.container.execute(*command)
            case {"httpGet": {"scheme": scheme, "port": port, "path": path}}:
                fetch(f"{scheme.lower()}://{self.address}:{self.port(port)}{path}")
        return True

    def wait_ready(self):
        for kind in ["startupProbe", "livenessProbe", "readinessProbe"]:
            wait_until(f"{kind} of {self.name}", lambda kind=kind: self.probe(kind))
        self.is_endpoint = True
        self.cluster.update_services()

    def delete(self, is_crash=False):
        self.is_endpoint = False
        self.cluster.update_services()
        if is_crash:
            self.container.stop(signal.SIGKILL)
        else:
            if hook := self.main.get("lifecycle"):
                limit = self.spec["terminationGracePeriodSeconds"]
                self.container.execute(*hook["preStop"]["exec"]["command"], timeout=limit)
            assert self.container.stop() == 0
        self.set_name(None)


class Cluster:
    """One release. `secrets` has the texts of existing secrets."""

    def __init__(self, engine, secrets):
        self.engine, self.secrets, self.pods, self.claims, self.objects = engine, secrets, {}, {}, {}

    def apply(self, values):
        """Starts what is new, and waits until it is ready."""
        earlier, self.objects = self.objects, render(values)
        new = [(kind, name, one) for (kind, name), one in self.objects.items() if (kind, name) not in earlier]
        for name, secret in [(name, one) for kind, name, one in new if kind == "Secret"]:
            decoded = {key: base64.b64decode(text).decode() for key, text in secret.get("data", {}).items()}
            self.secrets[name] = decoded | secret.get("stringData", {})
        for name, one in [(name, one) for kind, name, one in new if kind == "StatefulSet"]:
            for number in range(one["spec"]["replicas"]):
                self.pods[f"{name}-{number}"] = Pod(self, f"{name}-{number}", one)
        jobs = [Pod(self, name, one) for kind, name, one in new if kind == "Job"]
        # The proxies and the jobs need the service of the dashboards.
        for pod in self.set_of("dashboard") + list(self.pods.values()):
            pod.wait_ready()
        assert [job.container.process.wait(PATIENCE) for job in jobs] == [0] * len(jobs)

    def set_of(self, component):
        """In the order of a rolling update."""
        return [pod for name, pod in reversed(self.pods.items()) if name.startswith(f"keyway-{component}-")]

    def recreate(self, pod):
        self.pods[pod.name] = Pod(self, pod.name, pod.owner)
        self.pods[pod.name].wait_ready()

    def endpoints(self, service):
        selector = self.objects["Service", service]["spec"]["selector"]
        return [pod for pod in list(self.pods.values()) if pod.is_endpoint and pod.matches(selector)]

    def update_services(self):
        """The name of a service is that of one of its endpoints."""
        for (kind, name), one in self.objects.items():
            if kind == "Service" and "clusterIP" not in one["spec"]:
                self.engine.set_name(f"{name}.{DOMAIN}", next((pod.address for pod in self.endpoints(name)), None))

    def secret(self, reference):
        return self.secrets[reference["name"]][reference["key"]]

    def volume(self, volume):
        match volume:
            case {"configMap": {"name": name}}:
                files = self.objects["ConfigMap", name]["data"]
            case {"secret": {"secretName": name, "items": items}}:
                files = {item["path"]: self.secrets[name][item["key"]] for item in items}
            case {"secret": {"secretName": name}}:
                files = self.secrets[name]
            case _:
                files = volume["emptyDir"]
        directory = self.engine.new_directory()
        for name, text in files.items():
            (directory / name).write_text(text)
        return directory

    def admin(self, *arguments):
        """Runs `keyway admin` in the pod of a dashboard."""
        return self.endpoints("keyway-dashboard")[0].container.execute("keyway", "admin", *arguments)
