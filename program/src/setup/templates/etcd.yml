# The member of etcd on this machine.
name: "@HOST@"
data-dir: /var/lib/keyway-etcd/data
listen-client-urls: "https://@LISTEN@:2379"
advertise-client-urls: "https://@HOST@:2379"
listen-peer-urls: "https://@LISTEN@:2380"
initial-advertise-peer-urls: "https://@HOST@:2380"
# These three only apply while the member has no data.
initial-cluster: "@ETCD_PEERS@"
initial-cluster-state: @ETCD_STATE@
initial-cluster-token: "@NAME@"
auto-compaction-mode: periodic
auto-compaction-retention: 1h
client-transport-security: &certificates
  cert-file: /etc/keyway/own.crt
  key-file: /etc/keyway/own.key
  trusted-ca-file: /etc/keyway/ca.crt
  client-cert-auth: true
peer-transport-security: *certificates
