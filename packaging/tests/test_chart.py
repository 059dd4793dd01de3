"""The Helm chart."""

import base64
import json
import random

from containers import Engine
from kubernetes import DOMAIN, Cluster, fetch, render
from support import (
    Case,
    Writer,
    client,
    dist,
    free_port,
    release_only,
    run,
    tool,
    wait_until,
)

VALUES = {
    "valkey": {"enabled": True, "settings": {"repl-diskless-sync-delay": 3}},
    "proxy": {"drainSeconds": 0, "settings": {"dashboard_retry_delay": "200ms"}},
    "monitoring": {"serviceMonitor": True, "alertRules": True},
}


class Chart(Case):
    def test_lint_accepts_it_with_and_without_its_options(self):
        options = "valkey.enabled=true,monitoring.serviceMonitor=true,monitoring.alertRules=true"
        for arguments in [[], ["--set", options]]:
            run(tool("helm"), "lint", "--strict", dist("*-chart.tgz"), *arguments)
        groups = render(VALUES)["PrometheusRule", "keyway"]["spec"]["groups"]
        self.assertEqual([group["name"] for group in groups], ["keyway", "keyway-product"])

    def test_values_that_cannot_work_are_refused(self):
        for values, reason in [
            ({"dashboard": {"replicas": 3}}, "several dashboards need dashboard.coordinator"),
            ({"tls": {"clients": True}}, "TLS needs tls.secret"),
            ({"image": {"tag": 20261227}}, "image.tag must be text"),
            ({"groups": [["server:6379"]]}, "set auth.secret"),
        ]:
            self.assertRaisesRegex(AssertionError, reason, render, values)

    def test_no_write_is_lost_when_all_pods_are_replaced(self):
        cluster = Cluster(Engine(self), {})
        cluster.apply(VALUES)
        self.check_release(cluster, VALUES, {"password": cluster.secrets["keyway"]["client-password"]})

    @release_only
    def test_the_same_with_etcd_tls_and_existing_secrets(self):
        port, peer = free_port(), f"http://127.0.0.1:{free_port()}"
        urls = [f"--{kind}-client-urls=http://127.0.0.1:{port}" for kind in ["listen", "advertise"]]
        peers = [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
        self.start("etcd", "etcd", *urls, *peers, f"--initial-cluster=default={peer}")
        values = VALUES | {
            "auth": {"secret": "passwords", "clientKey": "", "aclFileKey": "users"},
            "tls": {"secret": "certificate", "clients": True, "admin": True, "servers": True},
            "dashboard": {"replicas": 3, "coordinator": {"name": "etcd", "addresses": f"127.0.0.1:{port}"}},
        }
        passwords = {f"{name}-password": f"{name}:$!" for name in ["admin", "viewer", "server"]}
        passwords["users"] = "user default off\nuser shop on >secret ~* &* +@all\n"
        cluster = Cluster(Engine(self), {"passwords": passwords, "certificate": self.certificate()})
        cluster.apply(values)
        tls = {"ssl": True, "ssl_ca_certs": str(self.dir / "ca.crt"), "ssl_check_hostname": False}
        self.check_release(cluster, values, {"username": "shop", "password": "secret"} | tls)

    def certificate(self):
        """With the names that the manual lists."""
        sets = ["proxies", "dashboards", "valkey-1", "valkey-2", "valkey-3"]
        names = ["keyway", "keyway-dashboard"] + [f"*.keyway-{name}" for name in sets]
        request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
        run(*request, "-subj", "/CN=authority", "-keyout", "ca.key", "-out", "ca.crt", cwd=self.dir)
        request += ["-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE"]
        request += ["-addext", "subjectAltName=" + ",".join(f"DNS:{name}.{DOMAIN}" for name in names)]
        run(*request, "-subj", "/CN=keyway", "-keyout", "tls.key", "-out", "tls.crt", cwd=self.dir)
        return {name: (self.dir / name).read_text() for name in ["ca.crt", "tls.crt", "tls.key"]}

    def check_release(self, cluster, values, login):
        def connect():
            [port] = cluster.objects["Service", "keyway"]["spec"]["ports"]
            pod = random.choice(cluster.endpoints("keyway"))
            return client(pod.address, port=pod.port(port["targetPort"]), **login)

        def is_healthy(groups):
            product = json.loads(cluster.admin("--json", "status"))
            lags = [server["lag"] for group in product["groups"] for server in group["servers"][1:]]
            assert not product["problems"] and not product["moving"], product
            assert len(product["proxies"]) == 2 and len(lags) == groups and None not in lags, product
            return all(group["slots"] for group in product["groups"])

        writer = Writer(self, connect)
        wait_until("the replicas follow", lambda: is_healthy(2))
        self.check_metrics(cluster)
        for pod in cluster.set_of("proxy") + cluster.set_of("dashboard") + cluster.set_of("valkey"):
            writer.wait_for_progress()
            pod.delete()
            cluster.recreate(pod)

        # A proxy ends with its node, and cannot sign off.
        proxy = cluster.set_of("proxy")[0]
        proxy.delete(is_crash=True)
        cluster.recreate(proxy)
        wait_until("nothing is blocked", lambda: is_healthy(2))

        cluster.apply(values | {"valkey": values["valkey"] | {"groups": 3}})
        cluster.admin("rebalance", "--yes")
        wait_until("the new group has slots", lambda: is_healthy(3))
        writer.check()

    def check_metrics(self, cluster):
        """Prometheus gets them as the monitors describe it."""
        for component, service in [("proxy", "keyway-proxies"), ("dashboard", "keyway-dashboards")]:
            spec = cluster.objects["ServiceMonitor", f"keyway-{component}"]["spec"]
            services = [one["metadata"] for (kind, _), one in cluster.objects.items() if kind == "Service"]
            selected = [one for one in services if spec["selector"]["matchLabels"].items() <= one["labels"].items()]
            self.assertEqual([one["name"] for one in selected], [service])
            [endpoint] = spec["endpoints"]
            if login := endpoint.get("basicAuth"):
                text = ":".join(cluster.secret(login[part]) for part in ["username", "password"])
                header = f"Basic {base64.b64encode(text.encode()).decode()}"
            else:
                header = f"Bearer {cluster.secret(endpoint['authorization']['credentials'])}"
            for pod in cluster.endpoints(service):
                url = f"{endpoint.get('scheme', 'http')}://{pod.address}:{pod.port(endpoint['port'])}/metrics"
                self.assertIn("keyway_", fetch(url, {"Authorization": header}))
                self.assertRaisesRegex(OSError, "401", fetch, url)
