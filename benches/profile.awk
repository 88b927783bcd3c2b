# Turns the samples of `perf script` into a table of stages, with a column for each node. Each sample is a paragraph,
# with the innermost frame first.

# Defines a stage: its name, and a pattern for the names of its frames. If several stages match a frame, the first one
# counts.
function stage(name, frames) { names[++stages] = name; rules[stages] = frames }

BEGIN {
    RS = ""; FS = "\n"
    stage("compression (zstd)", "ZSTD_|service::encryption::seal::(pack|unpack)")
    stage("encryption (AES-GCM)", "aes_gcm|service::encryption::seal")
    stage("document: read, merge, checksum", "(^|[^a-z_:])document::|content::seal_document|sha2::|sha256")
    # Recognized by the calls into RocksDB: its inner functions have the same names in all stages.
    stage("RocksDB: lookup", "^rocksdb_get|DBImpl::Get")
    stage("RocksDB: commit", "^rocksdb_write|DBImpl::Write")
    stage("RocksDB: flush and compaction", "DBImpl::Background|DBImpl::BGWork")
    stage("log: sync", "sync_data|fdatasync|do_fsync")
    stage("log: batches", "storage::log|log-writer")
    stage("state: commits in memory", "storage::db|storage::state")
    stage("apply", "machine::|model::shard|primitives::codec|bincode")
    stage("watch and cache after a commit", "EventSink|service::sessions::(watch|cache)")
    stage("QUIC and UDP", "quinn|rustls|recvmmsg|sendmsg|udp_")
    stage("frames between nodes", "(^|[^a-z_:])transport::|raft::network|raft::replica_server|raft::message")
    stage("openraft", "openraft")
    stage("service: route, queue, propose", "(^|[^a-z_:])service::|raft::proposer|raft::group|raft::")
    stage("HTTP", "gateway::|hyper|axum|tower|http::|tcp_|writev|__recv")
    special = stages
    nodes = split(pids, process, ",")
    for (node = 1; node <= nodes; node++) node_of[process[node]] = node
    # These count only if none of the stages above matches any frame.
    stage("RocksDB: the rest", "rocksdb")
    stage("runtime: tasks, timers, sleep and wake", "tokio|sched|futex|epoll|syscall|thread_start")
}

function find(from, to,    frame, number) {
    for (frame = 2; frame <= NF; frame++)
        for (number = from; number <= to; number++)
            if (name[frame] ~ rules[number]) return number
    return 0
}

{
    for (frame = 2; frame <= NF; frame++) {
        name[frame] = $frame
        sub(/^[ \t]*[0-9a-f]+ /, "", name[frame])
    }
    found = find(1, special)
    if (!found) found = find(special + 1, stages)
    count[found]++
    total++
    # The first line has the name of the thread, which may contain spaces, and then the process id.
    words = split($1, word, /[ \t]+/)
    while (words && word[words] !~ /^[0-9]+$/) words--
    by_node[found, node_of[word[words]]]++
    of_node[node_of[word[words]]]++
}

END {
    if (!total) { print "profile: no samples" > "/dev/stderr"; exit 1 }
    names[0] = "not told apart"
    per_sample = cpu * 1000 / total
    head = "| stage | of all | all nodes"; line = "|---|---|---"
    for (node = 1; node <= nodes; node++) { head = head " | node " node; line = line "|---" }
    print head " |\n" line "|"
    for (number = 1; number <= stages + 1; number++) {
        place = number > stages ? 0 : number
        printf "| %s | %.1f %% | %.1f", names[place], count[place] / total * 100, count[place] * per_sample
        for (node = 1; node <= nodes; node++) printf " | %.1f", by_node[place, node] * per_sample
        print " |"
    }
    printf "| all (%d samples) | | %.0f", total, total * per_sample
    for (node = 1; node <= nodes; node++) printf " | %.0f", of_node[node] * per_sample
    print " |"
}
