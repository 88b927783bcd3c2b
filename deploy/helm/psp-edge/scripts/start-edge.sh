#!/bin/sh
# Starts an edge. Arguments go to `pspd serve`. Each start is a new node, because the cluster may have removed the last
# one while it was silent.
# shellcheck source=common.sh
. /etc/pspd/chart/common.sh

rm -rf /var/lib/pspd/data /var/lib/pspd/identity
# The startup probe limits the wait.
until [ -s /etc/pspd/join/token ]; do
    say "waiting for the join token, which a Job makes when the nodes are ready"
    sleep 2
done
begin_config /etc/pspd/chart/edge.toml "$(host_of "$POD_IP")"
exec pspd serve --config $config "$@"
