# Common development tasks. `just` lists them.

# List the tasks.
default:
    @just --list --unsorted

# Format the code.
fmt:
    cargo fmt --all

# Check the repository rules and the lints.
lint:
    cargo xtask tidy && cargo clippy --workspace --all-targets --locked -- -D warnings

# Run the unit and property tests.
test *args:
    ./test unit -- {{args}}

# Run the integration tests against a fresh build.
it *args:
    ./test integration -- --ignore-default-filter -E 'package(keyway-integration)' {{args}}

# Run one seed of the system test.
system seed:
    KEYWAY_SYSTEM_SEED={{seed}} ./test system -- --no-capture drawn_seeds

# Run seeds of the system test from the first one on, for this many minutes and on several sites at once.
system-seeds first minutes="60" sites="3":
    KEYWAY_SYSTEM_MINUTES={{minutes}} KEYWAY_SYSTEM_SITES={{sites}} ./test system --seed {{first}} -- --no-capture drawn_seeds

# Let each framework work while the product grows from one server to three.
frameworks:
    ./test slow -- frameworks::

# Run the test suite of Redis and write docs/reference/compatibility.md, or run some units: just compat unit/multi
compat *units:
    cargo build --profile fast --package keyway && KEYWAY_BIN=target/fast/keyway integration/redis_suite/run {{units}}

# Run each kind of simulation with this number of seeds. KEYWAY_SEED=7 repeats one seed, KEYWAY_TRACE=1 prints every event.
sim seeds="100":
    KEYWAY_SEEDS={{seeds}} cargo test --profile sim --package keyway-sim --test simulation -- --nocapture rules_hold

# Simulate one day of disturbances: no primary may be replaced.
sim-day:
    KEYWAY_SEEDS=1 KEYWAY_DISTURBANCE=1440 cargo test --profile sim --package keyway-sim --test simulation -- --nocapture primaries_are_disturbed

# Let this many primaries fail under checked load, also with Redis Sentinels.
failovers count="50":
    cargo build --profile fast --package keyway && KEYWAY_BIN=$PWD/target/fast/keyway KEYWAY_FAILOVERS={{count}} cargo test --package keyway-integration --test dashboard -- --nocapture --test-threads 1 failover::a_dead failover::slow::the_dashboard_follows

# Run each fuzz target for this many seconds.
fuzz-smoke seconds="10":
    integration/fuzz/smoke {{seconds}}

# Compare with nutcracker, haproxy and direct Redis; see tools/bench/README.md.
bench *args:
    cargo build --release --package keyway --package keyway-bench && target/release/bench {{args}}

# Build the documentation with warnings as errors.
doc:
    RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps --document-private-items --locked

# Build the manual with its search, and check its links. Open target/manual/html/index.html.
manual:
    packaging/manual target/manual

# Check licences, sources and known vulnerabilities of the dependencies.
deny:
    cargo deny check

# Build all files of a release in target/dist, install each, and let it serve clients. Needs root.
release-check:
    packaging/check

# Run everything that continuous integration runs.
ci:
    .ci/run
