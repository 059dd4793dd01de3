"""What the kubelets of a cluster do: they run its pods, with their volumes, probes and hooks, and report on them."""

import base64
import contextlib
import os
import re
import signal
import ssl
import subprocess
import threading
import time
import urllib.error
import urllib.request

from containers import Container

TICK = 0.25


def now():
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())


def expand(text, variables):
    return re.sub(r"\$\$|\$\((\w+)\)", lambda found: variables.get(found[1], found[0]) if found[1] else "$", text)


def fetch(url, headers=None, timeout=5):
    """Like a probe, it accepts any certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
    with opener.open(urllib.request.Request(url, headers=headers or {}), timeout=timeout) as response:
        return response.read().decode()


class NodeLost(Exception):
    pass


class Pod:
    """A pod with one container and a new address. Its thread ends when the pod is deleted, or its node is lost."""

    def __init__(self, kubelets, pod):
        self.kubelets, self.name, self.spec = kubelets, pod["metadata"]["name"], pod["spec"]
        self.uid, self.node, [self.main] = pod["metadata"]["uid"], self.spec["nodeName"], self.spec["containers"]
        self.address, self.container, self.volumes, self.reported = next(kubelets.engine.addresses), None, {}, None
        # The seconds that it may take to stop, as soon as it is deleted.
        self.grace = None
        self.thread = threading.Thread(target=kubelets.guard, args=(self.run,), daemon=True)
        self.thread.start()

    def run(self):
        try:
            self.report("Pending")
            status = self.run_containers()
            if self.grace is not None:
                status = self.terminate()
            self.report("Succeeded" if status == 0 else "Failed")
            while self.is_wanted():
                pass
            self.call("DELETE", "", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})
        except NodeLost:
            # A lost machine does not close its connections.
            self.signal(signal.SIGSTOP)
            while self.node in self.kubelets.lost and not self.kubelets.stopped.wait(TICK):
                pass
        finally:
            self.signal(signal.SIGKILL)

    def is_wanted(self):
        """Lets a moment pass."""
        if self.kubelets.stopped.wait(TICK) or self.node in self.kubelets.lost:
            raise NodeLost
        return self.grace is None

    def run_containers(self):
        for spec in self.spec.get("initContainers", []):
            assert self.start(spec).process.wait(60) == 0
        while self.is_wanted():
            if self.uid in self.kubelets.broken:
                self.report("Running", is_running=False)
                continue
            self.container = self.start(self.main)
            self.report("Running")
            self.watch()
            if self.spec["restartPolicy"] == "Never":
                return self.container.process.poll()
        return None

    def watch(self):
        """Runs the probes until the container ends or the pod is deleted."""
        due, failures, has_started = {}, {}, "startupProbe" not in self.main
        while self.is_wanted() and self.container.process.poll() is None:
            for kind in ["livenessProbe", "readinessProbe"] if has_started else ["startupProbe"]:
                if not (probe := self.main.get(kind)) or due.get(kind, 0) > time.monotonic():
                    continue
                due[kind] = time.monotonic() + probe["periodSeconds"]
                failures[kind] = 0 if self.succeeds(probe, probe["timeoutSeconds"]) else failures.get(kind, 0) + 1
                has_started, has_failed = has_started or not failures[kind], failures[kind] >= probe["failureThreshold"]
                if kind == "readinessProbe" and (has_failed or not failures[kind]):
                    self.report("Running", is_ready=not has_failed)
                elif has_failed:
                    self.signal(signal.SIGKILL)

    def succeeds(self, action, timeout):
        try:
            match action:
                case {"exec": {"command": command}}:
                    self.container.execute(*command, timeout=timeout)
                case _:
                    get = action["httpGet"]
                    url = f"{get['scheme'].lower()}://{self.address}:{self.port(get['port'])}{get['path']}"
                    fetch(url, timeout=timeout)
        except (AssertionError, OSError, subprocess.TimeoutExpired) as error:
            self.kubelets.last_failures[self.name] = str(error)[-500:]
            return False
        return True

    def terminate(self):
        if not self.container or self.container.process.poll() is not None:
            return None
        end = time.monotonic() + self.grace
        if (hook := self.main.get("lifecycle")) and not self.succeeds(hook["preStop"], self.grace):
            self.kubelets.failed_hooks.append((self.name, self.kubelets.last_failures[self.name]))
        self.signal(signal.SIGTERM)
        with contextlib.suppress(subprocess.TimeoutExpired):
            return self.container.process.wait(max(end - time.monotonic(), 0))
        self.signal(signal.SIGKILL)
        return self.container.process.wait()

    def signal(self, number):
        if self.container and self.container.process.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.container.pid, number)

    def port(self, name):
        [port] = [port["containerPort"] for port in self.main["ports"] if port["name"] == name]
        return port

    def call(self, method, path, body):
        """The pod may have been deleted or replaced."""
        try:
            self.kubelets.call(method, f"pods/{self.name}{path}", body)
        except urllib.error.HTTPError as error:
            if error.code not in (404, 409, 422):
                raise

    def report(self, phase, is_ready=False, is_running=True):
        if self.reported != (phase, is_ready, is_running):
            self.reported = phase, is_ready, is_running
            state = {"running" if is_running and phase == "Running" else "waiting": {}}
            container = {"name": self.main["name"], "ready": is_ready, "state": state}
            ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now()}
            addresses = {"podIP": self.address, "podIPs": [{"ip": self.address}, {"$patch": "replace"}]}
            status = {"phase": phase, "conditions": [ready], "containerStatuses": [container]} | addresses
            self.call("PATCH", "/status", {"metadata": {"uid": self.uid}, "status": status})

    def start(self, spec):
        variables = {}
        for variable in spec.get("env", []):
            match variable.get("valueFrom"):
                case {"secretKeyRef": key}:
                    value = self.kubelets.data("secrets", key["name"], key.get("optional")).get(key["key"])
                case {"configMapKeyRef": key}:
                    value = self.kubelets.data("configmaps", key["name"], key.get("optional")).get(key["key"])
                case {"fieldRef": {"fieldPath": "metadata.name"}}:
                    value = self.name
                case _:
                    value = expand(variable.get("value", ""), variables)
            if value is None:
                assert key["optional"], key
            else:
                variables[variable["name"]] = value
        self.volumes = self.volumes or {one["name"]: self.kubelets.volume(one) for one in self.spec.get("volumes", [])}
        mounts = [(self.volumes[it["name"]], it["mountPath"], it.get("readOnly")) for it in spec.get("volumeMounts", [])]
        container = Container(self.kubelets.engine, self.name, self.address, spec["image"], variables, mounts)
        command = spec.get("command", container.entry_point) + spec.get("args", [])
        container.start([expand(word, variables) for word in command])
        return container


class Kubelets:
    """All nodes of a cluster, for the pods of one namespace. A volume can be used on any node."""

    def __init__(self, engine, control_plane, network, namespace, nodes):
        self.engine, self.api, self.network, self.namespace = engine, control_plane, network, namespace
        self.nodes, self.lost, self.pods, self.claims = nodes, set(), {}, {}
        # The ids of the pods whose container does not start again.
        self.broken = set()
        self.last_failures, self.failed_hooks, self.errors, self.stopped = {}, [], [], threading.Event()
        for node in nodes:
            self.api.call("POST", "nodes", {"metadata": {"name": node, "labels": {"kubernetes.io/hostname": node}}})
        self.threads = [threading.Thread(target=self.guard, args=(work,)) for work in (self.run, self.report_nodes)]
        for thread in self.threads:
            thread.start()

    def guard(self, work):
        try:
            work()
        except Exception as error:
            self.errors.append(error)
            raise

    def stop(self):
        self.stopped.set()
        for thread in self.threads:
            thread.join()
        for pod in self.pods.values():
            pod.signal(signal.SIGKILL)
            pod.thread.join()
        assert not self.errors, self.errors

    def call(self, method, path, body=None):
        return self.api.call(method, f"namespaces/{self.namespace}/{path}", body)

    def report_nodes(self):
        room = {"cpu": "16", "memory": "64Gi", "pods": "100"}
        while not self.stopped.wait(2):
            ready = {"type": "Ready", "status": "True", "lastHeartbeatTime": now()}
            for node in set(self.nodes) - self.lost:
                status = {"capacity": room, "allocatable": room, "conditions": [ready]}
                self.api.call("PATCH", f"nodes/{node}/status", {"status": status})

    def run(self):
        while not self.stopped.wait(TICK):
            for claim in self.call("GET", "persistentvolumeclaims")["items"]:
                if claim["metadata"]["name"] not in self.claims:
                    self.provision(claim)
            pods = {pod["metadata"]["uid"]: pod for pod in self.call("GET", "pods")["items"]}
            self.network.update(self.call("GET", "services")["items"], list(pods.values()))
            self.pods = {uid: pod for uid, pod in self.pods.items() if pod.thread.is_alive()}
            for uid, pod in self.pods.items():
                pod.grace = pods[uid]["metadata"].get("deletionGracePeriodSeconds") if uid in pods else 0
            for uid, pod in pods.items():
                is_due = pod["status"]["phase"] in ("Pending", "Running") and not self.errors
                if is_due and uid not in self.pods and pod["spec"].get("nodeName") in set(self.nodes) - self.lost:
                    self.pods = self.pods | {uid: Pod(self, pod)}

    def provision(self, claim):
        name, spec = claim["metadata"]["name"], claim["spec"]
        self.claims[name] = self.engine.new_directory()
        volume = {"capacity": spec["resources"]["requests"], "accessModes": spec["accessModes"]}
        volume |= {"hostPath": {"path": str(self.claims[name])}, "claimRef": {"namespace": self.namespace, "name": name}}
        self.api.call("POST", "persistentvolumes", {"metadata": {"name": name}, "spec": volume})

    def data(self, kind, name, is_optional=False):
        """The texts of a secret or a config map."""
        try:
            data = self.call("GET", f"{kind}/{name}")["data"]
        except urllib.error.HTTPError as error:
            if error.code == 404 and is_optional:
                return {}
            raise
        return {key: base64.b64decode(text).decode() for key, text in data.items()} if kind == "secrets" else data

    def volume(self, volume):
        match volume:
            case {"persistentVolumeClaim": {"claimName": name}}:
                return self.claims[name]
            case {"configMap": {"name": name}}:
                files = self.data("configmaps", name)
            case {"secret": secret}:
                files = self.data("secrets", secret["secretName"], secret.get("optional"))
                files = {item["path"]: files[item["key"]] for item in secret.get("items", [])} or files
            case _:
                files = volume["emptyDir"]
        directory = self.engine.new_directory()
        for name, text in files.items():
            (directory / name).write_text(text)
        return directory
