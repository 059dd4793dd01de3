"""What the name service and kube-proxy do in a cluster: names for pods and services, and connections to ready pods."""

import contextlib
import random
import select
import socket
import threading


def matches(selector, labels):
    return selector.items() <= labels.items()


class Network:
    def __init__(self, engine, domain):
        self.engine, self.domain, self.services, self.pods, self.listeners = engine, domain, {}, [], {}

    def update(self, services, pods):
        """With all objects of the namespace."""
        self.services, self.pods = {one["metadata"]["name"]: one["spec"] for one in services}, pods
        names = {}
        for name, spec in self.services.items():
            if spec["clusterIP"] != "None":
                names[f"{name}.{self.domain}"] = spec["clusterIP"]
                if spec["clusterIP"] not in self.listeners:
                    self.listen(name, spec)
                continue
            for pod in self.endpoints(name):
                if pod["spec"].get("subdomain") == name:
                    names[f"{pod['spec']['hostname']}.{name}.{self.domain}"] = pod["status"]["podIP"]
        for name in names.keys() | self.engine.names.keys():
            if self.engine.names.get(name) != names.get(name):
                self.engine.set_name(name, names.get(name))

    def endpoints(self, service):
        def is_ready(pod):
            conditions = {one["type"]: one["status"] for one in pod["status"]["conditions"]}
            return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]

        spec = self.services[service]
        pods = [pod for pod in self.pods if "podIP" in pod["status"]]
        pods = [pod for pod in pods if matches(spec["selector"], pod["metadata"]["labels"])]
        return [pod for pod in pods if spec.get("publishNotReadyAddresses") or is_ready(pod)]

    def listen(self, name, spec):
        [port] = spec["ports"]
        listener = self.listeners[spec["clusterIP"]] = socket.create_server((spec["clusterIP"], port["port"]))

        def accept():
            with contextlib.suppress(OSError):
                while True:
                    client, _ = listener.accept()
                    threading.Thread(target=self.relay, args=(client, name, port["targetPort"]), daemon=True).start()

        threading.Thread(target=accept, daemon=True).start()

    def relay(self, client, service, port):
        # Without the service or a ready pod, the connection is closed.
        with client, contextlib.suppress(OSError, LookupError):
            pod = random.choice(self.endpoints(service))
            [port] = [one["containerPort"] for one in pod["spec"]["containers"][0]["ports"] if one["name"] == port]
            with socket.create_connection((pod["status"]["podIP"], port)) as server:
                while True:
                    source = select.select([client, server], [], [])[0][0]
                    if not (data := source.recv(65536)):
                        return
                    (server if source is client else client).sendall(data)

    def close(self):
        for listener in self.listeners.values():
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()
