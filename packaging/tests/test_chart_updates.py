"""Updates of the chart while a pod is down: they stop no primary without a replica, and no second member of etcd."""

import json
import re
import shutil
import signal

from kubernetes import DOMAIN, Cluster
from support import Case, Writer, client, dist, run, tool, wait_until

SERVERS = ["keyway-valkey-1-0", "keyway-valkey-1-1"]
MEMBERS = ["keyway-etcd-0", "keyway-etcd-1", "keyway-etcd-2"]
CHANGE = {"podAnnotations": {"changed": "yes"}}
MANUAL = {"updateStrategy": "OnDelete"}


def valkey(changes):
    base = {"enabled": True, "groups": 1, "settings": {"repl-diskless-sync-delay": 0}}
    return {"valkey": base | changes, "proxy": {"drainSeconds": 1}, "auth": {"clientKey": ""}}


def etcd(changes):
    return valkey({}) | {"highAvailability": True, "etcd": changes}


class Updates(Case):
    def setUp(self):
        super().setUp()
        self.cluster = Cluster(self, {})

    def tearDown(self):
        self.cluster.stop()

    def start_upgrade(self, values, *options):
        """Waits for the hooks, but not for the pods."""
        arguments = ["upgrade", "keyway", dist("*-chart.tgz"), "--values", "-", *options]
        self.cluster.run(tool("helm"), *arguments, input=json.dumps(values))

    def uids(self, names):
        """Fails if one of these pods is being deleted."""
        pods = [self.cluster.kubelets.call("GET", f"pods/{name}")["metadata"] for name in names]
        self.assertEqual([pod["name"] for pod in pods if "deletionTimestamp" in pod], [])
        return [pod["uid"] for pod in pods]

    def wait_ready(self, names):
        wait_until(f"{names} are ready", lambda: set(names) <= self.cluster.ready_pods())

    def wait_for_controller(self, name):
        """Until it has acted on the latest change of this StatefulSet."""
        generation = self.cluster.kubectl("get", name, "--output=jsonpath={.metadata.generation}")
        self.cluster.kubectl("wait", name, f"--for=jsonpath={{.status.observedGeneration}}={generation}")

    def check_stays(self, name, seconds):
        with self.assertRaisesRegex(AssertionError, "timed out waiting"):
            self.cluster.kubectl("wait", "--for=delete", f"pod/{name}", f"--timeout={seconds}s")

    def break_pod(self, name):
        """Its container stays down until the pod is replaced."""
        pod = self.cluster.pod(name)
        self.cluster.kubelets.broken.add(pod.uid)
        pod.signal(signal.SIGKILL)
        wait_until(f"{name} is not ready", lambda: name not in self.cluster.ready_pods())

    def lose_the_first_server(self):
        """Returns a client that writes to the second one, which is then the primary."""
        self.cluster.upgrade(valkey({}))
        self.cluster.admin("promote", f"{SERVERS[1]}.keyway-valkey-1.{DOMAIN}:6379")
        self.break_pod(SERVERS[0])
        writer = Writer(self, lambda: client(self.cluster.network.services["keyway"]["clusterIP"]))
        writer.wait_for_progress()
        return writer

    def check_refusal_and_repair(self, values, section, names):
        """The first pod is down, and needs the change."""
        healthy = self.uids(names[1:])
        refusal = f"would stop {names[-1]}.*Not ready: {names[0]}.*{section}.updateStrategy=OnDelete"
        with self.assertRaisesRegex(AssertionError, refusal):
            self.start_upgrade(values(CHANGE))
        # Other pods may change.
        self.start_upgrade(values({}) | {"proxy": {"drainSeconds": 1, "replicas": 3}})

        self.start_upgrade(values(CHANGE | MANUAL))
        self.wait_for_controller(f"statefulset/{names[0].removesuffix('-0')}")
        with self.assertRaisesRegex(AssertionError, refusal):
            self.start_upgrade(values(CHANGE))
        self.cluster.kubectl("delete", "pod", names[0])
        self.wait_ready(names)
        self.assertEqual(self.uids(names[1:]), healthy)

        self.cluster.upgrade(values(CHANGE))
        for name in names:
            pod = self.cluster.kubelets.call("GET", f"pods/{name}")
            self.assertEqual(pod["metadata"]["annotations"]["changed"], "yes")

    def test_an_upgrade_stops_no_primary_whose_replica_is_down(self):
        writer = self.lose_the_first_server()
        self.check_refusal_and_repair(valkey, "valkey", SERVERS)
        writer.check()

    def test_an_upgrade_stops_no_second_member(self):
        self.cluster.upgrade(etcd({}))
        self.break_pod(MEMBERS[0])
        self.check_refusal_and_repair(etcd, "etcd", MEMBERS)

    def test_the_refusal_names_a_way_on_for_a_set_of_an_earlier_chart(self):
        run("tar", "--extract", "--file", dist("*-chart.tgz"), "--directory", self.dir)
        template = self.dir / "keyway/templates/etcd.yaml"
        template.write_text(re.sub(r".*(updateStrategy: |keyway/pod-checksum).*\n", "", template.read_text()))
        self.cluster.helm("install", "keyway", self.dir / "keyway", "--values", "-", input=json.dumps(etcd({})))
        self.break_pod(MEMBERS[0])
        healthy = self.uids(MEMBERS[1:])
        with self.assertRaisesRegex(AssertionError, "--set etcd.updateStrategy=OnDelete --server-side=false"):
            self.start_upgrade(etcd(CHANGE))
        self.start_upgrade(etcd(CHANGE | MANUAL), "--server-side=false")
        self.cluster.kubectl("delete", "pod", MEMBERS[0])
        self.wait_ready(MEMBERS)
        self.assertEqual(self.uids(MEMBERS[1:]), healthy)
        self.cluster.upgrade(etcd(CHANGE))

    def etcdctl(self, *arguments):
        files = {"cacert": "ca.crt", "cert": "tls.crt", "key": "tls.key"}
        options = [f"--{option}=/etc/keyway-etcd/{file}" for option, file in files.items()]
        options.append(f"--endpoints=https://{MEMBERS[2]}.keyway-etcd.{DOMAIN}:2379")
        return self.cluster.pod(MEMBERS[2]).container.execute("etcdctl", *options, *arguments)

    def test_a_member_without_its_volume_joins_while_the_others_run(self):
        self.cluster.upgrade(etcd({}))
        healthy = self.uids(MEMBERS[1:])
        self.break_pod(MEMBERS[0])
        shutil.rmtree(self.cluster.kubelets.claims[f"data-{MEMBERS[0]}"] / "etcd")
        [line] = [line for line in self.etcdctl("member", "list").splitlines() if f" {MEMBERS[0]}," in line]
        member, _, _, url, *_ = line.split(", ")
        # etcd refuses these until its members have been connected for some seconds.
        wait_until("it is removed", lambda: self.etcdctl("member", "remove", member))
        wait_until("it is added", lambda: self.etcdctl("member", "add", MEMBERS[0], f"--peer-urls={url}"))

        self.start_upgrade(etcd({"join": True}))
        self.wait_for_controller("statefulset/keyway-etcd")
        self.cluster.kubelets.broken.clear()
        self.wait_ready(MEMBERS)
        self.assertEqual(self.uids(MEMBERS[1:]), healthy)

    def test_an_update_pauses_when_another_member_fails(self):
        self.cluster.upgrade(etcd({}))
        second, third = self.uids(MEMBERS[1:])
        # The update has begun, and its first new pod waits until the first member has failed.
        self.cluster.kubectl("cordon", *self.cluster.kubelets.nodes)
        self.start_upgrade(etcd(CHANGE), "--no-hooks")
        wait_until("the third member is replaced", lambda: self.uids(MEMBERS[2:]) != [third])
        self.break_pod(MEMBERS[0])
        self.cluster.kubectl("uncordon", *self.cluster.kubelets.nodes)
        wait_until("there is a majority", lambda: self.etcdctl("put", "key", "value"))
        self.check_stays(MEMBERS[1], 15)
        self.assertEqual(self.uids(MEMBERS[1:2]), [second])

        self.cluster.kubelets.broken.clear()
        self.cluster.kubectl("rollout", "status", "statefulset/keyway-etcd", "--timeout=300s")

    def test_a_deleted_primary_serves_until_its_replica_is_back(self):
        writer = self.lose_the_first_server()
        writer.errors.clear()
        # Like a rollback, this does not pass the check of an upgrade.
        self.cluster.kubectl("rollout", "restart", "statefulset/keyway-valkey-1")
        # Longer than any other server waits.
        self.check_stays(SERVERS[1], 100)
        self.cluster.kubectl("delete", "pod", SERVERS[0])
        self.cluster.kubectl("rollout", "status", "statefulset/keyway-valkey-1", "--timeout=300s")
        self.assertEqual((writer.errors, self.cluster.kubelets.failed_hooks), ([], []))
        writer.check()
