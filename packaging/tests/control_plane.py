"""The control plane of Kubernetes on the loopback interface: the real API server, controllers and scheduler."""

import json
import secrets
import ssl
import urllib.request

from support import free_port, run, tool, wait_until

# Those for endpoints refuse loopback addresses, so `network.py` reads the pods itself.
CONTROLLERS = (
    "statefulset,job,garbagecollector,disruption,nodelifecycle,serviceaccount,persistentvolume-binder,pvc-protection"
)


class ControlPlane:
    """`services` is the range of addresses for services."""

    def __init__(self, case, services):
        directory, port, self.token = case.dir / "kubernetes", free_port(), secrets.token_hex()
        directory.mkdir()
        store, peer = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
        urls = [f"--{kind}-client-urls={store}" for kind in ["listen", "advertise"]]
        urls += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
        case.start("etcd of Kubernetes", "etcd", *urls, f"--initial-cluster=default={peer}", cwd=directory, env={})

        self.url, self.config = f"https://127.0.0.1:{port}", directory / "config"
        self.variables = {"KUBECONFIG": self.config, "HOME": directory}
        key, tokens, authority = directory / "accounts.key", directory / "tokens", directory / "apiserver.crt"
        run("openssl", "genrsa", "-out", key)
        tokens.write_text(f"{self.token},admin,admin,system:masters\n")
        config = {
            "clusters": [{"name": "test", "cluster": {"server": self.url, "certificate-authority": str(authority)}}],
            "users": [{"name": "admin", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
            "current-context": "test",
        }
        self.config.touch(0o600)
        self.config.write_text(json.dumps(config))

        def start(name, *options):
            case.start(name, tool(name, "kubernetes"), *options, env=self.variables)

        start(
            "kube-apiserver",
            *["--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", f"--secure-port={port}"],
            *[f"--etcd-servers={store}", f"--cert-dir={directory}", f"--token-auth-file={tokens}"],
            *[f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}"],
            *[f"--service-account-issuer={self.url}", f"--service-cluster-ip-range={services}"],
            "--endpoint-reconciler-type=none",
        )
        context = wait_until("the API server has a certificate", lambda: ssl.create_default_context(cafile=authority))
        handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
        self.opener = urllib.request.build_opener(*handlers)
        wait_until("the API server is ready", lambda: self.call("GET", "namespaces/default"))
        common = [f"--kubeconfig={self.config}", "--secure-port=0", "--leader-elect=false"]
        periods = ["--node-monitor-grace-period=30s", "--pvclaimbinder-sync-period=1s"]
        start("kube-controller-manager", *common, *periods, f"--controllers={CONTROLLERS}")
        start("kube-scheduler", *common)

    def call(self, method, path, body=None):
        """A request to the core API."""
        kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        data = json.dumps(body).encode() if body else None
        request = urllib.request.Request(f"{self.url}/api/v1/{path}", data, headers, method=method)
        with self.opener.open(request, timeout=30) as response:
            return json.load(response)
