# shellcheck shell=bash
# The default setup of the demo: `keyway serve` with two groups, automatic failover and durable writes.

# Makes an authority, and one certificate for all processes.
make_certificates() {
    local new_key=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30)
    bash .ci/packages openssl:openssl
    openssl req -x509 "${new_key[@]}" -subj '/CN=Keyway demo' -addext keyUsage=keyCertSign \
        -keyout "$dir/ca.key" -out "$dir/ca.crt" 2>"$dir/seen" || die "$(cat "$dir/seen")"
    openssl req -x509 "${new_key[@]}" -subj /CN=localhost -CA "$dir/ca.crt" -CAkey "$dir/ca.key" \
        -addext subjectAltName=IP:127.0.0.1,DNS:localhost -addext basicConstraints=CA:FALSE \
        -keyout "$dir/own.key" -out "$dir/own.crt" 2>"$dir/seen" || die "$(cat "$dir/seen")"
    tls_flags=(--tls --cacert "$dir/ca.crt")
}

# manage ARGUMENT...: runs `keyway admin`, which finds the dashboard in the settings file.
manage() { "$KEYWAY_BIN" admin --config "$dir/keyway.toml" "$@" >"$dir/seen" 2>&1; }

# are_in_sync PORT...: true if the dashboard lists all these replicas as in sync, so that they can take over.
are_in_sync() {
    local port in_sync
    manage --json status || return
    in_sync=$(tr -d ' \n' <"$dir/seen" | grep -o '"in_sync":\[[^]]*\]') || return
    for port; do
        [[ $in_sync = *"\"127.0.0.1:$port\""* ]] || return
    done
}

start_setup() {
    local settings=('product_name = "demo"' 'failover = "on"' 'failover_hold = "12s"' 'server_failures = "disconnect"')
    page_port=$(keyway_port 18080 16000)
    settings+=("dashboard_listen = '127.0.0.1:$page_port'")
    if $tls; then
        make_certificates
        settings+=('tls_for = ["clients", "admin", "servers"]' "tls_ca_file = '$dir/ca.crt'"
            "tls_cert_file = '$dir/own.crt'" "tls_key_file = '$dir/own.key'")
    fi
    start_groups
    # Otherwise the shell would report the crash of its child.
    disown "$pid_one"
    write_settings "${settings[@]}"
    start_keyway serve "127.0.0.1:$port_one" "127.0.0.1:$port_two"
    wait_for 60 is_online || die "the proxy does not go online: $(tail -n 5 "$dir/keyway.log")"
    wait_for 60 manage durability on || die "durable writes cannot be switched on: $(cat "$dir/seen")"
    wait_for 60 are_in_sync "$replica_one" "$replica_two" || die "the replicas are not in sync: $(cat "$dir/seen")"
}

describe_setup() {
    local scheme=http
    if $tls; then scheme=https; fi
    describe_groups
    say 'Failover and durable writes are on: a replica replaces a dead primary, and no acknowledged write is lost.'
    say
    say "  page       $scheme://127.0.0.1:$page_port/"
    say "  admin      $keyway_command admin --config $(quoted "$dir/keyway.toml") status"
    say "  crash      kill -9 $pid_one    (the primary of group 1; ./demo --crash measures the effect)"
    say "  restart    redis-server $(quoted "$dir/$port_one/redis.conf")"
}

# Kills the primary of group 1 while clients write, and prints what they noticed. Fails if a write is missing.
crash_under_load() {
    local authority=() status=0
    if $tls; then authority=(--cacert "$dir/ca.crt"); fi
    : >"$dir/seen"
    python3 -B tools/demo/crash.py --port "$client_port" --kill "$pid_one" "${authority[@]}" || status=$?
    kill -0 "$pid_one" 2>/dev/null || forget "$pid_one"
    return "$status"
}

reports_failover() { manage events && grep -q 'failover of group 1 ' "$dir/seen"; }

run_crash() {
    say 'Keyway serves two groups, each a primary with a replica. Failover and durable writes are on.'
    crash_under_load || die "the crash has done harm; end of the log of Keyway:
$(tail -n 20 "$dir/keyway.log")"
    wait_for 60 reports_failover || die "the dashboard reports no failover: $(cat "$dir/seen")"
    say 'The event log of Keyway reports:'
    grep -o 'failover of group 1 .*' "$dir/seen" | sed -E 's/^/  /; s/ +done$//'
}

has_migrated() { manage status && grep -Eq '^1 +50-511 ' "$dir/seen"; }

# Migrates the first 50 slots to the second group.
slots_migrate() {
    manage migrate --from 1 --count 50 --to 2 && wait_for 60 has_migrated && writes_are_read
}

refuses_plain_text() {
    timeout 60 redis-cli -p "$client_port" ping >"$dir/seen" 2>&1 || true
    grep -q 'requires TLS' "$dir/seen"
}

check_setup() {
    check_requests
    check_groups
    if $tls; then check 'a client without TLS is refused' refuses_plain_text; fi
    check 'the replica takes over, and no acknowledged write is missing' crash_under_load
    check 'the dashboard reports the failover' wait_for 60 reports_failover
    check 'the old primary restarts' launch "$port_one"
    check 'slots migrate to another group' slots_migrate
    check 'the old primary is an in-sync replica' wait_for 60 are_in_sync "$port_one"
    check_exit
}
