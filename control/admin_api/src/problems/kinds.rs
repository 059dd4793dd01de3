//! The table of all kinds of problems. `docs/reference/problems.md` is generated from it.

kinds! {
    "Primaries" {
        DeadPrimary = "dead_primary",
            "Most dashboards and proxies get no answer from a primary, and no replica has replaced \
             it.",
            "Requests for its slots fail.",
            "Start the server again, or promote the replica that the problem names. The problem \
             also says why that replica does not take over by itself, for example because \
             `failover` is not `on`.";
        SilentPrimary = "silent_primary",
            "A primary does not answer, but does not count as dead yet.",
            "Requests for its slots wait or fail.",
            "Start the server again, or promote a replica. Only if its data is lost and it has no \
             replica, let another group serve its slots with `keyway admin assign`, which gives up \
             their keys.";
        UnreachablePrimary = "unreachable_primary",
            "The leading dashboard gets no answer from a primary, but at least half of the other \
             processes do.",
            "Nothing, unless their proxy has the same fault.",
            "Check the network and the firewall between that dashboard and the server. Do not \
             promote a replica: the primary still takes writes.";
        RestartedPrimary = "restarted_primary",
            "A primary has restarted. It loads its data, or the dashboard still compares it with \
             its replicas.",
            "Requests for its slots fail until it is checked.",
            "Wait, and start the server that the problem names, if any. If loading takes too \
             long, promote the replica that the problem names.";
        LostPrimary = "lost_primary",
            "A primary has returned with less data than another server of its group, or it is \
             unknown which one has the latest writes.",
            "Requests for its slots fail, so that nobody reads or overwrites incomplete data.",
            "Run the remedy, if the problem has one. Otherwise find out which server has the \
             later writes: the numbers of keys do not show it. Promote that server. To continue \
             with the data of the primary instead, synchronize that server, which deletes its \
             keys.";
        LostData = "lost_data",
            "A primary has returned with less data, and no other server had it. The problem ends \
             after an hour.",
            "Keys are missing, or have older values.",
            "`keyway admin keys load --keep-existing` loads missing keys from a backup. It also \
             brings back the keys that clients have deleted since, in all groups: limit it with \
             `--match`. Give the group a replica on another machine.";
        RefusingPrimary = "refusing_primary",
            "A primary answers, but refuses requests: its memory or its disk is full, a script \
             blocks it, it is paused, or the password is wrong.",
            "Writes or all requests for its slots wait, or get the error of the server, such as \
             `OOM command not allowed` or MISCONF.",
            "Correct the cause that the problem names. For OOM, `keyway admin keys usage` shows \
             what fills the memory.";
        RefusedRequests = "refused_requests",
            "A primary refuses the requests of a proxy, or leaves them unanswered, although it \
             serves the dashboard.",
            "The clients of that proxy wait, or get errors for these slots.",
            "Read the logs of both. Check that this proxy reaches the server, and has the password \
             and the certificates for it.";
        NearlyFullPrimary = "nearly_full_primary",
            "A primary that cannot evict keys uses 90 % of its `maxmemory`.",
            "Nothing yet. At the limit, writes fail with OOM.",
            "Raise `maxmemory`, delete keys, or add a group and rebalance. `keyway admin keys \
             usage` shows what fills the memory.";
        FillingPrimary = "filling_primary",
            "A primary that cannot evict keys reaches its `maxmemory` within six hours, if it \
             keeps growing as in the last minutes.",
            "Nothing yet. At the limit, writes fail with OOM.",
            "Find the growing keys with `keyway admin keys usage`. Delete them or give them \
             deadlines, raise `maxmemory`, or add a group and rebalance.";
        UncheckedPrimary = "unchecked_primary",
            "A primary refuses the empty write with which the dashboard checks it.",
            "Nothing. But if it refused their writes, no problem would say so.",
            "Permit SETRANGE to the user of the dashboard.";
        WrongRole = "wrong_role",
            "A primary is a replica, or a replica does not follow its primary.",
            "Such a primary refuses writes. Such a replica cannot take over.",
            "Run the remedy that the problem names. Then find what has changed the role: an \
             operator, a Sentinel, or `replicaof` in the command line of the server.";
        Promotion = "promotion",
            "A replica is being promoted.",
            "Requests for the slots of the group wait, usually for some milliseconds.",
            "Wait. If the problem stays, look for a proxy or a server that does not answer.";
        ExpectedRestore = "expected_restore",
            "An operator has announced that a primary restarts from a file.",
            "Nothing. But no replica takes over if that primary fails.",
            "Restart the server with the file, or cancel with `keyway admin group expect-restore \
             GROUP --cancel`.";
    }
    "Replicas" {
        NoReplica = "no_replica",
            "A group with slots has only one server.",
            "Nothing yet. If that server fails, so do the requests for its slots, and its keys may \
             be lost.",
            "Add a replica on another machine.";
        SharedHost = "shared_host",
            "All servers of a group are on one machine, although the product has several.",
            "Nothing yet. The loss of that machine loses the keys of the group.",
            "Give the group a replica on another machine.";
        SilentReplica = "silent_replica",
            "A replica does not answer.",
            "Nothing. With the durability `strict`, writes fail if no other replica is in sync.",
            "Start it again, or remove it from its group.";
        LoadingReplica = "loading_replica",
            "A replica loads its data.",
            "Nothing. It cannot take over yet.",
            "Wait.";
        ReplicaBehind = "replica_behind",
            "A replica is more than 10 seconds behind its primary.",
            "Old values, if it serves reads. It cannot take over.",
            "Check its load and its connection to the primary, or remove it.";
        DisconnectedReplica = "disconnected_replica",
            "A replica has no connection to its primary.",
            "Nothing. It gets no new writes.",
            "Correct the cause in its log, such as a wrong `masterauth`, or remove it.";
        IncompleteReplica = "incomplete_replica",
            "A replica has clearly fewer keys than its primary.",
            "Missing keys, if it serves reads. It cannot take over.",
            "Synchronize it with `keyway admin group synchronize`.";
        EvictingReplica = "evicting_replica",
            "A replica evicts keys that its primary still has.",
            "Missing keys, if it serves reads. It cannot take over.",
            "Set its `replica-ignore-maxmemory` to `yes`, and synchronize it.";
        RefusingReplica = "refusing_replica",
            "A replica has refused commands of its primary, and lacks their writes.",
            "Old values, if it serves reads. It cannot take over.",
            "Give it the version, the modules and the commands of its primary. Then synchronize \
             it.";
        OldReplica = "old_replica",
            "A replica cannot load the snapshots of its newer primary.",
            "Nothing. It keeps its old keys, and cannot take over.",
            "Upgrade it, or remove it.";
        OnlyCopy = "only_copy",
            "A server that should be a replica may have data that its primary lacks. The dashboard \
             does not let it follow, because that would delete this data.",
            "Keys may be missing.",
            "Save the keys that you need from it. Then either promote it, which hides the later \
             writes, or synchronize it, which deletes its keys. Both commands ask first.";
        SameServer = "same_server",
            "Two addresses in a group lead to one process.",
            "Nothing. But the group has one copy less than it seems.",
            "Remove one of the addresses.";
        UnsavedRole = "unsaved_role",
            "A server cannot write its role to its configuration file.",
            "Nothing yet. After a restart, it has its old role until the dashboard corrects that.",
            "Let the user of the server write the file and its directory.";
        NotInSync = "not_in_sync",
            "With durable writes, a group has no replica that has all acknowledged writes.",
            "With the durability `strict`, writes fail. With `on`, they are only on the primary, \
             and no replica takes over by itself.",
            "Repair or add a replica that all proxies reach. It only joins when all proxies answer \
             or are removed.";
        UncheckedReplica = "unchecked_replica",
            "An in-sync replica does not count refused commands, so it is unknown whether it has \
             executed all writes.",
            "Nothing.",
            "Upgrade it to Redis 6 or later.";
    }
    "Settings of servers" {
        UnknownSentinel = "unknown_sentinel",
            "Sentinels that the product does not know watch a server.",
            "Nothing yet. Their failover would lose writes.",
            "Send SENTINEL REMOVE to each of them.";
        SmallServer = "small_server",
            "A server lacks the memory for its next role: as a primary, or with more slots.",
            "Nothing yet. Then it would evict keys or refuse writes.",
            "Send the CONFIG SET that the problem names, and change the file of the server, too.";
        FailingDisk = "failing_disk",
            "A replica cannot write to its disk, or a server has failed to rewrite its \
             append-only file.",
            "Nothing yet. It may abort, or refuse writes as a primary.",
            "Repair the disk or free some space. The log of the server has the reason.";
        DifferentSettings = "different_settings",
            "Servers differ in keyspace events, eviction, databases or the largest value.",
            "Keys behave differently, depending on their server, or after a failover.",
            "Apply the setting that the problem names.";
        DifferentClock = "different_clock",
            "The clock of a replica differs from that of its primary by more than a second.",
            "Nothing yet. After a failover, keys expire too early or too late.",
            "Synchronize the clocks of their machines, for example with chrony.";
        MissingModule = "missing_module",
            "A primary lacks a module that another one has.",
            "The commands of that module fail for some keys.",
            "Restart the server with that module.";
        MissingIndex = "missing_index",
            "A primary lacks a search index that another one has.",
            "Searches miss the keys of that server.",
            "Send the FT.CREATE of that index to it.";
        MixedVersions = "mixed_versions",
            "A replica and its primary differ in their versions or modules.",
            "Nothing yet. The older server may refuse commands, or be unable to synchronize.",
            "Complete the upgrade of the group, replicas first.";
        FastSync = "fast_sync",
            "A primary sends its snapshot to replicas without a delay.",
            "Nothing yet. If it restarts empty, its replicas delete their keys before the \
             dashboard can prevent that.",
            "Set `repl-diskless-sync yes`, `repl-diskless-sync-delay 5` and \
             `repl-diskless-sync-max-replicas 0` on all servers of the group.";
        LowClientMemory = "low_client_memory",
            "The `maxmemory-clients` of a primary is below the size of the largest possible value.",
            "Nothing yet. One large reply closes a connection that many clients share, and \
             their writes in flight fail.",
            "Set `maxmemory-clients` to 0, or to 512mb or more. A proxy reads all replies at \
             once, and has its own limit.";
        OldSnapshot = "old_snapshot",
            "A primary without persistence writes a snapshot file for each backup, move and new \
             replica.",
            "Nothing yet. After a restart it loads that file, so deleted keys and old values \
             return.",
            "Set `repl-diskless-sync yes`, and delete the file.";
        SmallReplicaBuffer = "small_replica_buffer",
            "The `client-output-buffer-limit replica` of a primary is below a sixteenth of its \
             data.",
            "Nothing yet. With many writes, a new replica or a move never gets a whole snapshot.",
            "Raise the limit to a quarter of the data, on all servers of the group.";
        TooFewReplicas = "too_few_replicas",
            "A replica demands more replicas than it would have as the primary.",
            "Nothing yet. After a failover, writes fail with NOREPLICAS.",
            "Add a replica, or lower its `min-replicas-to-write`.";
        ReplicationPort = "replication_port",
            "Replicas could not follow the address that the product has for a server, because its \
             port and their use of TLS differ.",
            "Nothing yet. After a failover, the group may have no replica.",
            "Give all servers of the group the same `tls-replication`, and use the matching ports.";
        FixedRole = "fixed_role",
            "A server refuses REPLICAOF from the dashboard.",
            "Nothing yet. A failover that needs this server fails.",
            "Permit REPLICAOF to the user of the dashboard.";
        UncheckedServer = "unchecked_server",
            "A server does not answer, or refuses a command that a check needs.",
            "Nothing. It is unknown whether the server is fit for its role.",
            "Permit the command that the problem names, or check these settings yourself.";
        UnusableServer = "unusable_server",
            "An address is that of a proxy, or of a node of a Redis Cluster.",
            "Requests may fail or reach wrong keys.",
            "Replace it by a plain Redis or Valkey server.";
        ExpiringCertificate = "expiring_certificate",
            "A server or a coordinator presents a certificate that ends soon.",
            "Nothing yet. Afterwards, new connections to it fail.",
            "Renew the certificate. Redis and Valkey only read it after CONFIG SET \
             `tls-cert-file`.";
    }
    "Slots and migrations" {
        OfflineSlots = "offline_slots",
            "Slots belong to no group.",
            "Requests for these slots fail.",
            "If a server has their keys, add it as a group and `assign` them to it. Otherwise run \
             `keyway admin rebalance --yes`.";
        KeysWithoutSlots = "keys_without_slots",
            "A primary has keys, but no slots.",
            "They do not find these keys.",
            "Assign the slots of the keys to it, or delete the keys if nobody needs them.";
        StalledMigration = "stalled_migration",
            "A migration makes no progress.",
            "Nothing while slots are copied. If keys move one by one, requests for those that \
             cannot move fail.",
            "Correct the cause that the problem names, and it continues. Or cancel it with `keyway \
             admin migrations cancel`.";
        PausedMigrations = "paused_migrations",
            "An operator has paused the migrations.",
            "Nothing.",
            "Run `keyway admin migrations resume`.";
        StrayKeys = "stray_keys",
            "The target of a migration already has keys of its slots.",
            "Nothing. The migration waits, because these keys would become visible.",
            "If they are only copies, delete them with `keyway admin migrations delete-stray`. \
             Otherwise cancel the migration, and examine them.";
        Eviction = "eviction",
            "The target of a migration has no room for the keys, or has evicted some.",
            "Nothing, unless keys were evicted. The migration waits.",
            "Raise the `maxmemory` of the target, or cancel the migration.";
        Cache = "cache",
            "Accompanies `eviction`: a cache may accept the loss of keys.",
            "After the remedy, the target evicts keys.",
            "Only for a cache, run `keyway admin migrations resume --allow-eviction`.";
        StalledDrain = "stalled_drain",
            "A group that is being drained cannot be removed.",
            "Nothing.",
            "Correct the cause that the problem names, or cancel with `keyway admin group drain \
             GROUP --cancel`.";
        Leftovers = "leftovers",
            "A group cannot delete the keys of slots that it does not serve.",
            "Nothing. The keys use memory.",
            "Correct the cause that the problem names. The dashboard tries again.";
        KeptKeys = "kept_keys",
            "After a move, a source has kept its keys, because the target may lack them.",
            "Keys of these slots may be missing.",
            "Compare both servers, and recover what is missing. Only then delete the kept keys \
             with `keyway admin migrations delete-stray SLOTS --yes`.";
        Placement = "placement",
            "A proxy reports a fault of the placement rules, or scripts that use keys on other \
             servers.",
            "Such requests fail, or use the wrong server.",
            "Run `keyway admin placement suggest`.";
        CrowdedSlot = "crowded_slot",
            "One slot has most keys or most requests, so further servers hardly help.",
            "Nothing, until its server is full or overloaded.",
            "`keyway admin placement suggest` shows which prefixes can be spread, and which \
             rules are needless. Without a rule, use more hash tags.";
        Import = "import",
            "An import has begun, and is not finished.",
            "Writes are refused, and so are reads until all keys are copied.",
            "Stop the writers of the sources, and run `keyway admin import finish`.";
        StalledImport = "stalled_import",
            "An import cannot follow its sources.",
            "Writes are refused, and reads fail or return old values.",
            "Correct the cause that the problem names, and it continues. `keyway admin import \
             cancel` gives it up, and deletes all keys of the product.";
        ExclusiveLoad = "exclusive_load",
            "`keys load --exclusive` runs or has failed, or `keys close` waits for it.",
            "Requests for keys get LOADING.",
            "Wait for the load, or repeat it. `keyway admin keys open` opens the product with \
             the keys that it has.";
        NoBackup = "no_backup",
            "Backups of the keys are scheduled, but none has succeeded.",
            "Nothing.",
            "Start the job of the backup now, and read its output.";
        FailedBackup = "failed_backup",
            "The last backup of the keys has failed, or is incomplete.",
            "Nothing.",
            "Correct the cause that the problem names, and start the job of the backup again.";
        FailedRestore = "failed_restore",
            "A backup could not be loaded into a scratch server, or differed there.",
            "Nothing yet. A real restore would probably fail in the same way.",
            "Correct the cause that the problem names, and run `keyway admin keys check \
             DIRECTORY --load-into HOST:PORT`.";
    }
    "Proxies" {
        SilentProxy = "silent_proxy",
            "A proxy does not answer the dashboard, or refuses its password.",
            "Its clients may have lost their connections. If its machine is lost, each of their \
             blocked pops may still take an element. Slots cannot change meanwhile.",
            "Start it again, or correct the password. If it is gone for good, remove it with \
             `keyway admin proxies remove ADDR --force`.";
        QueueErrors = "queue_errors",
            "Within the last hour, a client that uses blocking commands got an error \
             because a server had failed.",
            "The workers of Celery and RQ end at such an error, so jobs may pile up.",
            "Check that the workers run. Set `server_failures = \"disconnect\"` for all \
             proxies, and restart them.";
        RefusedProxy = "refused_proxy",
            "A proxy was not added, because its slots may belong to another product or to a newer \
             state.",
            "It keeps serving its own slots, or none.",
            "Check that it belongs to this product, and add it with `keyway admin proxies add`.";
        MissingLease = "missing_lease",
            "A proxy has no lease from the dashboards.",
            "Nothing yet. No dead primary is replaced while this proxy does not answer.",
            "Let the proxy reach all dashboards. Upgrade it if it has an earlier version.";
        CutOffProxy = "cut_off_proxy",
            "A proxy cannot confirm durable writes that another proxy can.",
            "Its writes fail. It reports that it is not ready, so that a load balancer avoids it.",
            "Check its connection to the server that the problem names.";
        ProxyDisk = "proxy_disk",
            "A proxy cannot save its slots.",
            "Nothing yet. Changes of slots may fail.",
            "Free some space in its `state_dir`, or repair the disk.";
        ProxyFiles = "proxy_files",
            "A proxy has reached its limit of open files.",
            "New connections fail, and so may requests that need a new connection to a server.",
            "Raise the limit, such as `LimitNOFILE` of its unit.";
        File = "file",
            "A certificate, a key or the file with users is invalid, or a certificate ends soon.",
            "Nothing while the process still has the previous content. Its next start may fail.",
            "Correct the file that the problem names. It is read again by itself.";
        OpenPort = "open_port",
            "Other machines can use a port without a password.",
            "Nothing.",
            "Set the password that the problem names, or listen on a local address.";
    }
    "Dashboards, coordinators and Sentinels" {
        NoCoordinator = "no_coordinator",
            "etcd or ZooKeeper is down, or the dashboards do not reach it. As a warning: a product \
             on several machines has none.",
            "Nothing yet. Nothing can be changed without the coordinator, and no dead primary is \
             replaced.",
            "Start a majority of the members of etcd or ZooKeeper. For the warning, run three \
             dashboards with a coordinator.";
        Store = "store",
            "The store of the product refuses writes, or is slow.",
            "Nothing yet. Failovers and other changes fail or take longer.",
            "Check its disk. For etcd, also check its quota and its alarms.";
        DamagedState = "damaged_state",
            "A node of the store does not decode, for example the history of a group.",
            "Nothing yet. The dashboard learns its content again, but may need your decision \
             after the next failure.",
            "Check the store. Then delete the node if it is still damaged, and restart the \
             leading dashboard.";
        SilentMember = "silent_member",
            "As a warning: a member of the coordinator does not answer. As a problem: an in-sync \
             replica that may have the only copy of some writes does not.",
            "Nothing for the warning. For the problem, requests for the slots of that group fail.",
            "Start it again. If that replica is lost, remove it from its group, which gives up \
             these writes.";
        MissingDashboard = "missing_dashboard",
            "A dashboard has stopped.",
            "Nothing yet. Failovers need a majority of the observers.",
            "Start it, or another one. If it is not needed any more, restart the others.";
        EqualTokens = "equal_tokens",
            "Two dashboards have the same token, as on machines from one template.",
            "Nothing. Programs that know a dashboard by its token cannot tell them apart.",
            "Give each machine its own hardware address, or let each dashboard listen on the \
             address of its machine.";
        OutdatedDashboard = "outdated_dashboard",
            "Proxies have newer slots than the store, which was lost or restored.",
            "Nothing: the proxies keep serving. Nothing can be changed, and no dead primary is \
             replaced.",
            "Run `keyway admin recover`.";
        Sentinels = "sentinels",
            "The dashboard cannot configure its Sentinels, or they are fewer than their quorum.",
            "Nothing yet. A dead primary may not be replaced.",
            "Correct the cause that the problem names, and run `keyway admin sentinels resync`.";
        SilentSentinel = "silent_sentinel",
            "A Sentinel of the product does not answer.",
            "Nothing yet. A failover needs a majority of the Sentinels.",
            "Start it again, or remove it.";
    }
}
