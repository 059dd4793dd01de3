"""The Helm chart: its values, and its releases in a cluster while a client writes."""

import base64
import json

import redis
from kubelet import fetch
from kubernetes import DOMAIN, Cluster, render
from network import matches
from support import Case, Writer, client, dist, run, tool, wait_until

VALUES = {
    "valkey": {"enabled": True, "settings": {"repl-diskless-sync-delay": 3}},
    "proxy": {"drainSeconds": 1},
}
MONITORING = {"monitoring": {"serviceMonitor": True, "alertRules": True}}


def with_valkey(values, **changes):
    return values | {"valkey": values["valkey"] | changes}


class Values(Case):
    def test_lint_accepts_it_with_and_without_its_options(self):
        options = "valkey.enabled=true,highAvailability=true,monitoring.serviceMonitor=true,monitoring.alertRules=true"
        for arguments in [[], ["--set", options]]:
            run(tool("helm"), "lint", "--strict", dist("*-chart.tgz"), *arguments)
        groups = render(MONITORING)["PrometheusRule", "keyway"]["spec"]["groups"]
        self.assertEqual([group["name"] for group in groups], ["keyway", "keyway-product"])

    def test_a_release_that_may_be_old_keeps_its_errors(self):
        self.assertNotIn("server_failures", render({})["ConfigMap", "keyway-proxy"]["data"]["proxy.toml"])

    def test_fsync_always_sets_all_that_its_guarantee_needs(self):
        servers = render(with_valkey(VALUES, fsync="always"))["StatefulSet", "keyway-valkey-1"]
        arguments = " ".join(servers["spec"]["template"]["spec"]["containers"][0]["args"])
        for setting in ["--appendfsync always", "--no-appendfsync-on-rewrite no", "--io-threads 1"]:
            self.assertIn(setting, arguments)

    def test_its_etcd_keeps_leases_correctly(self):
        [member] = render({"highAvailability": True})["StatefulSet", "keyway-etcd"]["spec"]["template"]["spec"]["containers"]
        major, minor, patch = map(int, member["image"].split(":v")[1].split("."))
        first_correct = {(3, 5): 23, (3, 6): 5, (3, 7): 0}
        self.assertGreaterEqual(patch, first_correct[major, minor])

    def test_only_an_image_with_etcdctl_gets_the_probe_that_needs_it(self):
        for etcd, has_probe in [
            ({}, True),
            ({"image": "mirror.example.com/coreos/etcd:v3.5.21"}, True),
            ({"image": "example.com/own/etcd:v3.5.33"}, False),
            ({"image": "example.com/own/etcd:v3.5.33", "hasEtcdctl": True}, True),
        ]:
            members = render({"highAvailability": True, "etcd": etcd})["StatefulSet", "keyway-etcd"]
            [member] = members["spec"]["template"]["spec"]["containers"]
            self.assertEqual("startupProbe" in member, has_probe, etcd)
            self.assertIn("readinessProbe", member)

    def test_values_that_cannot_work_are_refused(self):
        for values, reason in [
            ({"dashboard": {"replicas": 3}}, "several dashboards need dashboard.coordinator"),
            ({"tls": {"clients": True}}, "TLS needs tls.secret"),
            ({"image": {"tag": 20261227}}, "image.tag must be text"),
            ({"groups": [["server:6379"]]}, "set auth.secret"),
            ({"backup": {"schedule": "0 3 * * *"}}, "needs backup.claim"),
            ({"valkey": {"enable": True}}, "'enable' not allowed"),
            ({"valkey": {"maxmemory": "4Gi"}}, "does not match pattern"),
            (with_valkey(VALUES, replicas=0) | {"highAvailability": True}, "needs valkey.replicas"),
            (with_valkey(VALUES, fsync="always", settings={"io-threads": 4}), "sets io-threads"),
            (with_valkey(VALUES, fsync="always", settings={"appendonly": "no"}), "needs appendonly"),
            ({"highAvailability": True, "proxy": {"replicas": 1}}, "needs proxy.replicas"),
        ]:
            self.assertRaisesRegex(AssertionError, reason, render, values)


class Release(Case):
    cluster = None

    def install(self, values, secrets=None, **login):
        self.cluster = self.cluster or Cluster(self, secrets or {})
        self.cluster.upgrade(values)
        login = login or {"password": self.secret("client-password")}
        self.writer = Writer(self, lambda: client(self.cluster.network.services["keyway"]["clusterIP"], **login))
        self.wait_healthy(2)

    def tearDown(self):
        if self.cluster:
            self.cluster.stop()

    def secret(self, key):
        return self.cluster.kubelets.data("secrets", "keyway")[key]

    def server(self, name, key="server-password"):
        return client(self.cluster.pod(name).address, password=self.secret(key))

    def wait_healthy(self, groups):
        def attempt():
            product = self.cluster.product()
            lags = [server["lag"] for group in product["groups"] for server in group["servers"][1:]]
            assert not product["problems"] and not product["moving"], product["problems"]
            assert len(product["proxies"]) == 2 and len(lags) == groups and None not in lags, product
            servers = {server["addr"].split(".")[0] for group in product["groups"] for server in group["servers"]}
            assert servers <= self.cluster.ready_pods(), "the pod of a server is not ready"
            return product

        product = wait_until("the product is healthy", attempt)
        self.writer.wait_for_progress()
        return product

    def check_groups(self, slots):
        """Holds as soon as Helm returns."""
        product = self.cluster.product()
        counts = []
        for group in product["groups"]:
            ranges = [[int(end) for end in part.split("-")] for part in group["slots"].split(",")]
            counts.append(sum(ends[-1] - ends[0] + 1 for ends in ranges))
        self.assertEqual((sorted(counts), product["moving"]), (slots, ""))
        self.wait_healthy(len(slots))

    def check_failover_settings(self):
        self.assertIn('server_failures = "disconnect"', self.cluster.kubelets.data("configmaps", "keyway-proxy")["proxy.toml"])
        self.assertIn('failover_hold = "12s"', self.cluster.kubelets.data("configmaps", "keyway-dashboard")["dashboard.toml"])

    def drain_a_primary(self):
        node = self.cluster.pod(self.cluster.product()["groups"][0]["servers"][0]["addr"]).node
        self.cluster.kubectl("drain", node, "--delete-emptydir-data", "--timeout=300s")
        self.writer.wait_for_progress()
        self.cluster.kubectl("uncordon", node)
        self.wait_healthy(2)

    def check_end(self):
        self.assertEqual(self.cluster.kubelets.failed_hooks, [])
        self.writer.check()

    def test_groups_come_and_go_without_an_error_for_clients(self):
        self.install(VALUES)
        self.assertEqual([one["kind"] for one in self.cluster.product()["details"]], ["no_coordinator"])
        self.assertEqual(self.server("keyway-valkey-1-0").info()["maxmemory"], 256 << 20)
        self.assertEqual(self.server("keyway-valkey-1-0").config_get("crash-memcheck-enabled"), {"crash-memcheck-enabled": "no"})
        self.check_failover_settings()
        self.check_metrics(VALUES)
        self.writer.errors.clear()
        three = with_valkey(VALUES, groups=3)
        for change, slots in [
            (lambda: self.cluster.upgrade(three), [341, 341, 342]),
            (lambda: self.cluster.helm("rollback", "keyway"), [512, 512]),
            (lambda: self.cluster.helm("rollback", "keyway"), [341, 341, 342]),
            (lambda: self.cluster.upgrade(VALUES), [512, 512]),
        ]:
            change()
            self.check_groups(slots)
        self.check_failover_settings()

        # The keys do not fit into one group, so its pods have to stay.
        proxy = self.writer.connect()
        for number in range(1000):
            proxy.set(f"large:{number}", "x" * 100_000)
        for server in map(self.server, ["keyway-valkey-1-0", "keyway-valkey-1-1"]):
            server.config_set("maxmemory", server.info()["used_memory"] + (20 << 20))
        with self.assertRaisesRegex(AssertionError, "pre-upgrade hooks failed"):
            self.cluster.upgrade(with_valkey(VALUES, groups=1))
        self.check_groups([512, 512])
        self.assertEqual(self.writer.errors, [])
        self.check_end()

    def test_the_cron_job_saves_the_keys(self):
        self.install(VALUES | {"backup": {"schedule": "0 3 1 1 *", "claim": "backups"}})
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "backups"}, "spec": claim}
        self.cluster.run(tool("kubectl"), "create", "--filename=-", input=json.dumps(claim))
        self.cluster.kubectl("create", "job", "first", "--from=cronjob/keyway-backup")
        self.cluster.kubectl("wait", "--for=condition=Complete", "job/first", "--timeout=120s")
        self.assertIn("last_backup", self.cluster.product())
        self.check_end()

    def test_no_write_is_lost_in_a_drain_and_a_change_of_the_password(self):
        self.install(VALUES)
        old = self.secret("server-password")
        self.drain_a_primary()
        self.check_eviction_waits_for_the_replica()
        for used, second in [("server-password", "new"), ("new", "server-password"), ("new", "")]:
            self.cluster.upgrade(VALUES | {"auth": {"serverKey": used, "secondServerKey": second}})
            self.wait_healthy(2)
            if second:
                self.assertTrue(self.server("keyway-valkey-1-0", second).ping())
        # Only the replacement of a proxy is noticed.
        self.assertEqual([error for error in self.writer.errors if type(error) is not redis.ConnectionError], [])
        server = client(self.cluster.pod("keyway-valkey-1-0").address, password=old)
        self.assertRaises(redis.AuthenticationError, server.ping)
        self.check_end()

        # No hook runs into its time limit, although the dashboard is deleted.
        self.cluster.helm("uninstall", "keyway")
        wait_until("all pods have ended", lambda: not self.cluster.kubelets.pods)
        self.assertEqual(self.cluster.kubelets.failed_hooks, [])

    def test_a_release_gets_replicas_and_then_a_coordinator(self):
        def primaries():
            return [self.cluster.pod(f"keyway-valkey-{group}-0").uid for group in (1, 2)]

        self.cluster = Cluster(self, {})
        self.cluster.upgrade(with_valkey(VALUES, replicas=0))
        before = primaries()
        self.install(VALUES)
        backup = self.cluster.admin("backup", "-")
        self.cluster.kubectl("delete", "statefulset", "keyway-dashboard", "--cascade=foreground")
        self.cluster.upgrade(VALUES | {"highAvailability": True}, "--no-hooks")
        wait_until("the new dashboards have an empty store", lambda: self.cluster.product()["groups"] == [])
        self.restore(backup)
        self.wait_healthy(2)
        self.assertEqual(primaries(), before)
        self.cluster.upgrade(VALUES | {"highAvailability": True})
        self.assertEqual(self.wait_healthy(2)["warnings"], [])
        self.assertEqual([error for error in self.writer.errors if type(error) is not redis.ConnectionError], [])
        self.check_end()

    def restore(self, backup):
        """Repeats the restore only if it meets the change of the leader, as the manual says."""

        def attempt():
            try:
                self.cluster.admin("restore", "-", input=backup)
            except AssertionError as error:
                if "try again" in str(error) or "has stopped leading" in str(error):
                    raise
                raise RuntimeError("the restore has failed") from error
            return True

        wait_until("a leader accepts the restore", attempt)

    def check_eviction_waits_for_the_replica(self):
        primary, replica = (one["addr"].split(".")[0] for one in self.cluster.product()["groups"][0]["servers"])
        self.server(primary).config_set("repl-diskless-sync-delay", 3600)
        old = self.cluster.pod(replica).uid
        self.cluster.kubectl("delete", "pod", replica)
        wait_until("the replica runs again", lambda: self.cluster.pod(replica).uid != old)
        wait_until("it asks for the keys", lambda: self.server(replica).info().get("master_link_status") == "down")
        self.cluster.kubelets.last_failures.pop(replica, None)
        failures = self.cluster.kubelets.last_failures
        wait_until("its probe fails", lambda: "is not synchronized" in failures.get(replica, ""))
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": primary}}
        self.assertRaisesRegex(OSError, "429", self.cluster.kubelets.call, "POST", f"pods/{primary}/eviction", eviction)
        self.server(primary).config_set("repl-diskless-sync-delay", 3)
        self.wait_healthy(2)

    def test_with_high_availability_a_lost_node_leads_to_a_failover(self):
        values = VALUES | {
            "highAvailability": True,
            "auth": {"secret": "passwords", "clientKey": "", "aclFileKey": "users"},
            "tls": {"secret": "certificate", "clients": True, "admin": True, "servers": True},
        }
        passwords = {f"{name}-password": f"{name}:$!" for name in ["admin", "viewer", "server"]}
        passwords["users"] = "user default off\nuser shop on >secret ~* &* +@all\n"
        secrets = {"passwords": passwords, "certificate": self.certificate()}
        tls = {"ssl": True, "ssl_ca_certs": str(self.dir / "ca.crt"), "ssl_check_hostname": False}
        # The time limit of the manual: nothing else ends a request to a proxy on the lost node.
        self.install(values, secrets, username="shop", password="secret", socket_timeout=15, **tls)
        self.assertEqual(self.cluster.product()["warnings"], [])
        self.check_metrics(values)
        self.cluster.admin("durability", "on")
        self.cluster.upgrade(with_valkey(values, groups=3))
        self.check_groups([341, 341, 342])
        self.cluster.helm("rollback", "keyway")
        self.check_groups([512, 512])
        self.drain_a_primary()

        # The node of the leader also has a member of etcd, and gets a primary.
        product = wait_until("all dashboards run", lambda: len((it := self.cluster.product())["dashboards"]) == 3 and it)
        node = self.cluster.pod(product["leader"]).node
        servers = [(group["id"], one["addr"]) for group in product["groups"] for one in group["servers"]]
        lost = {addr: group for group, addr in servers if self.cluster.pod(addr).node == node}
        primary, group = next(iter(lost.items()))
        if primary not in [one["servers"][0]["addr"] for one in product["groups"]]:
            self.cluster.admin("promote", primary)
        wait_until("all replicas are in sync", lambda: len(self.cluster.product()["in_sync"]) == 2)
        self.cluster.kubelets.lost.add(node)
        # The other primary may be on that node, too, and be replaced first.
        wait_until("a replica takes over", lambda: group in [one["group"] for one in self.cluster.product()["failovers"]])
        self.assertLessEqual({one["old"] for one in self.cluster.product()["failovers"]}, set(lost))
        self.writer.wait_for_progress()
        self.cluster.kubelets.lost.clear()
        self.wait_healthy(2)
        self.check_end()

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

    def check_metrics(self, values):
        """Prometheus gets them as the monitors describe it."""
        objects = render(values | MONITORING)

        def secret(reference):
            name = reference["name"]
            texts = objects.get(("Secret", name), {}).get("stringData") or self.cluster.kubelets.data("secrets", name)
            return texts[reference["key"]]

        for component, service in [("proxy", "keyway-proxies"), ("dashboard", "keyway-dashboards")]:
            spec = objects["ServiceMonitor", f"keyway-{component}"]["spec"]
            services = [one["metadata"] for (kind, _), one in objects.items() if kind == "Service"]
            selected = [one for one in services if matches(spec["selector"]["matchLabels"], one["labels"])]
            self.assertEqual([one["name"] for one in selected], [service])
            [endpoint] = spec["endpoints"]
            if login := endpoint.get("basicAuth"):
                text = ":".join(secret(login[part]) for part in ["username", "password"])
                header = f"Basic {base64.b64encode(text.encode()).decode()}"
            else:
                header = f"Bearer {secret(endpoint['authorization']['credentials'])}"
            pods = [self.cluster.pod(pod["metadata"]["name"]) for pod in self.cluster.network.endpoints(service)]
            self.assertTrue(pods)
            for pod in pods:
                url = f"{endpoint.get('scheme', 'http')}://{pod.address}:{pod.port(endpoint['port'])}/metrics"
                self.assertIn("keyway_", fetch(url, {"Authorization": header}))
                self.assertRaisesRegex(OSError, "401", fetch, url)
