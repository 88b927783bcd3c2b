#!/bin/sh
# Keeps a join token for edges in a secret. Edges cannot ask for one themselves: they must not reach the admin port.
#
# A token admits 10,000 edges and no other node, for 30 days. It is replaced after 3 days: so at most 11 of the
# cluster's 64 tokens are these, and this job may fail for 27 days before new edges are refused.
# shellcheck source=common.sh
. /etc/pspd/chart/common.sh

secret=/api/v1/namespaces/$(cat $account/namespace)/secrets/$TOKEN_SECRET
now=$(date +%s)

stored=$(kubernetes GET "$secret" --fail)
renew_at=$(printf %s "$stored" | jq -r '.data["renew-at"] // "" | @base64d')
made_by=$(printf %s "$stored" | jq -r '.data.cluster // "" | @base64d')

# The job's deadline limits the wait.
until find_member && [ -n "$is_current" ]; do
    say "waiting for a ready node"
    sleep 2
done
cluster=$(from_status .cluster)
if [ "$made_by" = "$cluster" ] && [ "$now" -lt "${renew_at:-0}" ]; then
    say "the token is new enough"
    exit
fi

pspd node join-token --admin "http://$member:7400" --role edge --uses 10000 --minutes $((30 * 24 * 60)) --timeout 20 \
    >/run/pspd/token
jq -n --rawfile token /run/pspd/token --arg cluster "$cluster" --arg at $((now + 3 * 24 * 3600)) \
    '{stringData: {token: $token, cluster: $cluster, "renew-at": $at}}' >/run/pspd/patch
kubernetes PATCH "$secret" --fail --header 'Content-Type: application/merge-patch+json' \
    --data-binary @/run/pspd/patch --output /dev/null
say "the token is renewed"
